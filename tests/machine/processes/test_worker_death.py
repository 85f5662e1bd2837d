"""However a pytest worker dies, none of its processes or directories remain.

A zombie counts as gone, because only PID 1 can reap an orphan.
"""

import os
import random
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cutheal.harness.machine.cpus.stall_canary import Canary
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.waits.waiting import wait_for

GONE_WITHIN_REAL_S = 60.0
TIMEOUT_REAL_S = 60.0
OWNER_PID = os.getpid()
PROGRAM = Path(__file__).with_name("fake_worker.py")


@pytest.fixture
def canary():
    with Canary() as canary:
        yield canary


class Worker:
    """A subprocess that imitates a pytest worker."""

    def __init__(self, tmp_path: Path, *options: str, owner_pid: int) -> None:
        self.directory = tmp_path / "run" / "worker"
        self.spawned_path = tmp_path / "spawned.txt"
        self.process = subprocess.Popen(
            [sys.executable, PROGRAM, self.directory, self.spawned_path, str(owner_pid), *options],
            stdout=subprocess.PIPE,
            text=True,
        )

    def wait_until_up(self) -> int:
        up, launcher_pid = self.process.stdout.readline().split()
        assert up == "up"
        return int(launcher_pid)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def spawned(self) -> dict[int, str]:
        if not self.spawned_path.exists():
            return {}
        named = (line.split() for line in self.spawned_path.read_text().splitlines())
        return {int(pid): name for name, pid in named}

    def leftovers(self) -> list[str]:
        """Return the worker's processes and files that still exist."""
        alive = [f"{name} {pid}" for pid, name in self.spawned().items() if linux.is_running(pid)]
        try:
            files = [*map(str, self.directory.iterdir()), str(self.directory)]
        except FileNotFoundError:  # The directory is gone, or is being removed right now.
            files = []
        return [*alive, *files]


@pytest.fixture
def start(tmp_path):
    """Start workers, and kill anything that is left when the test ends."""
    workers = []

    def start_worker(*options, owner_pid=OWNER_PID):
        directory = tmp_path / str(len(workers))
        directory.mkdir()
        workers.append(Worker(directory, *options, owner_pid=owner_pid))
        return workers[-1]

    yield start_worker
    for worker in workers:
        worker.kill()
        worker.process.stdout.close()
        for pid in filter(linux.is_running, worker.spawned()):
            os.kill(pid, signal.SIGKILL)


def _wait_until_nothing_remains(worker: Worker, canary: Canary) -> None:
    wait_for(
        "all that the worker had started to be gone",
        worker.leftovers,
        lambda left: not left,
        GONE_WITHIN_REAL_S,
        stalled_s_since=canary.stalled_s_since,
    )


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGTERM])
def test_nothing_outlives_a_worker(start, canary, end):
    """The launcher, the paused node, the external command and the directory all disappear.

    Even a stopped launcher cleans up, because Linux wakes it when its worker dies.
    """
    worker = start()
    launcher_pid = worker.wait_until_up()
    assert len(worker.spawned()) == 6, "launcher, three nodes, a command and its supervisor"
    assert all(linux.is_running(pid) for pid in worker.spawned())
    assert str(worker.directory / "launcher.log") in worker.leftovers()
    if linux.LINUX:
        os.kill(launcher_pid, signal.SIGSTOP)
        wait_for("the launcher to stop", lambda: linux.is_stopped(launcher_pid), bool, TIMEOUT_REAL_S)
    worker.process.send_signal(end)
    worker.process.wait(TIMEOUT_REAL_S)
    _wait_until_nothing_remains(worker, canary)


@pytest.mark.parametrize("seed", range(3))
def test_a_worker_killed_at_any_moment_leaves_nothing(start, canary, seed):
    worker = start("storm")
    lifetime_real_s = random.Random(seed).uniform(0.0, 1.0)
    started_at = time.monotonic()
    wait_for("the moment", time.monotonic, lambda now: now >= started_at + lifetime_real_s, TIMEOUT_REAL_S)
    assert worker.process.poll() is None
    worker.kill()
    _wait_until_nothing_remains(worker, canary)


def test_the_run_directory_is_removed_once_its_owner_is_dead_too(start, canary):
    """A killed controller cannot remove the directory, so the launchers of its workers do."""
    controller = subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"])
    workers = [start(owner_pid=controller.pid) for _ in range(2)]
    runs = [worker.directory.parent for worker in workers]
    for worker in workers:
        worker.wait_until_up()
        (worker.directory.parent / "slot-0").touch()
    workers[0].kill()
    _wait_until_nothing_remains(workers[0], canary)
    controller.kill()
    controller.wait()
    workers[1].kill()
    wait_for("its directory to be gone", runs[1].exists, lambda there: not there, GONE_WITHIN_REAL_S)
    assert (runs[0] / "slot-0").exists(), "its owner lived: the run goes on"
