"""Finds the system call in which a process waits for a socket, from /proc/TID/syscall."""

import ctypes
import re
import select
import struct
from contextlib import suppress
from pathlib import Path

from cutheal.harness.machine.kernel.seccomp import SYSCALL_NAMES
from cutheal.harness.sweep.interception.records import BlockedWait
from cutheal.harness.sweep.interception.socket_options import SocketOptions
from cutheal.harness.sweep.interception.threads import inode_of, read_memory

_POLLFD = struct.Struct("ih2x")
_TIME = struct.Struct("qq")
_EPOLL_ENTRY = re.compile(r"^tfd:.* events:\s*([0-9a-f]+) .* ino:([0-9a-f]+)", re.MULTILINE)

_KINDS = {
    **dict.fromkeys(("read", "readv", "recvfrom", "recvmsg"), "recv"),
    **dict.fromkeys(("poll", "ppoll"), "poll"),
    **dict.fromkeys(("select", "pselect6"), "select"),
    **dict.fromkeys(("epoll_wait", "epoll_pwait", "epoll_pwait2"), "epoll"),
}
_TIMEOUT_ARGUMENTS = {"poll": 2, "epoll": 3, "select": 4}
_FRACTIONS_PER_SECOND = {"select": 1e6, "ppoll": 1e9, "pselect6": 1e9, "epoll_pwait2": 1e9}
"""These calls take a pointer to seconds and a fraction. The others take milliseconds."""


def blocked_wait(pid: int, inode: int, options: SocketOptions) -> BlockedWait | None:
    """Return how a thread of this process waits for data on a socket, or None if none does at this moment."""
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError, ValueError, struct.error):  # The thread is running, or has moved on.
                if wait := _wait_of_thread(thread, inode, options):
                    return wait
    return None


def _wait_of_thread(thread: Path, inode: int, options: SocketOptions) -> BlockedWait | None:
    state = (thread / "syscall").read_text()
    number, *registers = state.split()
    name = SYSCALL_NAMES.get(int(number), "")
    if name not in _KINDS:
        return None
    kind, thread_id = _KINDS[name], int(thread.name)
    arguments = [int(register, 16) for register in registers]
    if inode not in _awaited_inodes(kind, thread_id, arguments):
        return None
    if kind == "recv":
        timeout_s = options.receive_timeout_s
    else:
        timeout_s = _timeout_s(name, thread_id, arguments[_TIMEOUT_ARGUMENTS[kind]])
    is_unchanged = (thread / "syscall").read_text() == state
    return BlockedWait(kind, timeout_s) if is_unchanged else None


def _awaited_inodes(kind: str, thread_id: int, arguments: list[int]) -> list[int]:
    first_int = ctypes.c_int(arguments[0]).value
    if kind == "epoll":
        entries = _EPOLL_ENTRY.findall(Path(f"/proc/{thread_id}/fdinfo/{first_int}").read_text())
        return [int(inode, 16) for events, inode in entries if int(events, 16) & select.POLLIN]
    if kind == "poll":
        table = read_memory(thread_id, arguments[0], _POLLFD.size * ctypes.c_uint(arguments[1]).value)
        descriptors = [fd for fd, events in _POLLFD.iter_unpack(table) if fd >= 0 and events & select.POLLIN]
    elif kind == "select":
        read_set = int.from_bytes(read_memory(thread_id, arguments[1], (first_int + 7) // 8), "little")
        descriptors = [fd for fd in range(first_int) if read_set >> fd & 1]
    else:
        descriptors = [first_int]
    return [inode_of(thread_id, descriptor) for descriptor in descriptors]


def _timeout_s(syscall_name: str, thread_id: int, argument: int) -> float | None:
    if syscall_name not in _FRACTIONS_PER_SECOND:
        timeout_ms = ctypes.c_int(argument).value
        return None if timeout_ms < 0 else timeout_ms / 1000
    if not argument:
        return None
    seconds, fraction = _TIME.unpack(read_memory(thread_id, argument, _TIME.size))
    return float(seconds + fraction / _FRACTIONS_PER_SECOND[syscall_name])
