"""The launcher's table of children: it spawns, signals and reaps them.

A child is signaled only between its start and its reaping, so a signal never reaches a reused pid. A child
counts as exited only when all of its descendants are gone. The launcher forks only while it is
single-threaded, because locks held by other threads would stay locked in the child.
"""

import contextlib
import os
import pickle
import signal
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher.child_setup import STARTED_REPORT, run_forked
from cutheal.harness.machine.launcher.launcher_protocol import ChildSpec, LauncherStart
from cutheal.harness.machine.logs.log_tail import crash_message, last_lines
from cutheal.harness.machine.processes import process_tree
from cutheal.harness.machine.processes.coverage_support import coverage_is_active
from cutheal.harness.machine.processes.launch_spec import Exit, Launch
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

LAST_LINES = 20

_CHILD_COMMAND = (sys.executable, "-P", "-m", "cutheal.harness.machine.launcher.child_setup")


class _Child(Struct):
    """A running child of the launcher.

    Attributes:
        number: The number of the request that spawned it.
        launch: What it runs.
        log_begin: The offset in the log file at which its output starts.
        signal_pipe_fd: The pipe to its supervisor, or None if it is not supervised.
        pid: The pid that users see. For a supervised command, it is the command's and not the supervisor's.
    """

    number: int
    launch: Launch
    log_begin: int
    signal_pipe_fd: int | None
    pid: int


