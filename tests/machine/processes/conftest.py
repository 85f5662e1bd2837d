"""Fixtures for the tests of the process layer."""

import pytest

from cutheal.harness.machine.launcher import launcher_client
from tests.doubles.warm_launchers import warm_launcher


@pytest.fixture
def warm_launchers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fork the launchers of sessions that start in this process, which is faster than a new interpreter."""
    monkeypatch.setattr(launcher_client, "_execute", warm_launcher)
