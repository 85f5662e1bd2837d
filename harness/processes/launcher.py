"""The launcher: `python -m cutheal.harness.processes.launcher CHANNEL_FD PARENT_PID`, started by pytest.

It imports what nodes need once and forks each of them, in milliseconds. Invariants: it owns every process of
its pytest worker; when that worker is gone without having said Close, it kills and reaps them all and removes
the worker's folder.
"""

import contextlib
import faulthandler
import gc
import importlib
import os
import pickle
import select
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import assert_never

from msgspec import Struct

from cutheal.harness.processes import keeper, kernel, protocol, run_folders
from cutheal.harness.processes.child import ARMED, become
from cutheal.harness.processes.logs import last_lines
from cutheal.harness.processes.measured import is_measured
from cutheal.harness.processes.protocol import Birth, Exit, Launch, LauncherStart
from cutheal.harness.processes.waiting import WaitTimeout, wait_for, wake_on

# Invariants: a child is signalled only between its start and its reaping, so no signal ever hits a
# stranger; it has ended when nothing is left of what it had started; and only a launcher with a single
# thread forks, for what other threads have locked would stay locked in the fork.

LAST_LINES = 20

_CHILD = (sys.executable, "-P", "-m", "cutheal.harness.processes.child")


class _Member(Struct):
    """A living child: which request asked for it, and where in its log its own part begins.

    `pid` is that by which it is known: for the keeper of a command that of the command.
    """

    number: int
    launch: Launch
    log_begin: int
    orders_fd: int | None
    pid: int


