"""The plugin under xdist: shared state, interrupts, cleanup, and the number of workers."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from cutheal.fixtures.workers.interrupts import WorkerInterruptHandler, interrupt_deferred
from cutheal.fixtures.workers.worker_count import CGROUPS, available_bytes, workers_for
from cutheal.harness.machine.processes.linux import is_running
from cutheal.harness.machine.processes.waiting import wait_for
from tests.plugin.conftest import InnerRun

PLENTY_REAL_S = 30.0
GONE_REAL_S = 3.0
"""One second and what a busy machine adds; without the parent-death signal xdist takes 7 s."""


STAYS = """
import threading
from cutheal.harness.cluster.session import FAKE
@pytest.mark.parametrize("n", [1, 2])
def test_stays(cluster, n):
    FAKE.note(f"pid {os.getpid()}")
    threading.Event().wait(60)
"""


def test_workers_share_a_run_directory_and_a_seed(fake_run: InnerRun) -> None:
    """Each worker, including a replacement, has its own session and subdirectory.

    The seed is generated once and printed in the header.
    """
    result = fake_run(
        "-n1",
        "--time-scale=0.1",
        test="""
        @pytest.mark.parametrize("n", range(3))
        def test_a(cluster, n):
            if n == 1: os._exit(1)
        """,
    )
    result.assert_outcomes(passed=2, failed=1)
    sessions = [note for note in fake_run.notes if note.startswith("session worker")]
    workers = [note.split()[1].removeprefix("worker=") for note in sessions]
    assert workers == ["gw0", "gw1"]
    [seed] = re.findall(r"^cutheal: .*seed (\d+)", result.stdout.str(), re.MULTILINE)
    assert all(f"time_scale=0.1 seed={seed}" in session for session in sessions)
    directories = [Path(directory) for directory in fake_run.directories]
    assert [directory.name for directory in directories] == workers
    assert len({directory.parent for directory in directories}) == 1


def test_workers_die_with_a_killed_controller(fake_run: InnerRun) -> None:
    """After SIGKILL, the workers exit at once instead of when xdist notices."""
    fake_run.may_leave_directories = True
    fake_run.prepare(test=STAYS)
    with fake_run.start("-n2") as run:
        pids = wait_for("two workers", lambda: pids_of(fake_run), lambda pids: len(pids) == 2, PLENTY_REAL_S)
        run.kill()
    wait_for(
        "the workers to die", lambda: [p for p in pids if is_running(p)], lambda alive: not alive, GONE_REAL_S
    )


@pytest.mark.parametrize(("where", "printed"), [("machine()", ""), ("'elsewhere'", "alive\n")])
def test_worker_exits_if_its_controller_died_during_startup(where: str, printed: str) -> None:
    """The check is skipped for a controller on another machine, whose pid is meaningless here."""
    dead = subprocess.Popen([sys.executable, "-c", ""])
    dead.wait()
    program = (
        "from cutheal.fixtures.workers.runs import die_with_controller, machine;"
        f"die_with_controller({{'controller_pid': {dead.pid}, 'machine': {where}}}); print('alive')"
    )
    run = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert (run.returncode, run.stdout) == (not printed, printed)


def test_ctrl_c_stops_and_cleans_up_the_run(fake_run: InnerRun) -> None:
    fake_run.has_own_process = True
    result = fake_run(
        test="""
        import signal
        def test_interrupted(cluster):
            signal.signal(signal.SIGINT, signal.default_int_handler)  # ignored in a shell's background job
            signal.raise_signal(signal.SIGINT)
        """
    )
    assert result.ret == pytest.ExitCode.INTERRUPTED
    assert fake_run.notes[-2:] == [
        "closed cluster of test_inner.py::test_interrupted",
        "session closed",
    ]


@pytest.mark.parametrize("whom", [os.kill, os.killpg], ids=["the controller alone", "a terminal"])
def test_interrupt_makes_every_worker_clean_up(fake_run: InnerRun, whom: Callable[[int, int], None]) -> None:
    """Each worker closes its cluster and session once, although it gets the signal twice in a terminal."""
    fake_run.prepare(test=STAYS)
    with fake_run.start("-n1") as run:
        wait_for("the worker", lambda: pids_of(fake_run), bool, PLENTY_REAL_S)
        whom(run.pid, signal.SIGINT)
        assert run.wait(PLENTY_REAL_S) == pytest.ExitCode.INTERRUPTED
    assert fake_run.notes[-2:] == ["closed cluster of test_inner.py::test_stays[1]", "session closed"]


def test_an_interrupt_reaches_workers_that_have_no_cluster_yet(inner: InnerRun) -> None:
    """On a busy machine, collection can outlast the 10 s after which xdist kills the workers."""
    inner.prepare(
        test="""
        import threading
        from pathlib import Path
        notes = Path(os.environ["INNER_RUN_NOTES"])
        if "PYTEST_XDIST_WORKER" in os.environ:
            notes.write_text("pid 1\\n")
            try:
                threading.Event().wait(60)
            except KeyboardInterrupt:
                notes.write_text("interrupted\\n")
                raise
        """
    )
    with inner.start("-n1", "--cutheal-nodes=3") as run:
        wait_for("the worker", lambda: pids_of(inner), bool, PLENTY_REAL_S)
        os.kill(run.pid, signal.SIGINT)
        assert run.wait(PLENTY_REAL_S) == pytest.ExitCode.INTERRUPTED
    assert inner.notes == ["interrupted"]


def test_a_test_may_interrupt_itself() -> None:
    """Tests of Ctrl-C also run in workers, so repeated interrupts are ignored only during cleanup."""
    before = signal.getsignal(signal.SIGINT)
    handler = WorkerInterruptHandler()
    try:
        for _ in range(2):
            with pytest.raises(KeyboardInterrupt):
                interrupt_twice()
        handler.pytest_keyboard_interrupt()
        signal.raise_signal(signal.SIGINT)
    finally:
        signal.signal(signal.SIGINT, before)


def test_ctrl_c_is_deferred_while_a_session_starts() -> None:
    """The session must be registered so that it can be closed. A second Ctrl-C is not deferred."""
    heard: list[str] = []

    def start(times: int) -> None:
        with interrupt_deferred():
            for _ in range(times):
                signal.raise_signal(signal.SIGINT)
            heard.append(f"began in spite of {times}")

    for times in (1, 2):
        with pytest.raises(KeyboardInterrupt):
            start(times)
    assert heard == ["began in spite of 1"]


def interrupt_twice() -> None:
    cleaned_up = False
    try:
        signal.raise_signal(signal.SIGINT)
    finally:
        with suppress(KeyboardInterrupt):
            signal.raise_signal(signal.SIGINT)
            cleaned_up = True
        assert cleaned_up


def pids_of(inner: InnerRun) -> list[int]:
    return [int(note.removeprefix("pid ")) for note in inner.notes if note.startswith("pid ")]


# How many workers `-n auto` starts.

MB = 1024**2
GB = 1024**3


@pytest.mark.parametrize(
    ("cores", "available_bytes", "nodes", "time_scale", "workers"),
    [
        pytest.param(2, 8 * GB, 3, 0.05, 4, id="two a core: their clusters mostly wait"),
        pytest.param(2, 8 * GB, 5, 0.05, 2, id="bigger clusters need more slots"),
        pytest.param(2, 8 * GB, 3, 0.02, 1, id="a smaller time scale makes a cluster cost more"),
        pytest.param(16, GB, 3, 0.05, 3, id="memory"),
        pytest.param(1, 0, 20, 0.02, 1, id="never none"),
    ],
)
def test_worker_count_depends_on_clusters_slots_and_memory(
    cores: int, available_bytes: int, nodes: int, time_scale: float, workers: int
) -> None:
    assert workers == workers_for(
        cores=cores, available_bytes=available_bytes, nodes=nodes, time_scale=time_scale
    )


@pytest.mark.parametrize("names", CGROUPS)
def test_available_memory_respects_the_cgroup_limit(tmp_path: Path, names: tuple[str, str, str]) -> None:
    """The page cache counts as available, but shared memory does not.

    Without a cgroup limit, or with a very large one, the machine's memory applies.
    """
    of_machine = [available_bytes(tmp_path)]
    limit, used, stat = (tmp_path / name for name in names)
    limit.parent.mkdir(exist_ok=True)
    limit.write_text(f"{100 * MB}\n")
    used.write_text(f"{95 * MB}\n")
    uses = {"anon": 10 * MB, "shmem": 5 * MB, "active_file": 20 * MB, "inactive_file": 60 * MB}
    stat.write_text("".join(f"{CGROUPS[names]}{name} {size}\n" for name, size in uses.items()))
    assert available_bytes(tmp_path) == 85 * MB
    limit.write_text("max" if limit.name == "memory.max" else str(2**63 - 4096))
    of_machine.append(available_bytes(tmp_path))
    assert all(100 * MB < available <= psutil.virtual_memory().total for available in of_machine)


def test_auto_worker_count_uses_the_cutheal_settings(inner: InnerRun) -> None:
    """Only one cluster of 20 nodes fits into the slots at a time, so one worker is started."""
    test = "def test_a(pytestconfig): assert pytestconfig.workerinput['workercount'] == 1"
    result = inner("-n", "auto", "--cutheal-nodes=20", test=test)
    result.assert_outcomes(passed=1)