class ChildTable:
    """All children of this launcher, by pid."""

    def __init__(self, start: LauncherStart) -> None:
        self._start = start
        self._children: dict[int, _Child] = {}
        self._exits: list[tuple[int, Exit]] = []
        self._ended_roots: list[int] = []
        """The pids of the children in `_exits`."""
        self.started_fd, self._started_write_fd = os.pipe()
        """Becomes readable when a child has finished its setup."""
        os.set_blocking(self.started_fd, False)
        self._pid_list_fd = os.open(start.spawned_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        self._record("launcher", os.getpid())

    def spawn(self, number: int, launch: Launch) -> int:
        """Start a child and return its pid. `read_started` reports the child once it is set up.

        Raises:
            OSError: The log cannot be opened, or the system is out of memory or processes.
        """
        log_fd = os.open(launch.log_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        signal_read_fd, signal_write_fd = os.pipe() if launch.is_supervised else (None, None)
        spec = ChildSpec(
            number=number,
            launch=launch,
            start=self._start,
            launcher_pid=os.getpid(),
            started_fd=self._started_write_fd,
            signal_pipe_fd=signal_read_fd,
        )
        try:
            log_begin = os.fstat(log_fd).st_size
            may_fork = linux.LINUX and not coverage_is_active() and linux.thread_count() == 1
            pid = os.fork() if may_fork else _spawn_interpreter(spec, log_fd)
            if pid == 0:
                run_forked(spec, log_fd)
        finally:
            os.close(log_fd)
            if signal_read_fd is not None:
                os.close(signal_read_fd)
        self._children[pid] = _Child(number, launch, log_begin, signal_write_fd, pid)
        self._record(launch.name if signal_write_fd is None else "supervisor", pid)
        return pid

    def read_started(self) -> Iterator[tuple[int, int, int]]:
        """Yield the request number, pid and root pid of each child that has started since the last call."""
        try:
            reports = os.read(self.started_fd, STARTED_REPORT.size * 256)
        except BlockingIOError:
            return
        for number, pid, root_pid in STARTED_REPORT.iter_unpack(reports):
            child_pid = self._root_of(number)
            if child_pid is not None and child_pid != pid:  # The child is the supervisor of `pid`.
                child = self._children[child_pid]
                child.pid = pid
                self._record(child.launch.name, pid)
            yield number, pid, root_pid

    def signal(self, number: int, signal_number: int) -> bool:
        """Signal the child of a request, or its whole tree. Return whether the child still existed."""
        root_pid = self._root_of(number)
        if root_pid is None:
            return False
        signal_pipe_fd = self._children[root_pid].signal_pipe_fd
        if signal_pipe_fd is not None:
            with contextlib.suppress(BrokenPipeError):  # The supervisor has just exited.
                os.write(signal_pipe_fd, bytes([signal_number]))
        elif signal_number == process_tree.TERMINATE_MAIN:
            os.kill(root_pid, signal.SIGTERM)
        elif signal_number in process_tree.TREE_SIGNALS and (
            signal_number != signal.SIGKILL or not linux.LINUX
        ):
            process_tree.signal_all(signal_number, lambda: [root_pid, *process_tree.descendants(root_pid)])
        else:  # After SIGKILL its descendants are reparented to us, and `reap` kills them.
            os.kill(root_pid, signal_number)
        return True

    def reap(self) -> list[tuple[int, Exit]]:
        """Return the request number and exit of each finished child, once none of its descendants is left.

        What a dead node has left is killed. A later call returns the exits that were held back meanwhile.
        """
        self._reap()
        if orphans := self._orphans():
            process_tree.send(signal.SIGKILL, orphans)
            return []
        exits, self._exits = self._exits, []
        self._ended_roots.clear()
        return exits

    @property
    def awaits_orphans(self) -> bool:
        """Whether `reap` has held back an exit."""
        return bool(self._exits)

    def _orphans(self) -> list[int]:
        """Return the processes of dead nodes. Only Linux reparents them to the launcher."""
        if linux.LINUX:
            return [pid for pid in linux.children(os.getpid()) if pid not in self._children]
        return [pid for root in self._ended_roots for pid in process_tree.descendants(root)]

    def _root_of(self, number: int) -> int | None:
        return next((pid for pid, child in self._children.items() if child.number == number), None)

    def _reap(self) -> None:
        with contextlib.suppress(ChildProcessError):
            for pid, wait_status in process_tree.reap_children():
                if (child := self._children.pop(pid, None)) is not None:
                    if child.signal_pipe_fd is not None:
                        os.close(child.signal_pipe_fd)
                    self._exits.append((child.number, _exit_of(child, wait_status)))
                    self._ended_roots.append(pid)

    def end(self, within_real_s: float) -> tuple[str, ...]:
        """Kill and reap all descendants. Return the survivors, each as "name (pid N)"."""
        try:
            wait_for("all children to be reaped", self._kill_and_reap, lambda left: not left, within_real_s)
        except WaitTimeout:
            names = {child.pid: child.launch.name for child in self._children.values()}
            return tuple(f"{names.get(pid, 'an orphan')} (pid {pid})" for pid in self._living())
        return ()

    def _kill_and_reap(self) -> list[int]:
        """Kill everything but the supervisors, which are woken and exit by themselves. Return the remaining
        pids.
        """
        process_tree.send(signal.SIGKILL, [*self._living(), *self._orphans()])
        process_tree.send(signal.SIGCONT, self._supervisors())
        self._reap()
        return [*self._children, *self._orphans()]

    def _living(self) -> list[int]:
        supervisors = self._supervisors()
        return [pid for pid in process_tree.descendants(os.getpid()) if pid not in supervisors]

    def _supervisors(self) -> set[int]:
        return {pid for pid, child in self._children.items() if child.signal_pipe_fd is not None}

    def _record(self, name: str, pid: int) -> None:
        os.write(self._pid_list_fd, f"{name} {pid}\n".encode())


def _spawn_interpreter(spec: ChildSpec, log_fd: int) -> int:
    """Start the child as a new interpreter: under a debugger that has threads, for coverage, or on
    macOS, whose system libraries do not survive a fork.

    This avoids `subprocess`, which could reap the child before the launcher does.
    """
    with tempfile.TemporaryFile() as spec_file:
        pickle.dump(spec, spec_file)
        spec_file.seek(0)
        redirections = [
            (os.POSIX_SPAWN_DUP2, spec_file.fileno(), 0),
            (os.POSIX_SPAWN_DUP2, log_fd, 1),
            (os.POSIX_SPAWN_DUP2, log_fd, 2),
        ]
        inherited_fds = [fd for fd in (spec.started_fd, spec.signal_pipe_fd) if fd is not None]
        for descriptor in inherited_fds:
            os.set_inheritable(descriptor, True)
        try:
            return os.posix_spawn(_CHILD_COMMAND[0], _CHILD_COMMAND, os.environ, file_actions=redirections)
        finally:
            for descriptor in inherited_fds:
                os.set_inheritable(descriptor, False)


def _exit_of(child: _Child, wait_status: int) -> Exit:
    code = os.waitstatus_to_exitcode(wait_status)
    return Exit(
        name=child.launch.name,
        pid=child.pid,
        status=code if code >= 0 else None,
        signal=-code if code < 0 else None,
        last_lines=last_lines(Path(child.launch.log_path), LAST_LINES, child.log_begin),
        crash_message=crash_message(Path(child.launch.log_path), child.log_begin) if code else None,
    )
