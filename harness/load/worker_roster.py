"""Tracks which xdist workers are alive and which still have tests, through files in the run's directory.

A worker without tests stays available for the spread loads of others, but only while some other live worker
still has tests and the run is not over.
"""

from collections.abc import Collection
from pathlib import Path

from cutheal.files.atomic_write import write_atomically
from cutheal.harness.load.load_directory import LOADS_DIRECTORY
from cutheal.harness.machine.kernel.linux import is_running
from cutheal.harness.machine.processes import run_directories
from cutheal.harness.machine.waits.waiting import wait_for

STANDBY_MAX_S = 24 * 3600.0
POLL_INTERVAL_S = 0.02

_PID_SUFFIX = ".present"
_IDLE_SUFFIX = ".idle"
_RUN_OVER_FILE = "over"


class WorkerRoster:
    """One worker's view of the roster. Creating it adds that worker.

    Args:
        run_directory: Shared by all workers of the run. It is created if no launcher has done so yet.
        worker: This worker's name.
        pid: This worker's process.
        owner_pid: The process that removes the run's directory at the end.
    """

    def __init__(self, run_directory: Path, worker: str, *, pid: int, owner_pid: int) -> None:
        self._directory = run_directory / LOADS_DIRECTORY / "workers"
        self._worker = worker
        is_new = not run_directory.exists()
        self._directory.mkdir(parents=True, exist_ok=True)
        if is_new:
            run_directories.make_private(run_directory)
            run_directories.claim(run_directory, owner_pid)
        write_atomically(self._directory / f"{worker}{_PID_SUFFIX}", str(pid))

    def others(self) -> Collection[str]:
        """Return the names of the other workers that are alive."""
        pid_files = self._directory.glob(f"*{_PID_SUFFIX}")
        return {path.stem for path in pid_files if path.stem != self._worker and _is_alive(path)}

    def stand_by(self) -> None:
        """Mark this worker as idle, and wait until all others are idle too or the run is over."""
        (self._directory / f"{self._worker}{_IDLE_SUFFIX}").touch()
        wait_for("the other workers' tests", self._may_exit, bool, STANDBY_MAX_S, POLL_INTERVAL_S)

    def _may_exit(self) -> bool:
        if not self._directory.exists() or (self._directory.parent / _RUN_OVER_FILE).exists():
            return True
        return all((self._directory / f"{name}{_IDLE_SUFFIX}").exists() for name in self.others())


def mark_run_over(run_directory: Path) -> None:
    """Release the workers that are standing by, even if tests remain."""
    if (run_directory / LOADS_DIRECTORY).is_dir():
        (run_directory / LOADS_DIRECTORY / _RUN_OVER_FILE).touch()


def _is_alive(pid_file: Path) -> bool:
    try:
        return is_running(int(pid_file.read_text(encoding="utf-8")))
    except FileNotFoundError:  # the run is over, and its directory is being removed
        return False
