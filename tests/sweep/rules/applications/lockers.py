"""Code that tests call directly."""

from contextlib import suppress

from database import add, execute
from sqlalchemy.exc import OperationalError


def lock():
    with suppress(OperationalError):
        execute("UPDATE lockers SET name = 'locked'")


def unlock():
    execute("UPDATE lockers SET name = 'a'")


class Record:
    def save(self):
        add("tickets")


class Ticket(Record):
    def save(self):
        return super().save()


def open_by_form():
    Ticket().save()


def open_by_mail():
    with suppress(OperationalError):
        Ticket().save()


def open_many(count):
    for _ in range(count):
        add("tickets")


def open_twice_on_error():
    try:
        add("tickets")
    except OperationalError:
        add("tickets")


def close_all():
    execute("DELETE FROM tickets")
