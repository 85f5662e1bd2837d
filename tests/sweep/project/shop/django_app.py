import os

import django
from django.conf import settings
from django.db import DatabaseError, connection, transaction
from django.http import HttpResponse
from django.urls import path

DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": "127.0.0.1",
    "PORT": os.environ["SHOP_POSTGRESQL_PORT"],
    "NAME": "postgres",
    "USER": "postgres",
}
settings.configure(ROOT_URLCONF=__name__, DATABASES={"default": DATABASE}, ALLOWED_HOSTS=["*"])
django.setup()


def _execute(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)


def buggy_order(request, user):
    with transaction.atomic():
        _execute("INSERT INTO orders VALUES (1)")
    _execute("INSERT INTO order_lines VALUES (1)")
    return HttpResponse(status=201)


@transaction.atomic
def correct_order(request, user):
    with transaction.atomic():
        _execute("INSERT INTO orders VALUES (1)")
    _execute("INSERT INTO order_lines VALUES (1)")
    return HttpResponse(status=201)


def buggy_login(request, user):
    try:
        _execute("SELECT * FROM visits")
    except DatabaseError:
        return HttpResponse(status=401)
    return HttpResponse()


def correct_login(request, user):
    _execute("SELECT * FROM visits")
    return HttpResponse()


urlpatterns = [
    path("buggy/orders/<user>", buggy_order),
    path("correct/orders/<user>", correct_order),
    path("buggy/login/<user>", buggy_login),
    path("correct/login/<user>", correct_login),
]
