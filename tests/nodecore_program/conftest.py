"""Fixtures for tests that need a session of their own."""

from tests.cluster.conftest import session

__all__ = ["session"]
