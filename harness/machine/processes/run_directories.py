"""Tracks the owner of each run directory, so that a later run can remove those that killed runs left behind.

Normally the launcher removes the directory of a killed run, but it may be killed at the same instant. It
therefore records the owner's pid and start time, as a pid file does.

A directory is removed only if its owner is known to be dead: the owner ran in this PID namespace since this
boot, and its pid is now unused or has a different start time. Directories of a container that shares /tmp,
directories kept for the user, and directories without an owner are never removed.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from pathlib import Path

from cutheal.harness.machine.kernel import linux

OWNER_FILE = "owner"
PATTERN = "cutheal-*"


class Owner(StrEnum):
    """The state of the process that owns a run directory."""

    ALIVE = "alive"
    DEAD = "dead"
    UNKNOWN = "unknown"


def claim(directory: Path, pid: int) -> None:
    """Create the directory if necessary, and on Linux record `pid` as its owner.

    The directory is private to this user, because journals and logs may contain passwords.
    """
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if linux.LINUX:
        (directory / OWNER_FILE).write_text(f"{pid} {linux.started_ticks(pid)} {linux.pid_namespace_id()}")


def make_private(directory: Path) -> None:
    """Stop other users from listing a directory.

    Under root it stays traversable, because a server such as PostgreSQL switches to another user and must
    still reach its data directory.
    """
    directory.chmod(0o700 if os.getuid() else 0o711)


def keep(directory: Path) -> None:
    """Remove the owner record, so that the directory stays until the user deletes it."""
    (directory / OWNER_FILE).unlink(missing_ok=True)


def owner_of(directory: Path) -> Owner:
    """Return whether the owner of a directory is alive, dead or unknown."""
    try:
        pid, started_ticks, namespace_id = (directory / OWNER_FILE).read_text().split()
    except OSError, ValueError:  # The file is missing, incomplete, or another user's.
        return Owner.UNKNOWN
    if not linux.LINUX or namespace_id != linux.pid_namespace_id():
        return Owner.UNKNOWN
    try:
        is_alive = str(linux.started_ticks(int(pid))) == started_ticks and linux.is_running(int(pid))
    except PermissionError:  # The pid exists, but /proc hides the process.
        return Owner.UNKNOWN
    return Owner.ALIVE if is_alive else Owner.DEAD


def find_run_directories(parent: Path) -> list[Path]:
    """Return this user's run directories in a temporary directory such as /tmp."""
    return sorted(path for path in parent.glob(PATTERN) if _is_own_directory(path))


def remove_stale(parent: Path) -> list[Path]:
    """Try to remove the run directories whose owners are dead, and return those that were removed."""
    dead = [directory for directory in find_run_directories(parent) if owner_of(directory) is Owner.DEAD]
    for directory in dead:
        shutil.rmtree(directory, ignore_errors=True)
    return [directory for directory in dead if not directory.exists()]


@contextmanager
def temporary_directory(purpose: str) -> Iterator[Path]:
    """Yield an empty temporary directory that is removed afterwards, even if this process is killed.

    Example:
        with temporary_directory("deterministic") as directory:
            Path(directory, "job.json").write_text("{}")
    """
    directory = Path(tempfile.mkdtemp(prefix=f"cutheal-{purpose}-"))
    claim(directory, os.getpid())  # If the remover is killed too, the next run cleans up.
    with subprocess.Popen(
        ["/bin/sh", "-c", 'read -r _; rm -rf -- "$1"', "cutheal-remover", directory],
        stdin=subprocess.PIPE,  # The pipe closes when the block ends or this process dies.
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    ):
        yield directory


def _is_own_directory(path: Path) -> bool:
    try:
        return path.lstat().st_uid == os.getuid() and path.is_dir() and not path.is_symlink()
    except FileNotFoundError:
        return False
