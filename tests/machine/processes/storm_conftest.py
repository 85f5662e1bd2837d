"""The conftest.py of the inner run of the kill storm. It kills the victim at the chosen moment.

A moment is the Nth call of a harness or fixtures function in one phase, in the main thread of a process that
runs tests. That is the same place on fast and slow machines. A victim that does not exist yet is killed as
soon as it does. Every launcher lists its processes in a file outside the run's directory.
"""

import os
import signal
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

from cutheal import fixtures
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

VICTIM, PHASE, NUMBER = os.environ["CUTHEAL_STORM"].split(":")
NAMES = {"proxy": ("toxiproxy", "embedded")}.get(VICTIM, (VICTIM,))
"""The names under which a launcher lists the victim. pytest's own processes are not listed."""

HERE = Path(__file__).parent
PACKAGES = Path(fixtures.__file__).parent.parent
WATCHED = tuple(f"{PACKAGES / package}{os.sep}" for package in ("harness", "fixtures"))
GONE_REAL_S = 60.0
"""Cleanup is quick unless the CPU or the disk is busy."""


class Moments:
    """The phase that this process is in, and how many calls it has made in each."""

    def __init__(self):
        self.phase = "boot"
        self.counts = Counter()

    def watch(self):
        sys.settrace(self._on_call)

    def _on_call(self, frame, _event, _argument):
        """Count a function call. Returning None turns off the tracing of its lines."""
        if frame.f_code.co_filename.startswith(WATCHED):
            self.counts[self.phase] += 1
            if self.phase == PHASE and self.counts[PHASE] >= int(NUMBER) and (pids := victims()):
                sys.settrace(None)  # The rest of the run is twice as fast without tracing.
                kill_victim(pids[-1])


def victims():
    """Return the pids of the possible victims, newest last."""
    if VICTIM == "worker":
        return [os.getpid()]
    if VICTIM == "controller":
        return [os.getppid() if "PYTEST_XDIST_WORKER" in os.environ else os.getpid()]
    listed = spawned_path().read_text().splitlines() if spawned_path().exists() else []
    pids = [int(pid) for name, pid in map(str.split, listed) if name in NAMES]
    return list(filter(linux.is_running, pids))


def kill_victim(victim):
    """Kill the victim once per run, wait for its descendants to exit, and record any survivors.

    If the victim is a pytest process, the outer test checks for survivors after the run.
    """
    with suppress(FileExistsError), (HERE / "killed").open("x") as record:
        tree = [] if VICTIM in ("worker", "controller") else linux.with_descendants([victim])
        os.kill(victim, signal.SIGKILL)

        def survivors():
            return list(filter(linux.is_running, tree))

        with suppress(WaitTimeout):
            wait_for("all to be gone", survivors, lambda pids: not pids, GONE_REAL_S)
        print(*survivors(), file=record)


MOMENTS = Moments()


@pytest.fixture
def moments():
    """A test sets `phase` on this object when a new phase begins."""
    return MOMENTS


def is_controller(config):
    """Whether this process only starts others that run the tests."""
    return bool(config.getoption("numprocesses", None)) and not hasattr(config, "workerinput")


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart(session):
    """If the controller is the victim, count its calls from the start of its workers."""
    if is_controller(session.config) and VICTIM == "controller":
        MOMENTS.watch()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    """Count the calls of the process that runs the tests."""
    if not is_controller(session.config):
        MOMENTS.watch()


def pytest_runtest_setup():
    MOMENTS.phase = "boot"


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown():
    MOMENTS.phase = "teardown"


def pytest_sessionfinish():
    MOMENTS.phase = "teardown"


def spawned_path():
    """Return the file in which the launchers of this process list their children."""
    return HERE / f"spawned-{os.getpid()}.txt"


START = Launcher.start
Launcher.start = lambda *arguments, **options: START(*arguments, spawned_path=spawned_path(), **options)
