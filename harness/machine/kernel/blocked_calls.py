"""Finds the system call in which a thread is blocked, and the descriptors that it waits for. Linux only."""

import ctypes
import os
import re
import select
import struct
from pathlib import Path
from typing import NamedTuple

from cutheal.harness.machine.kernel.seccomp import SYSCALL_NAMES

PROTOCOL_ATTRIBUTE = "system.sockprotoname"
"""The extended attribute of a socket that names its protocol."""

_POLLFD = struct.Struct("ih2x")
_EPOLL_ENTRY = re.compile(r"^tfd:\s*(\d+) events:\s*([0-9a-f]+) ", re.MULTILINE)

_KINDS = {
    **dict.fromkeys(("read", "readv", "recvfrom", "recvmsg"), "recv"),
    **dict.fromkeys(("connect", "sendto"), "send"),
    **dict.fromkeys(("poll", "ppoll"), "poll"),
    **dict.fromkeys(("select", "pselect6"), "select"),
    **dict.fromkeys(("epoll_wait", "epoll_pwait", "epoll_pwait2"), "epoll"),
}

THREAD_MOVED_ON = (OSError, ValueError, struct.error)
"""What the functions of this module raise if the thread is running, or has left its call meanwhile."""


class BlockedCall(NamedTuple):
    """A system call that waits for descriptors. `kind` is "recv", "send", "poll", "select" or "epoll"."""

    thread_id: int
    name: str
    kind: str
    arguments: list[int]

    def descriptors(self, event: int) -> list[int]:
        """Return the descriptors on which it waits for `select.POLLIN`, or for `select.POLLOUT`."""
        first = ctypes.c_int(self.arguments[0]).value
        is_read = event == select.POLLIN
        if self.kind == "epoll":
            entries = _EPOLL_ENTRY.findall(Path(f"/proc/{self.thread_id}/fdinfo/{first}").read_text())
            return [int(fd) for fd, events in entries if int(events, 16) & event]
        if self.kind == "poll":
            size_bytes = _POLLFD.size * ctypes.c_uint(self.arguments[1]).value
            table = read_memory(self.thread_id, self.arguments[0], size_bytes)
            return [fd for fd, events in _POLLFD.iter_unpack(table) if fd >= 0 and events & event]
        if self.kind == "select":
            address = self.arguments[1 if is_read else 2]
            bitmap = read_memory(self.thread_id, address, (first + 7) // 8) if address else b""
            return [fd for fd in range(first) if int.from_bytes(bitmap, "little") >> fd & 1]
        return [first] if is_read == (self.kind == "recv") else []


def blocked_call(thread_id: int) -> BlockedCall | None:
    """Return the call in which a thread is blocked, or None if that waits for no descriptor."""
    number, *registers = Path(f"/proc/{thread_id}/syscall").read_text().split()
    name = SYSCALL_NAMES.get(int(number), "")
    arguments = [int(register, 16) for register in registers]
    return BlockedCall(thread_id, name, _KINDS[name], arguments) if name in _KINDS else None


def read_protocol(thread_id: int, descriptor: int) -> bytes:
    """Return the kernel's name for the protocol of a thread's socket, which begins with "TCP" for TCP."""
    path = f"/proc/{thread_id}/fd/{descriptor}"
    name: bytes = os.getxattr(path, PROTOCOL_ATTRIBUTE)  # type: ignore[attr-defined, unused-ignore]
    return name


def read_memory(thread_id: int, address: int, size_bytes: int) -> bytes:
    """Read from a thread's memory."""
    descriptor = os.open(f"/proc/{thread_id}/mem", os.O_RDONLY)
    try:
        return os.pread(descriptor, size_bytes, address)
    finally:
        os.close(descriptor)
