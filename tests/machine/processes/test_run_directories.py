"""If a run and its launcher are killed at the same instant, the next run removes their directory."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from cutheal.harness.cluster.session import Session, SessionOptions
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes import run_directories
from cutheal.harness.machine.processes.run_directories import Owner
from cutheal.harness.machine.waits.waiting import wait_for

TIMEOUT_REAL_S = 60.0

IDLE = ["sleep", "1000"]


@pytest.fixture
def dead_pid() -> int:
    """The pid of a process that has exited."""
    with subprocess.Popen(IDLE) as process:
        process.kill()
    return process.pid


def make_run_directory(parent: Path, name: str, pid: int) -> Path:
    """Create a non-empty run directory that is owned by `pid`."""
    directory = parent / f"cutheal-{name}"
    (directory / "gw0").mkdir(parents=True)
    run_directories.claim(directory, pid)
    return directory


def test_only_directories_of_dead_owners_are_swept(tmp_path: Path, dead_pid: int) -> None:
    dead = make_run_directory(tmp_path, "dead", dead_pid)
    living = make_run_directory(tmp_path, "living", os.getpid())
    kept = make_run_directory(tmp_path, "kept", dead_pid)
    run_directories.keep(kept)
    foreign = make_run_directory(tmp_path, "foreign", dead_pid)
    (foreign / run_directories.OWNER_FILE).write_text(f"{dead_pid} 1 another-boot/4026531836")
    assert [run_directories.owner_of(directory) for directory in (dead, living, kept, foreign)] == [
        Owner.DEAD,
        Owner.ALIVE,
        Owner.UNKNOWN,
        Owner.UNKNOWN,
    ]
    assert run_directories.remove_stale(tmp_path) == [dead]
    assert run_directories.find_run_directories(tmp_path) == [foreign, kept, living]


def test_a_reused_pid_is_dead_and_a_malformed_owner_file_is_unknown(tmp_path: Path) -> None:
    """The start time exposes a reused pid. The file can be malformed while another process writes it."""
    directory = make_run_directory(tmp_path, "old", os.getpid())
    (directory / run_directories.OWNER_FILE).write_text(f"{os.getpid()} 1 {linux.pid_namespace_id()}")
    assert run_directories.owner_of(directory) is Owner.DEAD
    for text in ("", "12", "many more words than three"):
        (directory / run_directories.OWNER_FILE).write_text(text)
        assert run_directories.owner_of(directory) is Owner.UNKNOWN


def test_a_zombie_is_dead(tmp_path: Path) -> None:
    """An orphan can remain a zombie for a long time, until PID 1 reaps it."""
    process = subprocess.Popen(IDLE)
    directory = make_run_directory(tmp_path, "zombie", process.pid)
    assert run_directories.owner_of(directory) is Owner.ALIVE
    process.kill()
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
    assert run_directories.owner_of(directory) is Owner.DEAD
    process.wait()


def test_the_sweep_does_not_follow_symlinks(tmp_path: Path, dead_pid: int) -> None:
    elsewhere = make_run_directory(tmp_path / "elsewhere", "victim", dead_pid)
    (tmp_path / "cutheal-link").symlink_to(elsewhere)
    assert run_directories.remove_stale(tmp_path) == []
    assert (elsewhere / "gw0").exists()


HIDEPID_PROGRAM = """
import subprocess, sys
from pathlib import Path
from tempfile import TemporaryDirectory
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes import run_directories

HIDDEN = "import ctypes, sys; ctypes.CDLL(None).prctl(4, 0); print(flush=True); sys.stdin.read()"
with (
    TemporaryDirectory() as directory,
    subprocess.Popen([sys.executable, "-c", HIDDEN], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other,
):
    directory = Path(directory)
    (directory / run_directories.OWNER_FILE).write_text(f"{other.pid} 1 {linux.pid_namespace_id()}")
    other.stdout.readline()
    states = linux.is_running(other.pid), linux.is_stopped(other.pid), linux.children(other.pid)
    print(*states, run_directories.owner_of(directory))
"""


def test_an_owner_hidden_by_hidepid_is_unknown() -> None:
    """With `hidepid=1`, /proc shows that a process exists, but denies access to its details.

    A non-dumpable process imitates another user's. The test drops root's group, from which nothing is hidden.
    """
    unprivileged: dict[str, Any] = (
        {"user": 65534, "group": 65534, "extra_groups": []} if os.getuid() == 0 else {}
    )
    hidepid_wrapper = ["unshare", "--user", "--map-root-user", "--mount", "--pid", "--fork"]
    hidepid_wrapper += ["sh", "-c", 'mount -t proc -o hidepid=1 proc /proc && exec "$@"', "sh"]
    hidepid_wrapper += ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
    probe = [*hidepid_wrapper, sys.executable, "-c", "import cutheal"]
    if subprocess.run(probe, capture_output=True, check=False, **unprivileged).returncode:
        pytest.skip("this user may not mount anything, or not use this Python or this clone")
    command = [*hidepid_wrapper, sys.executable, "-c", HIDEPID_PROGRAM]
    done = subprocess.run(command, capture_output=True, text=True, check=False, **unprivileged)
    assert (done.stdout, done.stderr) == ("True False () unknown\n", "")


RUN_AND_DIE = """
import os, signal, sys
from pathlib import Path
from cutheal.harness.cluster.session import Session, SessionOptions
run = Path(sys.argv[1]) / "cutheal-run"
session = Session(SessionOptions(directory=run / "main", run_directory=run))
launcher = int((run / "main" / "spawned.txt").read_text().split()[1])
os.kill(launcher, signal.SIGSTOP)
os.kill(launcher, signal.SIGKILL)
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.usefixtures("warm_launchers")
@pytest.mark.parametrize("keep", [False, True])
def test_the_next_session_sweeps_what_a_double_kill_left(keep: bool, tmp_path: Path) -> None:
    killed = subprocess.run([sys.executable, "-c", RUN_AND_DIE, tmp_path], check=False)
    assert killed.returncode == -signal.SIGKILL
    left = tmp_path / "cutheal-run"
    assert run_directories.owner_of(left) is Owner.DEAD
    next_run = tmp_path / "cutheal-next"
    session = Session(SessionOptions(directory=next_run / "main", run_directory=next_run, keep=keep))
    try:
        assert not left.exists()
        assert run_directories.owner_of(next_run) is Owner.ALIVE
    finally:
        session.close()
    assert next_run.exists() == keep
    assert run_directories.owner_of(next_run) is Owner.UNKNOWN


def test_a_temporary_directory_is_removed_when_its_process_is_killed() -> None:
    program = """
from cutheal.harness.machine.processes.run_directories import temporary_directory
with temporary_directory("test") as directory:
    print(directory, flush=True)
    input()
"""
    with subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as killed:
        directory = Path(killed.stdout.readline().strip())
        assert run_directories.owner_of(directory) is Owner.ALIVE
        killed.kill()
    wait_for("the directory to go", directory.exists, lambda is_there: not is_there, TIMEOUT_REAL_S)
