"""The supervisor of an external command: a subreaper that tracks, signals and kills all of its descendants.

Start scripts, `npm start` and pre-forking servers have children, and daemons detach from their parents. With
PR_SET_CHILD_SUBREAPER, the kernel reparents all such orphans to the supervisor, as it does for tini. On
macOS, the supervisor can only watch such a daemon, and does not learn its exit status.

The supervisor exits after the last descendant, with the command's own status, so its exit proves that nothing
is left. If the launcher dies, the supervisor kills the tree. If the supervisor dies, the launcher does.
"""

import math
import os
import resource
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any, NoReturn

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher.signal_wakeup import wake_on
from cutheal.harness.machine.processes.process_tree import (
    END_WITH_MAIN,
    TERMINATE_MAIN,
    TERMINATE_PARENTS_FIRST,
    TREE_SIGNALS,
    descendants,
    reap_children,
    send,
    signal_all,
    topmost,
    without_tracers,
)

SHEBANG_BYTES_MAX = 40


CANNOT_EXECUTE = 127
"""The status that a shell returns for a command that it cannot run."""

_KILL_RETRY_REAL_MS = 20
"""How often survivors are killed again. An exit wakes the supervisor immediately."""

_DAEMON_POLL_REAL_MS = 50
"""How often daemons that are not its children are looked at."""

_GIVE_UP_REAL_S = 10.0
"""Once the launcher is gone, the supervisor waits only this long for processes that survive SIGKILL."""

_commands: list[subprocess.Popen[bytes]] = []
"""Keeps the Popen objects alive. Otherwise `subprocess` would reap them and take their exit status."""


class Supervisor:
    """Starts a command, forwards signals to it, and waits until all of its descendants are gone.

    Args:
        start: Starts the command as a child of this process, and returns its pid.
        signal_pipe_fd: Each byte from this pipe is a signal to forward. End of file means that the launcher
            died.
        may_leave_daemon: Whether a daemon that the command leaves behind takes over as the node.
    """

    def __init__(self, start: Callable[[], int], signal_pipe_fd: int, *, may_leave_daemon: bool) -> None:
        self._signal_pipe_fd = signal_pipe_fd
        self._wakeup_fd = wake_on(signal.SIGCHLD, signal.SIGCONT)
        self._may_leave_daemon = may_leave_daemon
        self._was_signaled = False
        self._is_killing = False
        self._is_paused = False
        self._ends_with_main = False
        self._terminated: set[int] | None = None
        """The processes that have got SIGTERM since `TERMINATE_PARENTS_FIRST`."""
        self._stopping_mains: set[int] = set()
        """The processes that have got SIGTERM for `TERMINATE_MAIN`, and have not exited yet."""
        self._main_status: int | None = None
        """The status of a main process whose exit has ended the others."""
        self._gives_up_at = math.inf
        self._command_status: int | None = None
        self._last_status = 0
        self._daemons: list[int] = []
        """On macOS, the descendants that were left when the last child had exited."""
        self.pid = start()

    def run(self) -> int:
        """Forward signals until no descendant is left, and return the wait status of the command."""
        poll = select.poll()
        poll.register(self._signal_pipe_fd, select.POLLIN)
        poll.register(self._wakeup_fd, select.POLLIN)
        while (self._reap() or self._find_daemons()) and time.monotonic() < self._gives_up_at:
            if self._ends_with_main and self._command_status is not None:
                self._end_unless_daemonized()
            if self._is_killing:
                signal_all(signal.SIGKILL, self._descendants)
            elif self._terminated is not None:
                due = set(topmost(without_tracers(self._descendants()))) - self._terminated
                send(signal.SIGTERM, due)
                self._terminated |= due
            for descriptor, _ in poll.poll(self._poll_timeout_ms()):
                if descriptor == self._wakeup_fd:
                    os.read(self._wakeup_fd, 4096)
                elif signal_numbers := os.read(self._signal_pipe_fd, 4096):
                    for number in signal_numbers:
                        self._forward(number)
                else:  # The launcher is gone.
                    poll.unregister(self._signal_pipe_fd)
                    self._is_killing = True
                    self._gives_up_at = time.monotonic() + _GIVE_UP_REAL_S
        if self._main_status is not None:
            return self._main_status
        return self._command_status or self._last_status

    def _poll_timeout_ms(self) -> int | None:
        if self._is_killing:
            return _KILL_RETRY_REAL_MS
        return _DAEMON_POLL_REAL_MS if self._daemons else None

    def _find_daemons(self) -> bool:
        """Return whether descendants are left although no child is."""
        if linux.LINUX:
            return False
        if self._daemons and self._is_killing and self._may_leave_daemon:
            self._last_status = signal.SIGKILL  # This is the wait status of a killed process.
        running = list(filter(linux.is_running, self._daemons))
        # A scan misses a daemon that forks again and exits meanwhile. The next one finds its child.
        self._daemons = running or self._descendants() or self._descendants()
        if self._stopping_mains and self._stopping_mains.isdisjoint(self._daemons):
            self._main_status, self._is_killing = self._main_status or 0, True
        return bool(self._daemons)

    def _descendants(self) -> list[int]:
        return descendants(os.getpid())

    def _main_pids(self) -> list[int]:
        """Return the command or, once that has exited, the daemons that it has left."""
        if self._command_status is None and linux.is_running(self.pid):
            return [self.pid]
        return topmost(without_tracers(self._descendants()))

    def _end_unless_daemonized(self) -> None:
        self._ends_with_main = False
        if self._command_status or not any(map(_has_own_session, self._main_pids())):
            self._main_status, self._is_killing = self._command_status, True

    def _reap(self) -> bool:
        """Reap the children that have exited, and return whether any child is left."""
        # The tracer of time dilation exits after a daemon, and its status 0 would hide the daemon's.
        tracers = set(filter(_is_time_tracer, linux.children(os.getpid())))
        try:
            for pid, status in reap_children():
                if (self._may_leave_daemon and pid not in tracers) or pid == self.pid:
                    self._last_status = status
                if self._stopping_mains == {pid}:
                    self._main_status, self._is_killing = status, True
                self._stopping_mains.discard(pid)
                if pid == self.pid:
                    self._command_status = status
                    # A command that succeeds may have left a daemon. One that fails without a signal from us
                    # has crashed, so whatever it left belongs to a dead node.
                    if status != 0 and not self._was_signaled:
                        self._is_killing = True
        except ChildProcessError:
            return False
        return True

    def _forward(self, number: int) -> None:
        if number == END_WITH_MAIN:
            self._ends_with_main = True
            return
        if number in (signal.SIGTERM, TERMINATE_PARENTS_FIRST):  # Each process gets time to shut down.
            self._ends_with_main = False
        self._was_signaled = True
        if number == signal.SIGKILL:
            self._is_killing = True
        elif number == TERMINATE_PARENTS_FIRST:
            self._terminated = set()
        elif number == TERMINATE_MAIN:
            self._stopping_mains = set(self._main_pids())
            send(signal.SIGTERM, self._stopping_mains)
        elif number in TREE_SIGNALS:
            signal_all(number, self._descendants, is_paused=self._is_paused)
            if number != signal.SIGTERM:
                self._is_paused = number == signal.SIGSTOP
        elif self._command_status is None:
            os.kill(self.pid, number)


