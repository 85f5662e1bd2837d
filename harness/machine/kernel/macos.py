"""Answers with psutil what /proc and sock_diag answer on Linux: which processes exist, and what they hold.

Each query covers the processes of this user, which needs no privileges. psutil is imported on first use,
because it would add 39 ms to every launcher on Linux.
"""

import math
import os
import socket
from collections import defaultdict
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import lru_cache
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from cutheal.execution.clock import monotonic

if TYPE_CHECKING:
    from psutil import Process


ROOT_VARIABLE = "CUTHEAL_ROOT_PID"
_ROOT_FILE_PREFIX = "cutheal-root-"

_STATE_LETTERS = {"stopped": "T", "zombie": "Z", "dead": "X"}
"""Maps psutil's process states to the letters in /proc."""

_PID_REUSE_MIN_S = 3.0
"""The kernel counts up to 99,999 before it reuses a pid, which takes far longer than this."""

_ANY = "0.0.0.0"


class OpenSocket(NamedTuple):
    """A TCP or UDP socket of a process. One that is not connected has the remote address ("0.0.0.0", 0).

    Attributes:
        descriptor: Its number in that process.
        protocol: IPPROTO_TCP or IPPROTO_UDP.
        local: Its own address. An IPv4 address on an IPv6 socket appears as plain IPv4.
        remote: The address of its peer.
        status: The TCP state in psutil's words, such as "LISTEN".
    """

    descriptor: int
    protocol: int
    local: tuple[str, int]
    remote: tuple[str, int]
    status: str

    @property
    def inode(self) -> int:
        """A number that stands in for Linux's inode. It is comparable only within this process."""
        return abs(hash((self.protocol, self.local, self.remote)))


def query[T](pid: int, function: Callable[[Process], T], default: T) -> T:
    """Apply a function to a `psutil.Process`, or return `default` if it is gone or unreadable."""
    import psutil  # noqa: PLC0415

    try:
        return function(psutil.Process(pid))
    except psutil.Error, OSError, RuntimeError, SystemError:  # On macOS, it lets the latter three escape.
        return default


def state_of(process: Process) -> str:
    """Return the letter that /proc would show for the state of a process."""
    return _STATE_LETTERS.get(process.status(), "S")


def own_pids() -> list[int]:
    """Return the processes of this user, the newest first."""
    return [entry.process.pid for entry in _PROCESSES.scan()]


def mark_as_root(directory: Path) -> None:
    """Let `with_descendants` recognize the descendants of this process after their parents have exited.

    macOS has no subreaper, so an orphan becomes a child of launchd. It still has one of three marks: this
    process's session, a variable, or an open file. A daemon starts a session of its own, and may overwrite
    its environment to set its title, or close all its files, but it rarely does all three.
    """
    os.setsid()
    os.environ[ROOT_VARIABLE] = str(os.getpid())
    mark = os.open(directory / f"{_ROOT_FILE_PREFIX}{os.getpid()}", os.O_RDONLY | os.O_CREAT, 0o600)
    os.set_inheritable(mark, True)


def with_descendants(roots: Collection[int]) -> list[int]:
    """Return these processes and their descendants, parents first. A root may have exited already."""
    entries = {entry.process.pid: entry for entry in _PROCESSES.scan()}
    # A root that is gone was started by this process.
    oldest = min((entries.get(pid, entries[os.getpid()]).started_at for pid in roots), default=math.inf)
    younger = {pid: entry for pid, entry in entries.items() if entry.started_at >= oldest}
    children = defaultdict(list)
    for pid, entry in reversed(younger.items()):
        parent = younger.get(entry.parent)
        has_parent = parent is not None and parent.started_at <= entry.started_at  # Else its pid was reused.
        children[entry.parent if has_parent else _marked_root(pid)].append(pid)
    found = list(roots)
    for pid in found:  # This is a breadth-first search: the list grows during the loop.
        found += [child for child in children[pid] if child not in found]
    return found


def open_sockets(pid: int) -> list[OpenSocket]:
    """Return the TCP and UDP sockets of a process."""

    def connections(process: Any) -> list[Any]:
        list_them = getattr(process, "net_connections", None) or process.connections  # the name before 6.0
        return list(list_them("inet"))

    found: list[Any] = query(pid, connections, [])
    return [
        OpenSocket(
            connection.fd,
            socket.IPPROTO_TCP if connection.type == socket.SOCK_STREAM else socket.IPPROTO_UDP,
            _address(connection.laddr),
            _address(connection.raddr),
            connection.status,
        )
        for connection in found
    ]


def open_files(pid: int) -> list[tuple[int, str]]:
    """Return the descriptor and the path of each regular file that a process has open."""
    return query(pid, lambda process: [(file.fd, file.path) for file in process.open_files()], [])


def _address(address: tuple[str, int] | tuple[()]) -> tuple[str, int]:
    ip, port = address or (_ANY, 0)
    if "." in ip:  # An IPv6 socket shows an IPv4 address as ::ffff:127.0.0.1, or as ::127.0.0.1.
        return ip.rpartition(":")[2], port
    return _ANY if ip == "::" else ip, port


class _Entry(NamedTuple):
    """A process, with the parent that it had when it was first seen."""

    started_at: float
    parent: int
    process: Process
    is_own: bool


class _ProcessTable:
    """Lists this user's processes. Examining hundreds is slow, so it examines only the new ones."""

    def __init__(self) -> None:
        self._last_scan: tuple[float, dict[int, _Entry | None]] = (0.0, {})

    def scan(self) -> list[_Entry]:
        """Return the processes, the newest first."""
        import psutil  # noqa: PLC0415

        now = monotonic()
        scanned_at, known = self._last_scan
        if now - scanned_at > _PID_REUSE_MIN_S:
            known = {}
        entries = {pid: known.get(pid) or query(pid, _examine, None) for pid in psutil.pids()}
        self._last_scan = (now, entries)
        own = [entry for entry in entries.values() if entry and entry.is_own]
        return sorted(own, key=attrgetter("started_at"), reverse=True)


_PROCESSES = _ProcessTable()


def _examine(process: Process) -> _Entry:
    with process.oneshot():
        is_own = os.getuid() in (0, process.uids().real)
        return _Entry(process.create_time(), process.ppid(), process, is_own)


def _marked_root(pid: int) -> int | None:
    """Return the pid with which `mark_as_root` has marked an orphan, or else the leader of its session."""
    for read_mark in (_mark_in_files, _mark_in_environment):
        if (mark := query(pid, read_mark, "")).isdecimal():
            return int(mark)
    with suppress(OSError):
        return os.getsid(pid)
    return None


@lru_cache(maxsize=4096)
def _mark_in_files(process: Process) -> str:
    """Marks are slow to read. psutil compares processes by their start too, so no reused pid is confused."""
    names = [Path(file.path).name for file in process.open_files()]
    marks = (name.removeprefix(_ROOT_FILE_PREFIX) for name in names if name.startswith(_ROOT_FILE_PREFIX))
    return next(marks, "")


@lru_cache(maxsize=4096)
def _mark_in_environment(process: Process) -> str:
    return process.environ().get(ROOT_VARIABLE, "")
