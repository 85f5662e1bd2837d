"""What several files of these tests use."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cutheal.fixtures.settings import settings_of
from cutheal.harness.cluster.session import Session, SessionOptions
from cutheal.harness.links.links import Links
from cutheal.harness.processes import launcher_client
from tests.doubles.world import LinkWorld
from tests.harness.warm_launchers import warm_launcher


@pytest.fixture
def warm_launchers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Sessions that a test starts in this process have launchers that are forked."""
    monkeypatch.setattr(launcher_client, "_execute", warm_launcher)


@pytest.fixture
def session(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Session]:
    """A session of our own, so that it may be hurt; on the link server of the parameter, or of the run."""
    directory, links = tmp_path / "run", getattr(request, "param", settings_of(request.config).links)
    started = Session(
        SessionOptions(directory=directory / "worker", run_directory=directory, links=links, seed=7)
    )
    yield started
    started.close()


@pytest.fixture
def world(used_world: LinkWorld) -> LinkWorld:
    """The module's world, as if new."""
    return used_world.renewed()


@pytest.fixture
def links(world: LinkWorld) -> Links:
    return world.links
