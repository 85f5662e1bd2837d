"""Fixtures for the tests of drills that run an inner pytest."""

from tests.fixtures.conftest import inner, link_server

__all__ = ["inner", "link_server"]
