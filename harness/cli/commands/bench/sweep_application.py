"""Writes a Django application for `cutheal bench sweep`, whose tests spend most of their time in `setUp`.

It has no bugs, so the sweep confirms nothing. Its tests use `TestCase` and in-memory SQLite, as is usual.
"""

from pathlib import Path

RESOURCES = 5
SETUP_ROWS = 160
"""Creating these rows one by one, as a factory does, takes about 20 ms."""

CONFTEST = """
import django
from django.conf import settings
from django.test import utils

settings.configure(
    INSTALLED_APPS=["shop"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    ROOT_URLCONF="shop.views",
    SECRET_KEY="for tests",
)
django.setup()

@pytest.fixture(scope="session", autouse=True)
def database():
    utils.setup_test_environment()
    utils.setup_databases(verbosity=0, interactive=False)
"""
"""Does the work of pytest-django. It continues a `conftest.py` that has imported pytest."""

_MODELS = """\
from django.db import models

class Product(models.Model):
    name = models.TextField()
"""
_RESOURCE_MODELS = """
class Order{resource}(models.Model):
    customer = models.TextField()

class Line{resource}(models.Model):
    order = models.ForeignKey(Order{resource}, models.CASCADE)
    product = models.ForeignKey(Product, models.CASCADE)
"""
_VIEWS = """\
from django.db import transaction
from django.http import JsonResponse
from django.urls import path
from shop import models

urlpatterns = []
"""
_RESOURCE_VIEWS = """
@transaction.atomic
def create_{resource}(request, number):
    order = models.Order{resource}.objects.create(customer="Bob")
    for product in models.Product.objects.all()[:2]:
        models.Line{resource}.objects.create(order=order, product=product)
    return JsonResponse({{"id": order.id}})

def show_{resource}(request, number):
    order = models.Order{resource}.objects.get(id=number)
    return JsonResponse({{"customer": order.customer, "lines": order.line{resource}_set.count()}})

def rename_{resource}(request, number):
    order = models.Order{resource}.objects.get(id=number)
    order.customer = "Bob"
    order.save()
    return JsonResponse({{}})

def delete_{resource}(request, number):
    models.Order{resource}.objects.get(id=number).delete()
    return JsonResponse({{}})

for view in (create_{resource}, show_{resource}, rename_{resource}, delete_{resource}):
    urlpatterns.append(path(view.__name__ + "/<int:number>", view))
"""
_ACTIONS = (("post", "create"), ("get", "show"), ("post", "rename"), ("post", "delete"))
_TESTS = """\
from django.test import TestCase
from shop import models

class ShopTests(TestCase):
    def setUp(self):
        for number in range({rows}):
            product = models.Product.objects.create(name=f"product {{number}}")
        for resource in range({resources}):
            order = getattr(models, f"Order{{resource}}").objects.create(id=1, customer="Ann")
            getattr(models, f"Line{{resource}}").objects.create(order=order, product=product)
"""
_TEST = """
    def test_{number}(self):
        assert self.client.{method}("/{action}_{resource}/1").status_code == 200
"""

ENDPOINTS = RESOURCES * len(_ACTIONS)


def write_application(project: Path, tests: int) -> None:
    """Write the package `shop`, and tests that call its endpoints in turn."""
    package = project / "shop"
    package.mkdir()
    (package / "__init__.py").touch()
    (package / "models.py").write_text(_MODELS + _for_each_resource(_RESOURCE_MODELS))
    (package / "views.py").write_text(_VIEWS + _for_each_resource(_RESOURCE_VIEWS))
    header = _TESTS.format(rows=SETUP_ROWS, resources=RESOURCES)
    (project / "test_shop.py").write_text(header + "".join(map(_test, range(tests))))


def _for_each_resource(template: str) -> str:
    return "".join(template.format(resource=resource) for resource in range(RESOURCES))


def _test(number: int) -> str:
    resource, position = divmod(number % ENDPOINTS, len(_ACTIONS))
    method, action = _ACTIONS[position]
    return _TEST.format(number=number, method=method, action=action, resource=resource)
