"""Runs one step of a long build under a watchdog that fires on a stall instead of at a deadline.

A fixed deadline cannot tell a slow machine from a hung build. Here a step may take any amount of time, as
long as its processes keep printing, using the CPU or doing I/O.
"""

import os
import select
import signal
import subprocess
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from time import monotonic

import psutil

from cutheal.harness.machine.builds import ABORT_SIGNALS, BuildFailed

STALL_TIMEOUT_S = 300.0
POLL_INTERVAL_S = 1.0
TERMINATE_GRACE_S = 10.0
ERROR_CONTEXT_LINES = 8


@dataclass(frozen=True)
class Activity:
    """A sample of one process. `is_runnable` covers a process that a busy machine has not scheduled yet."""

    cpu_s: float
    io_bytes: int
    is_runnable: bool


class BuildStalled(BuildFailed):
    """A build step showed no sign of progress for `STALL_TIMEOUT_S` seconds."""


@dataclass(frozen=True, kw_only=True)
class StepRunner:
    """Runs build commands, each in its own process group.

    Attributes:
        environment: The environment variables of every command.
        lock_fd: The descriptor that locks the build directory. Commands inherit it, so the directory stays
            locked until they have exited, even if this process is killed first.
        on_line: Called with each line of output.
        on_poll: Called at least once per `POLL_INTERVAL_S` while a command runs.

    """

    environment: Mapping[str, str]
    lock_fd: int
    on_line: Callable[[str], None]
    on_poll: Callable[[], None]

    def run(self, argv: Sequence[str], directory: Path) -> None:
        """Run a command to completion. Raises BuildFailed if it fails, or BuildStalled if it hangs."""
        name = " ".join(argv[:2])
        # A signal handler that raised inside Popen would leak the child, so signals wait until it is tracked.
        signal_mask = signal.pthread_sigmask(signal.SIG_BLOCK, ABORT_SIGNALS)
        try:
            process = subprocess.Popen(
                argv,
                cwd=directory,
                env=dict(self.environment),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                pass_fds=[self.lock_fd],
                process_group=0,
                # The child would otherwise inherit the blocked signals and ignore a request to terminate.
                preexec_fn=lambda: signal.pthread_sigmask(signal.SIG_SETMASK, signal_mask),  # noqa: PLW1509
            )
        except OSError as error:
            signal.pthread_sigmask(signal.SIG_SETMASK, signal_mask)
            raise BuildFailed(f"cannot start `{name}`: {error}") from error
        with process:
            try:
                signal.pthread_sigmask(signal.SIG_SETMASK, signal_mask)
                last_lines = self._follow(process, name)
                process.wait()
            except BaseException:
                _terminate_group(process)
                raise
        if process.returncode != 0:
            output = "\n".join(last_lines) or "(no output)"
            raise BuildFailed(f"`{name}` failed with exit status {process.returncode}:\n{output}")

    def _follow(self, process: subprocess.Popen[bytes], name: str) -> deque[str]:
        """Read the output of a command until it is closed, and return the last lines."""
        assert process.stdout is not None
        pipe = process.stdout.fileno()
        last_lines: deque[str] = deque(maxlen=ERROR_CONTEXT_LINES)
        partial_line = b""
        activity: dict[int, Activity] = {}
        last_progress_s = monotonic()
        while True:
            self.on_poll()
            readable, _, _ = select.select([pipe], [], [], POLL_INTERVAL_S)
            if readable:
                chunk = os.read(pipe, 65536)
                if not chunk:
                    if partial_line:
                        last_lines.append(partial_line.decode(errors="replace"))
                    return last_lines
                *lines, partial_line = (partial_line + chunk).split(b"\n")
                for line in lines:
                    last_lines.append(line.decode(errors="replace"))
                    self.on_line(last_lines[-1])
                last_progress_s = monotonic()
                continue
            previous_activity, activity = activity, _activity_of_tree(process.pid)
            if activity != previous_activity or any(sample.is_runnable for sample in activity.values()):
                last_progress_s = monotonic()
            elif monotonic() - last_progress_s > STALL_TIMEOUT_S:
                raise BuildStalled(
                    f"`{name}` stalled: no output, CPU use or I/O for {STALL_TIMEOUT_S:.0f} s. "
                    "Run the command again to resume the build."
                )


def _activity_of_tree(root_pid: int) -> dict[int, Activity]:
    root = psutil.Process(root_pid)
    activity = {}
    for process in [root, *root.children(recursive=True)]:
        io_bytes = 0
        # The counters of a process that changed its user, as apt's downloader does, are not readable.
        with suppress(psutil.Error, AttributeError):
            counters = process.io_counters()  # type: ignore[attr-defined, unused-ignore]
            io_bytes = counters.read_chars + counters.write_chars
        with suppress(psutil.Error):
            cpu = process.cpu_times()
            is_runnable = process.status() == psutil.STATUS_RUNNING
            activity[process.pid] = Activity(cpu.user + cpu.system, io_bytes, is_runnable)
    return activity


def _terminate_group(process: subprocess.Popen[bytes]) -> None:
    """Stop a command and its children. SIGTERM comes first, because make then deletes half-written files."""
    try:
        with suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(process.pid, signal.SIGTERM)
            process.wait(TERMINATE_GRACE_S)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
