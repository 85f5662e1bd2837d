"""Finds the system call in which a process waits for a socket, from /proc/TID/syscall."""

import ctypes
import select
import struct
from contextlib import suppress
from pathlib import Path

from cutheal.harness.machine.kernel.blocked_calls import THREAD_MOVED_ON, blocked_call, read_memory
from cutheal.harness.sweep.interception.records import BlockedWait
from cutheal.harness.sweep.interception.socket_options import SocketOptions
from cutheal.harness.sweep.interception.threads import inode_of

_TIME = struct.Struct("qq")
_TIMEOUT_ARGUMENTS = {"poll": 2, "epoll": 3, "select": 4}
_FRACTIONS_PER_SECOND = {"select": 1e6, "ppoll": 1e9, "pselect6": 1e9, "epoll_pwait2": 1e9}
"""These calls take a pointer to seconds and a fraction. The others take milliseconds."""


def blocked_wait(pid: int, inode: int, options: SocketOptions) -> BlockedWait | None:
    """Return how a thread of this process waits for data on a socket, or None if none does at this moment."""
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(*THREAD_MOVED_ON):
                if wait := _wait_of_thread(int(thread.name), inode, options):
                    return wait
    return None


def _wait_of_thread(thread_id: int, inode: int, options: SocketOptions) -> BlockedWait | None:
    call = blocked_call(thread_id)
    if call is None or not any(_has_inode(thread_id, fd, inode) for fd in call.descriptors(select.POLLIN)):
        return None
    if call.kind == "recv":
        timeout_s = options.receive_timeout_s
    else:
        timeout_s = _timeout_s(call.name, thread_id, call.arguments[_TIMEOUT_ARGUMENTS[call.kind]])
    return BlockedWait(call.kind, timeout_s) if blocked_call(thread_id) == call else None


def _has_inode(thread_id: int, descriptor: int, inode: int) -> bool:
    try:
        return inode_of(thread_id, descriptor) == inode
    except FileNotFoundError:  # epoll still lists a closed descriptor while a copy of it is open.
        return False


def _timeout_s(syscall_name: str, thread_id: int, argument: int) -> float | None:
    if syscall_name not in _FRACTIONS_PER_SECOND:
        timeout_ms = ctypes.c_int(argument).value
        return None if timeout_ms < 0 else timeout_ms / 1000
    if not argument:
        return None
    seconds, fraction = _TIME.unpack(read_memory(thread_id, argument, _TIME.size))
    return float(seconds + fraction / _FRACTIONS_PER_SECOND[syscall_name])
