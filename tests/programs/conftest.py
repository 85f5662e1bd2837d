"""Fixtures for tests that run pytest in a subprocess."""

from tests.fixtures.conftest import inner, link_server

__all__ = ["inner", "link_server"]
