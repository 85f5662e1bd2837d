"""This file becomes the project's `conftest.py`. Under that name, cutheal's own suite would load it."""

import pytest
from shop.clients import store


@pytest.fixture(autouse=True)
def _empty_store():
    store.flushdb()
