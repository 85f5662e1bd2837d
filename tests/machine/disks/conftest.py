"""Machines with a simulated disk, for root and for an unprivileged user."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cutheal.harness.machine.disks.mount import DEVICE
from tests.machine.disks.both_disks import ReplayerProcess, run_replayer
from tests.machine.disks.machine import Machine, start_machine

NOBODY = 65534
USERS = [0, NOBODY] if os.getuid() == 0 else [os.getuid()]

if not Path(DEVICE).exists():
    pytest.skip("this kernel has no FUSE", allow_module_level=True)
# An unprivileged user needs access to the device, this Python and this checkout, which may be in root's home.
REQUIRED_PATHS = Path(sys.executable), Path(sys.executable).resolve(), Path(os.__file__), Path(__file__)
IS_WORLD_ACCESSIBLE = Path(DEVICE).stat().st_mode & 0o006 == 0o006 and all(
    directory.stat().st_mode & 0o001 for path in REQUIRED_PATHS for directory in path.parents
)


@pytest.fixture(params=USERS, ids=lambda uid: "unprivileged" if uid else "root")
def each_machine(request: pytest.FixtureRequest) -> Iterator[Machine]:
    """Run the test once as root, if possible, and once as an unprivileged user."""
    if request.param == NOBODY and not IS_WORLD_ACCESSIBLE:
        pytest.skip(f"only root may use {DEVICE}, this Python or this clone here")
    with start_machine(request.param) as machine:
        yield machine


@pytest.fixture
def machine() -> Iterator[Machine]:
    """A machine for tests that do not depend on the user."""
    with start_machine(USERS[-1] if IS_WORLD_ACCESSIBLE else USERS[0]) as machine:
        yield machine


@pytest.fixture(scope="module")
def replayer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ReplayerProcess]:
    """The replayer process. The tests are skipped if it cannot mount an ext4 image, which needs root."""
    yield from run_replayer(tmp_path_factory.mktemp("mounts"))
