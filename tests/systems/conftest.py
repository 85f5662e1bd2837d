"""Fixtures that these tests share with those of the plugin."""

from tests.fixtures.conftest import inner, link_server  # noqa: F401 - pytest finds fixtures by their names
