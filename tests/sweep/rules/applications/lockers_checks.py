import database
import lockers
import pytest


@pytest.fixture(autouse=True)
def tables():
    database.reset("lockers", "tickets")
    database.add("lockers")


def test_undone_later():
    lockers.lock()
    lockers.unlock()


def test_shared_save():
    lockers.open_by_form()
    lockers.open_by_mail()


def test_loop():
    lockers.open_many(2)


def test_removed_later():
    lockers.open_twice_on_error()
    lockers.close_all()
