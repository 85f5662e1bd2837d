import asyncio
from dataclasses import make_dataclass
from itertools import count

import database
import library
import pytest
from werkzeug.exceptions import Forbidden

ROUTES = sorted(rule.rule for rule in library.app.url_map.iter_rules() if "POST" in rule.methods)
runs = count()


@pytest.fixture(autouse=True)
def data():
    database.reset("bans", "books", "cards", "fees", "loans", "shelves", "stamps")
    database.add("bans")
    library.store.flushall()
    with library.app.app_context():
        yield


@pytest.mark.parametrize("path", ROUTES)
def test_post(path):
    assert library.app.test_client().post(path, data={"name": "bob"}).status_code < 500


def test_plain_view():
    with pytest.raises(Forbidden):
        library.plain_view()


def test_plain_lookup():
    assert library.plain_lookup() == {"loans": 0}


def test_long_loop():
    assert all(library.has_rows("bans") for _ in range(9))


def test_only_once():
    if next(runs) == 0:
        assert library.has_rows("bans")


def test_changed_arguments():
    library.changed_arguments(3, {"bill": make_dataclass("Bill", ["fees"])([1])})


def test_iterator():
    library.iterator(iter([1, 2]))


def test_coroutine():
    asyncio.run(library.coroutine())


def test_drawn():
    library.drawn()


def test_forgetful():
    library.forgetful()
