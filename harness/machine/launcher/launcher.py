"""The launcher, a fork server that pytest starts with `python -m THIS_MODULE CHANNEL_FD PARENT_PID`.

It imports the modules of the nodes once and then forks each node in milliseconds. It owns every process of
its pytest worker. If that worker dies without sending `Close`, the launcher kills and reaps them all and
removes the worker's directory.
"""

import contextlib
import faulthandler
import gc
import importlib
import os
import select
import shutil
import signal
import sys
from collections.abc import Sequence
from typing import assert_never

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher import launcher_protocol
from cutheal.harness.machine.launcher.child_table import ChildTable
from cutheal.harness.machine.launcher.launcher_protocol import LauncherStart
from cutheal.harness.machine.launcher.signal_wakeup import wake_on
from cutheal.harness.machine.processes import run_directories
from cutheal.harness.machine.processes.launch_spec import Launch
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

KILL_TIMEOUT_REAL_S = 3.0
OWNER_EXIT_TIMEOUT_REAL_S = 0.2
_CHUNK_BYTES = 64 * 1024

_ORPHANS_POLL_REAL_MS = 10
"""On macOS, an orphan is not the launcher's child, so no SIGCHLD tells that it has exited."""


class _ParentGone(Exception):
    """The pytest process exited without sending `Close`."""


def main(argv: Sequence[str]) -> int:
    """Serve one pytest process until it sends `Close` or dies."""
    channel, parent_pid = _Channel(int(argv[0])), int(argv[1])
    wakeup_fd = wake_on(signal.SIGCHLD, signal.SIGCONT)
    # SIGCONT rather than SIGKILL, because the launcher must wake up and clean up after its parent's death.
    linux.arm_parent_death(signal.SIGCONT)
    if os.getppid() != parent_pid:
        return 1
    try:
        start = channel.receive_start()
    except _ParentGone:
        return 1
    _initialize(start)
    children = ChildTable(start)
    is_abandoned = False
    try:
        _Server(channel, children, wakeup_fd, parent_pid).serve(start.number)
    except _ParentGone, BrokenPipeError, ConnectionResetError:
        is_abandoned = True
    finally:
        children.end(KILL_TIMEOUT_REAL_S)
    if is_abandoned:
        _remove_directories(start)
    return 0


def _remove_directories(start: LauncherStart) -> None:
    """Remove the dead worker's directory, and the run's if its owner is dead too. Errors are ignored."""
    shutil.rmtree(start.directory, ignore_errors=True)
    if start.shared is not None:
        pid = start.shared.owner_pid
        # If the controller was killed, it may still be exiting, because workers die at the same moment.
        with contextlib.suppress(WaitTimeout):
            wait_for(f"the end of {pid}", lambda: not linux.is_running(pid), bool, OWNER_EXIT_TIMEOUT_REAL_S)
            shutil.rmtree(start.shared.path, ignore_errors=True)


class _Channel:
    """The socket to pytest. It is a raw descriptor, so that no finalizer closes it in a forked child."""

    def __init__(self, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)
        self.descriptor = descriptor
        self._decoder = launcher_protocol.Decoder()

    def receive(self) -> list[launcher_protocol.LauncherRequest]:
        """Return the requests that have arrived. Raises `_ParentGone` at end of file."""
        received = os.read(self.descriptor, _CHUNK_BYTES)
        if not received:
            raise _ParentGone
        return list(self._decoder.feed(received))  # type: ignore[arg-type]

    def receive_start(self) -> LauncherStart:
        """Return the first message. Raises _ParentGone."""
        while not (messages := self.receive()):
            pass
        (start,) = messages
        if not isinstance(start, LauncherStart):
            raise TypeError(f"expected LauncherStart, got {start}")
        return start

    def send(self, response: launcher_protocol.LauncherResponse) -> None:
        frame = launcher_protocol.encode(response)
        while frame:
            frame = frame[os.write(self.descriptor, frame) :]


