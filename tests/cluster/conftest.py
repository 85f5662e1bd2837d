"""Fixtures for tests that need a session of their own."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cutheal.fixtures.configuration.settings import settings_of
from cutheal.harness.cluster.session import Session, SessionOptions
from cutheal.harness.machine.launcher import launcher_client
from tests.doubles.warm_launchers import warm_launcher
from tests.fixtures.conftest import inner, link_server

__all__ = ["inner", "link_server"]


@pytest.fixture
def warm_launchers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fork the launchers of the test's sessions from a preloaded process, which starts them faster."""
    monkeypatch.setattr(launcher_client, "_execute", warm_launcher)


@pytest.fixture
def session(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Session]:
    """A session that the test may damage. An indirect parameter overrides the run's proxy backend."""
    directory = tmp_path / "run"
    backend = getattr(request, "param", settings_of(request.config).links)
    started = Session(
        SessionOptions(directory=directory / "worker", run_directory=directory, links=backend, seed=7)
    )
    yield started
    started.close()
