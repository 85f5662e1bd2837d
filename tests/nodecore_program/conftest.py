"""Fixtures for tests that need a session of their own, or an inner pytest."""

from tests.cluster.conftest import session
from tests.fixtures.conftest import inner, link_server

__all__ = ["inner", "link_server", "session"]