class _Server:
    """The launcher's event loop, which handles requests and reports the exits of children."""

    def __init__(self, channel: _Channel, children: ChildTable, wakeup_fd: int, parent_pid: int) -> None:
        self._channel = channel
        self._children = children
        self._wakeup_fd = wakeup_fd
        self._parent_pid = parent_pid
        self._pending_spawns: set[int] = set()
        self._closed = False

    def serve(self, start_number: int) -> None:
        """Send `LauncherReady` and serve until `Close`. Raises `_ParentGone` or ConnectionError if pytest
        dies.
        """
        poll = select.poll()
        for descriptor in (self._channel.descriptor, self._children.started_fd, self._wakeup_fd):
            poll.register(descriptor, select.POLLIN)
        self._channel.send(launcher_protocol.LauncherReady(number=start_number))
        while not self._closed:
            for descriptor, _ in poll.poll(_ORPHANS_POLL_REAL_MS if self._children.awaits_orphans else None):
                self._handle(descriptor)
            if self._children.awaits_orphans:
                self._report_deaths()

    def _handle(self, descriptor: int) -> None:
        if descriptor == self._children.started_fd:
            self._report_started()
        elif descriptor == self._wakeup_fd:
            os.read(self._wakeup_fd, _CHUNK_BYTES)
            if os.getppid() != self._parent_pid:
                raise _ParentGone
            self._report_deaths()
        else:
            for request in self._channel.receive():
                self._handle_request(request)

    def _handle_request(self, request: launcher_protocol.LauncherRequest) -> None:
        match request:
            case launcher_protocol.Spawn(number=number, launch=launch):
                self._spawn(number, launch)
            case launcher_protocol.Signal(number=number, process=process, signal=signal_number):
                delivered = self._children.signal(process, signal_number)
                self._channel.send(launcher_protocol.Signaled(number=number, delivered=delivered))
            case launcher_protocol.Close(number=number):
                survivors = self._children.end(KILL_TIMEOUT_REAL_S)
                self._channel.send(launcher_protocol.Closed(number=number, survivors=survivors))
                self._closed = True
            case LauncherStart():
                raise ValueError("received a second LauncherStart")
            case _:
                assert_never(request)

    def _spawn(self, number: int, launch: Launch) -> None:
        try:
            _preload(launch)
            self._children.spawn(number, launch)
            self._pending_spawns.add(number)
        except (ImportError, OSError) as error:
            why = f"cannot start {launch.name}: {error}"
            self._channel.send(launcher_protocol.StartRefused(number=number, why=why))

    def _report_started(self) -> None:
        for number, pid, root_pid in self._children.read_started():
            self._report_spawned(number, pid, root_pid)

    def _report_deaths(self) -> None:
        self._report_started()  # A child may have started and exited since the last poll.
        for number, exit_info in self._children.reap():
            self._report_spawned(number, exit_info.pid, exit_info.pid)
            self._channel.send(launcher_protocol.Died(number=number, exit=exit_info))

    def _report_spawned(self, number: int, pid: int, root_pid: int) -> None:
        """Respond to a `Spawn` exactly once: when the child has started, or has died before that."""
        if number in self._pending_spawns:
            self._pending_spawns.remove(number)
            self._channel.send(launcher_protocol.Spawned(number=number, pid=pid, root_pid=root_pid))


def _initialize(start: LauncherStart) -> None:
    """Create the worker's directory, open the launcher's log, and adopt the `sys.path` of pytest."""
    if start.shared is not None:
        run_directories.claim(start.shared.path, start.shared.owner_pid)
    start.directory.mkdir(parents=True, exist_ok=True)
    log_fd = os.open(
        start.directory / launcher_protocol.LAUNCHER_LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644
    )
    os.dup2(log_fd, 1)
    os.dup2(log_fd, 2)
    os.close(log_fd)
    faulthandler.register(signal.SIGUSR1)
    sys.path[:] = dict.fromkeys([*start.sys_path, *sys.path])
    linux.set_process_name("cutheal")
    linux.become_subreaper()


def _preload(launch: Launch) -> None:
    """Import the modules that forks can share. A user's entry point is imported by each child instead.

    Raises:
        ImportError: A module cannot be imported. The message names it.
    """
    entry = (launch.entry or "").partition(":")[0]
    shared = (*launch.preload, entry) if entry.startswith("cutheal.") else launch.preload
    missing = [module for module in shared if module not in sys.modules]
    if not missing:
        return
    gc.disable()  # Collections during the imports would free nothing and take a tenth of the time.
    try:
        for module in missing:
            try:
                importlib.import_module(module)
            except ImportError as error:
                raise ImportError(f"cannot preload {module}: {error}") from error
        gc.collect()
        gc.freeze()
    finally:
        gc.enable()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
