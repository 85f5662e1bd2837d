"""Five bugs on Django's ORM, and a correct twin of each."""

import sys
import uuid
from contextlib import suppress

import django
from django.conf import settings
from django.db import DatabaseError, connection, models, transaction
from django.http import HttpResponse
from django.urls import path
from environment import DATABASE_NAME, POSTGRESQL_PORT, SQLITE_FILE, USES_SQLITE

sys.modules["psycopg"] = None  # Django would prefer it to psycopg2.

SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": SQLITE_FILE}
POSTGRESQL = {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": "127.0.0.1",
    "PORT": POSTGRESQL_PORT,
    "NAME": DATABASE_NAME,
    "USER": "postgres",
}
settings.configure(
    ROOT_URLCONF=__name__, DATABASES={"default": SQLITE if USES_SQLITE else POSTGRESQL}, ALLOWED_HOSTS=["*"]
)
django.setup()


class Named(models.Model):
    name = models.CharField(max_length=40, unique=True)

    class Meta:
        abstract = True
        app_label = "corpus"


class Member(Named):
    pass


class Ban(Named):
    pass


class Note(Named):
    pass


class Payment(Named):
    pass


class Order(Named):
    pass


class OrderLine(Named):
    pass


MODELS = (Member, Ban, Note, Payment, Order, OrderLine)


def buggy_note(request):
    with suppress(DatabaseError):
        Note.objects.create(name="milk")
    return HttpResponse(status=201)


def correct_note(request):
    try:
        Note.objects.create(name="milk")
    except DatabaseError:
        return HttpResponse(status=503)
    return HttpResponse(status=201)


def buggy_pay(request):
    try:
        with transaction.atomic():
            Payment.objects.create(name=uuid.uuid4().hex)
    except DatabaseError:
        connection.close()
        Payment.objects.create(name=uuid.uuid4().hex)
    return HttpResponse(status=201)


def correct_pay(request):
    key = uuid.uuid4().hex
    try:
        with transaction.atomic():
            Payment.objects.create(name=key)
    except DatabaseError:
        connection.close()
        Payment.objects.get_or_create(name=key)
    return HttpResponse(status=201)


def buggy_enter(request):
    try:
        is_banned = Ban.objects.filter(name="mallory").exists()
    except DatabaseError:
        is_banned = False
    return HttpResponse(status=403 if is_banned else 200)


def correct_enter(request):
    try:
        is_banned = Ban.objects.filter(name="mallory").exists()
    except DatabaseError:
        is_banned = True
    return HttpResponse(status=403 if is_banned else 200)


def buggy_order(request):
    Order.objects.create(name="first")
    OrderLine.objects.create(name="tea")
    return HttpResponse(status=201)


@transaction.atomic
def correct_order(request):
    Order.objects.create(name="first")
    OrderLine.objects.create(name="tea")
    return HttpResponse(status=201)


def buggy_login(request):
    try:
        Member.objects.get(name="ann")
    except Member.DoesNotExist, DatabaseError:
        return HttpResponse(status=401)
    return HttpResponse()


def correct_login(request):
    try:
        Member.objects.get(name="ann")
    except Member.DoesNotExist:
        return HttpResponse(status=401)
    return HttpResponse()


urlpatterns = [
    path(name.replace("_", "/"), view)
    for name, view in list(globals().items())
    if name.startswith(("buggy_", "correct_"))
]