class Family:
    """All children of this launcher, by pid."""

    def __init__(self, start: LauncherStart) -> None:
        self._start = start
        self._members: dict[int, _Member] = {}
        self._ended: list[tuple[int, Exit]] = []
        self.armed_fd, self._armed_write = os.pipe()
        """Becomes readable when a child has bound its life to this process."""
        os.set_blocking(self.armed_fd, False)
        self._spawned = os.open(start.spawned_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        self._record("launcher", os.getpid())

    def spawn(self, number: int, launch: Launch) -> int:
        """Start a child, or a command with its keeper, and return its pid; `armed` tells of it soon.

        Raises OSError: no log file, no memory, no process slot.
        """
        log_fd = os.open(launch.log_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        orders_read, orders_write = os.pipe() if launch.is_kept else (None, None)
        birth = Birth(number, launch, self._start, os.getpid(), self._armed_write, orders_read)
        try:
            begin = os.fstat(log_fd).st_size
            may_fork = not self._start.portable and not is_measured() and kernel.thread_count() == 1
            pid = os.fork() if may_fork else _execute(birth, log_fd)
            if pid == 0:
                become(birth, log_fd)
        finally:
            os.close(log_fd)
            if orders_read is not None:
                os.close(orders_read)
        self._members[pid] = _Member(number, launch, begin, orders_write, pid)
        self._record(launch.name if orders_write is None else "keeper", pid)
        return pid

    def armed(self) -> Iterator[tuple[int, int, int]]:
        """Yield (number, pid, root pid) of each child bound since the last call.

        A command is told by its own pid; the root is above all that it starts.
        """
        try:
            told = os.read(self.armed_fd, ARMED.size * 256)
        except BlockingIOError:
            return
        for number, pid, root_pid in ARMED.iter_unpack(told):
            child = self._root_of(number)
            if child is not None and child != pid:
                self._members[child].pid = pid
                self._record(self._members[child].launch.name, pid)
            yield number, pid, root_pid

    def signal(self, number: int, signal_number: int) -> bool:
        """Send a signal to the child of that request, or to all that it is; return whether it was there."""
        root_pid = self._root_of(number)
        if root_pid is None:
            return False
        orders_fd = self._members[root_pid].orders_fd
        if orders_fd is not None:
            with contextlib.suppress(BrokenPipeError):  # the keeper has just ended
                os.write(orders_fd, bytes([signal_number]))
        elif signal_number in keeper.REACH_ALL and signal_number != signal.SIGKILL:
            keeper.signal_all(signal_number, lambda: [root_pid, *keeper.below(root_pid)])
        else:  # what a killed one leaves comes to us, see `reap`
            os.kill(root_pid, signal_number)
        return True

    def reap(self) -> list[tuple[int, Exit]]:
        """Return (number, exit) of the children that have ended, once nothing is left that they had started.

        Orphans come to us only when all that kept them are dead. So they are killed, and their end wakes us.
        """
        self._reap()
        orphans = [pid for pid in kernel.children(os.getpid()) if pid not in self._members]
        if orphans:
            keeper.send(signal.SIGKILL, orphans)
            return []
        ended, self._ended = self._ended, []
        return ended

    def _root_of(self, number: int) -> int | None:
        return next((pid for pid, member in self._members.items() if member.number == number), None)

    def _reap(self) -> None:
        with contextlib.suppress(ChildProcessError):
            for pid, wait_status in keeper.ended():
                if (member := self._members.pop(pid, None)) is not None:
                    if member.orders_fd is not None:
                        os.close(member.orders_fd)
                    self._ended.append((member.number, _exit_of(member, wait_status)))

    def end(self, within_real_s: float) -> tuple[str, ...]:
        """Kill and reap every child and what it left behind; return who would not die, "name (pid N)"."""
        try:
            wait_for("all children to be reaped", self._kill_and_reap, lambda left: not left, within_real_s)
        except WaitTimeout:
            names = {member.pid: member.launch.name for member in self._members.values()}
            return tuple(f"{names.get(pid, 'an orphan')} (pid {pid})" for pid in self._living())
        return ()

    def _kill_and_reap(self) -> list[int]:
        """Kill all but the keepers, who end when nothing is left to be kept; a stopped one has to wake up."""
        keeper.send(signal.SIGKILL, self._living())
        keeper.send(signal.SIGCONT, self._keepers())
        self._reap()
        return [*self._members, *kernel.children(os.getpid())]

    def _living(self) -> list[int]:
        keepers = self._keepers()
        return [pid for pid in keeper.below(os.getpid()) if pid not in keepers]

    def _keepers(self) -> set[int]:
        return {pid for pid, member in self._members.items() if member.orders_fd is not None}

    def _record(self, name: str, pid: int) -> None:
        os.write(self._spawned, f"{name} {pid}\n".encode())


def _execute(birth: Birth, log_fd: int) -> int:
    """Start a new interpreter: under a debugger, which has threads here, for coverage, and without Linux.

    Not by `subprocess`, which would reap it behind our back.
    """
    with tempfile.TemporaryFile() as described:
        pickle.dump(birth, described)
        described.seek(0)
        copies = [(os.POSIX_SPAWN_DUP2, fd, to) for to, fd in enumerate((described.fileno(), log_fd, log_fd))]
        given = [fd for fd in (birth.armed_fd, birth.orders_fd) if fd is not None]
        for descriptor in given:
            os.set_inheritable(descriptor, True)
        try:
            return os.posix_spawn(_CHILD[0], _CHILD, os.environ, file_actions=copies)
        finally:
            for descriptor in given:
                os.set_inheritable(descriptor, False)


def _exit_of(member: _Member, wait_status: int) -> Exit:
    code = os.waitstatus_to_exitcode(wait_status)
    return Exit(
        name=member.launch.name,
        pid=member.pid,
        status=code if code >= 0 else None,
        signal=-code if code < 0 else None,
        last_lines=last_lines(Path(member.launch.log_path), LAST_LINES, member.log_begin),
    )


END_WITHIN_REAL_S = 3.0
OWNER_DIES_REAL_S = 0.2
_CHUNK_BYTES = 64 * 1024


class _ParentGone(Exception):
    """The pytest process ended without having said Close."""


def main(argv: Sequence[str]) -> int:
    """Serve one pytest process until it says Close or dies."""
    channel, parent_pid = _Channel(int(argv[0])), int(argv[1])
    signals_fd = wake_on(signal.SIGCHLD, signal.SIGCONT)
    # SIGCONT, not SIGKILL: a stopped launcher must wake up to remove the folder after its parent's death.
    kernel.arm_parent_death(signal.SIGCONT)
    if os.getppid() != parent_pid:
        return 1
    try:
        start = channel.receive_start()
    except _ParentGone:
        return 1
    _enter(start)
    family = Family(start)
    is_abandoned = False
    try:
        _Server(channel, family, signals_fd, parent_pid).serve(start.number)
    except (_ParentGone, BrokenPipeError, ConnectionResetError):
        is_abandoned = True
    finally:
        family.end(END_WITHIN_REAL_S)
    if is_abandoned:
        _remove_folders(start)
    return 0


def _remove_folders(start: LauncherStart) -> None:
    """Remove what the dead cannot. Errors are ignored: nobody is left to be told."""
    shutil.rmtree(start.folder, ignore_errors=True)
    if start.shared is not None:
        pid = start.shared.owner_pid
        # Gone, or going within moments: workers die of their controller's death, not after it.
        with contextlib.suppress(WaitTimeout):
            wait_for(f"the end of {pid}", lambda: not kernel.is_running(pid), bool, OWNER_DIES_REAL_S)
            shutil.rmtree(start.shared.path, ignore_errors=True)


class _Channel:
    """The socketpair to the pytest process. A plain descriptor: no object closes it behind a child's back."""

    def __init__(self, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)
        self.descriptor = descriptor
        self._decoder = protocol.Decoder()

    def receive(self) -> list[protocol.LauncherRequest]:
        """Return the requests that have come in. Raises _ParentGone at the end of file."""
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
            raise TypeError(f"expected Start, got {start}")
        return start

    def send(self, answer: protocol.LauncherAnswer) -> None:
        frame = protocol.encode(answer)
        while frame:
            frame = frame[os.write(self.descriptor, frame) :]


class _Server:
    """Answers requests and tells of deaths, one event at a time."""

    def __init__(self, channel: _Channel, family: Family, signals_fd: int, parent_pid: int) -> None:
        self._channel = channel
        self._family = family
        self._signals_fd = signals_fd
        self._parent_pid = parent_pid
        self._unanswered: set[int] = set()
        self._closed = False

    def serve(self, start_number: int) -> None:
        """Say Ready and serve until Close. Raises _ParentGone, BrokenPipeError, ConnectionResetError."""
        poll = select.poll()
        for descriptor in (self._channel.descriptor, self._family.armed_fd, self._signals_fd):
            poll.register(descriptor, select.POLLIN)
        self._channel.send(protocol.LauncherReady(number=start_number))
        while not self._closed:
            for descriptor, _ in poll.poll():
                self._handle(descriptor)

    def _handle(self, descriptor: int) -> None:
        if descriptor == self._family.armed_fd:
            self._tell_armed()
        elif descriptor == self._signals_fd:
            os.read(self._signals_fd, _CHUNK_BYTES)
            if os.getppid() != self._parent_pid:
                raise _ParentGone
            self._tell_deaths()
        else:
            for request in self._channel.receive():
                self._answer(request)

    def _answer(self, request: protocol.LauncherRequest) -> None:
        match request:
            case protocol.Spawn(number=number, launch=launch):
                self._spawn(number, launch)
            case protocol.Signal(number=number, process=process, signal=signal_number):
                delivered = self._family.signal(process, signal_number)
                self._channel.send(protocol.Signalled(number=number, delivered=delivered))
            case protocol.Close(number=number):
                survivors = self._family.end(END_WITHIN_REAL_S)
                self._channel.send(protocol.Closed(number=number, survivors=survivors))
                self._closed = True
            case LauncherStart():
                raise ValueError("a second Start")
            case _:
                assert_never(request)

    def _spawn(self, number: int, launch: Launch) -> None:
        try:
            _preload(launch)
            self._family.spawn(number, launch)
            self._unanswered.add(number)
        except (ImportError, OSError) as error:
            why = f"cannot start {launch.name}: {error}"
            self._channel.send(protocol.StartRefused(number=number, why=why))

    def _tell_armed(self) -> None:
        for number, pid, root_pid in self._family.armed():
            self._tell_spawned(number, pid, root_pid)

    def _tell_deaths(self) -> None:
        self._tell_armed()  # word of it may have come just before
        for number, how in self._family.reap():
            self._tell_spawned(number, how.pid, how.pid)
            self._channel.send(protocol.Died(number=number, exit=how))

    def _tell_spawned(self, number: int, pid: int, root_pid: int) -> None:
        """Answer once, when the child is armed, or dead before it was."""
        if number in self._unanswered:
            self._unanswered.remove(number)
            self._channel.send(protocol.Spawned(number=number, pid=pid, root_pid=root_pid))


def _enter(start: LauncherStart) -> None:
    """Take on the folder, the log, and the module path of the pytest process."""
    if start.shared is not None:
        run_folders.claim(start.shared.path, start.shared.owner_pid)
    start.folder.mkdir(parents=True, exist_ok=True)
    log_fd = os.open(start.folder / protocol.LAUNCHER_LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    os.dup2(log_fd, 1)
    os.dup2(log_fd, 2)
    os.close(log_fd)
    faulthandler.register(signal.SIGUSR1)
    sys.path[:] = dict.fromkeys([*start.sys_path, *sys.path])
    kernel.set_process_name("cutheal")
    if not start.portable:
        kernel.become_subreaper()


def _preload(launch: Launch) -> None:
    """Import what all such processes need, once and for all; a user's own entry is imported by each.

    Raises ImportError, which names the module.
    """
    entry = (launch.entry or "").partition(":")[0]
    shared = (*launch.preload, entry) if entry.startswith("cutheal.") else launch.preload
    missing = [module for module in shared if module not in sys.modules]
    if not missing:
        return
    gc.disable()  # it would look through all that stays, again and again: a tenth of the time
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