def _is_time_tracer(pid: int) -> bool:
    """Recognize it by its name, which is all that is left once its tracees have exited."""
    try:
        with open(f"/proc/{pid}/comm", "rb") as name:  # noqa: PTH123 - pathlib is slow to import
            return name.read() == b"timeshim\n"
    except OSError:
        return False


def _has_own_session(pid: int) -> bool:
    try:
        return os.getsid(pid) != os.getsid(0)
    except ProcessLookupError:
        return False


def execute(argv: tuple[str, ...], user: str | None, credentials: Mapping[str, Any]) -> int:
    """Start a command with this process's environment, working directory and streams, and return its pid.

    The command gets its own process group, because many scripts end with `kill 0`. It also gets a
    parent-death signal, because the supervisor and the launcher may be killed at the same instant.
    """
    try:
        command = subprocess.Popen(
            argv,
            process_group=0,
            preexec_fn=linux.arm_parent_death,  # noqa: PLW1509 - it takes no lock
            close_fds=linux.LINUX,  # On macOS, an inherited file marks the descendants.
            **credentials,
        )
    except OSError as error:
        is_closed = user and isinstance(error, PermissionError)
        hint = f" for the user {user}" if is_closed else _shebang_hint(argv[0])
        print(f"cannot execute {argv[0]}: {error.strerror}{hint}", file=sys.stderr)  # noqa: T201
        sys.stderr.flush()
        os._exit(CANNOT_EXECUTE)
    _commands.append(command)  # The supervisor reaps it; this object is never polled.
    return command.pid


def _shebang_hint(path: str) -> str:
    """Quote a script's first line. With CRLF line endings, the kernel only reports "No such file"."""
    try:
        with open(path, "rb") as script:  # noqa: PTH123 - pathlib is slow to import
            first_line = script.readline(SHEBANG_BYTES_MAX).rstrip(b"\n")
    except OSError:
        return ""
    return f"; its first line is {first_line!r}, expected one such as b'#!/bin/sh'"


def exit_like(status: int) -> NoReturn:
    """Exit with the status or signal in this wait status, but without dumping core."""
    code = os.waitstatus_to_exitcode(status)
    if code < 0:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code if code >= 0 else 1)
