"""Seccomp user notification: a filter suspends chosen system calls until another process has answered them.

See seccomp_unotify(2). Calls that the filter does not name are not slowed down, because the kernel caches its
verdict for them. Linux only.
"""

import ctypes
import errno
import fcntl
import os
import platform
import struct
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from cutheal.harness.machine.kernel import linux

_AUDIT_ARCHITECTURES = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}
_NUMBERS_ON_X86_64_AND_AARCH64 = {
    "bind": (49, 200),
    "connect": (42, 203),
    "epoll_pwait": (281, 22),
    "epoll_pwait2": (441, 441),
    "epoll_wait": (232, None),
    "getpeername": (52, 205),
    "getsockopt": (55, 209),
    "listen": (50, 201),
    "memfd_create": (319, 279),
    "pidfd_getfd": (438, 438),
    "pidfd_open": (434, 434),
    "poll": (7, None),
    "ppoll": (271, 73),
    "pselect6": (270, 72),
    "read": (0, 63),
    "readv": (19, 65),
    "recvfrom": (45, 207),
    "recvmsg": (47, 212),
    "seccomp": (317, 277),
    "select": (23, None),
    "sendmmsg": (307, 269),
    "sendmsg": (46, 211),
    "sendto": (44, 206),
    "setsockopt": (54, 208),
    "socket": (41, 198),
    "sync": (162, 81),
    "syncfs": (306, 267),
    "tgkill": (234, 131),
}
SYSCALL_NUMBERS = {
    name: number
    for name, numbers in _NUMBERS_ON_X86_64_AND_AARCH64.items()
    if (number := dict(zip(_AUDIT_ARCHITECTURES, numbers, strict=True)).get(platform.machine())) is not None
}
"""The numbers of some system calls on this machine. It is empty on an unsupported architecture."""
SYSCALL_NAMES = {number: name for name, number in SYSCALL_NUMBERS.items()}

# linux/filter.h
_BPF_LOAD_WORD, _BPF_AND, _BPF_JUMP_IF_EQUAL, _BPF_RETURN = 0x20, 0x54, 0x15, 0x06
_SOCK_FILTER = struct.Struct("<H2BI")  # code, instructions to skip if true and if false, operand

# linux/seccomp.h
_DATA_NR, _DATA_ARCH, _DATA_ARGS = 0, 4, 16
_RET_ALLOW, _RET_USER_NOTIF = 0x7FFF0000, 0x7FC00000
_SET_MODE_FILTER = 1
_FLAG_SPEC_ALLOW, _FLAG_NEW_LISTENER, _FLAG_WAIT_KILLABLE_RECV = 1 << 2, 1 << 3, 1 << 5
_IOCTL_NOTIF_RECV, _IOCTL_NOTIF_SEND = 0xC0502100, 0xC0182101
_IOCTL_NOTIF_ID_VALID, _IOCTL_NOTIF_ADDFD, _IOCTL_NOTIF_SET_FLAGS = 0x40082102, 0x40182103, 0x40082104
_USER_NOTIF_FLAG_CONTINUE = _USER_NOTIF_FD_SYNC_WAKE_UP = 1
_ADDFD_FLAG_SEND = 2
_NOTIF = struct.Struct("<QI4xi12x6Q")  # id, pid, nr, args
_NOTIF_RESP = struct.Struct("<QqiI")  # id, val, error, flags
_NOTIF_ADDFD = struct.Struct("<QIIII")  # id, flags, srcfd, newfd, newfd_flags

_PR_SET_NO_NEW_PRIVS = 38
_LIBC = ctypes.CDLL(None, use_errno=True)


class CallFilter(NamedTuple):
    """Suspends a system call if `arguments[argument_index] & mask == value`, which by default is always."""

    syscall: str
    argument_index: int = 0
    mask: int = 0
    value: int = 0
    is_negated: bool = False
    """Whether it suspends the call if the two differ instead."""


def syscall(name: str, *arguments: int | bytes) -> int:
    """Make a system call for which Python or libc may have no wrapper. Raise OSError if it fails."""
    if name not in SYSCALL_NUMBERS:
        raise OSError(errno.ENOSYS, f"the {platform.machine()} architecture is not supported")
    words = [ctypes.c_long(value) if isinstance(value, int) else value for value in arguments]
    result = int(_LIBC.syscall(ctypes.c_long(SYSCALL_NUMBERS[name]), *words))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def give_up_new_privileges() -> None:
    """Let this thread install a filter without root. Setuid programs, such as sudo, stop working below it."""
    linux.call("prctl", "setting no_new_privs", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def install_filter(rules: Sequence[CallFilter], *, defers_signals: bool = False) -> int:
    """Install a filter for this thread and its descendants, and return its listener descriptor.

    With `defers_signals`, a signal does not interrupt a call that the listener has received, if the kernel
    supports that (Linux 5.19).

    Raises:
        OSError: The kernel or the architecture does not support it, or the thread already has a listener.
    """
    if not SYSCALL_NUMBERS:
        raise OSError(errno.ENOSYS, f"the {platform.machine()} architecture is not supported")
    instructions = _compile(rules)
    program = ctypes.create_string_buffer(b"".join(_SOCK_FILTER.pack(*fields) for fields in instructions))
    sock_fprog = struct.pack("@HP", len(instructions), ctypes.addressof(program))
    flags = _FLAG_SPEC_ALLOW | _FLAG_NEW_LISTENER  # Without SPEC_ALLOW, mitigations may slow the process.
    if defers_signals:
        with suppress(OSError):
            return syscall("seccomp", _SET_MODE_FILTER, flags | _FLAG_WAIT_KILLABLE_RECV, sock_fprog)
    return syscall("seccomp", _SET_MODE_FILTER, flags, sock_fprog)


def _compile(rules: Sequence[CallFilter]) -> list[tuple[int, int, int, int]]:
    allow, notify = (_BPF_RETURN, 0, 0, _RET_ALLOW), (_BPF_RETURN, 0, 0, _RET_USER_NOTIF)
    instructions = [
        (_BPF_LOAD_WORD, 0, 0, _DATA_ARCH),
        (_BPF_JUMP_IF_EQUAL, 1, 0, _AUDIT_ARCHITECTURES[platform.machine()]),
        allow,
        (_BPF_LOAD_WORD, 0, 0, _DATA_NR),
    ]
    for rule in rules:
        verdict = [notify]
        if rule.mask:
            verdict = [
                (_BPF_LOAD_WORD, 0, 0, _DATA_ARGS + 8 * rule.argument_index),
                (_BPF_AND, 0, 0, rule.mask),
                (_BPF_JUMP_IF_EQUAL, int(rule.is_negated), int(not rule.is_negated), rule.value),
                notify,
                allow,
            ]
        instructions += [(_BPF_JUMP_IF_EQUAL, 0, len(verdict), SYSCALL_NUMBERS[rule.syscall]), *verdict]
    return [*instructions, allow]


def prefer_same_cpu(listener: int) -> None:
    """Ask the kernel to wake the listener on the caller's CPU, which is faster. This needs Linux 6.6."""
    with suppress(OSError):
        fcntl.ioctl(listener, _IOCTL_NOTIF_SET_FLAGS, _USER_NOTIF_FD_SYNC_WAKE_UP)


class Notification:
    """A suspended system call. Creating one receives it, and raises OSError if its thread has been killed.

    The methods that answer return False if the call is no longer waiting.
    """

    def __init__(self, listener: int) -> None:
        buffer = bytearray(_NOTIF.size)
        fcntl.ioctl(listener, _IOCTL_NOTIF_RECV, buffer)
        fields = _NOTIF.unpack(buffer)
        self._listener = listener
        self._id = fields[0]
        self.thread_id: int = fields[1]
        self.syscall = SYSCALL_NAMES[fields[2]]
        self.arguments: tuple[int, ...] = fields[3:]

    def int_argument(self, index: int) -> int:
        """Return an argument whose C type is `int`. The upper half of its register is undefined."""
        return self.arguments[index] & 0xFFFFFFFF

    def is_waiting(self) -> bool:
        """Return whether the thread still waits, so that its ID and its memory are still its own."""
        return self._ioctl(_IOCTL_NOTIF_ID_VALID, struct.pack("<Q", self._id))

    def proceed(self) -> bool:
        """Let the kernel execute the call."""
        return self._ioctl(_IOCTL_NOTIF_SEND, _NOTIF_RESP.pack(self._id, 0, 0, _USER_NOTIF_FLAG_CONTINUE))

    def finish(self, error: int = 0) -> bool:
        """Make the call return 0, or fail with an errno, without executing it."""
        return self._ioctl(_IOCTL_NOTIF_SEND, _NOTIF_RESP.pack(self._id, 0, -error, 0))

    def finish_with_descriptor(self, descriptor: int, *, is_close_on_exec: bool) -> int:
        """Make the call return a copy of one of our descriptors, and return its number. Needs Linux 5.14."""
        flags = os.O_CLOEXEC if is_close_on_exec else 0
        request = bytearray(_NOTIF_ADDFD.pack(self._id, _ADDFD_FLAG_SEND, descriptor, 0, flags))
        return int(fcntl.ioctl(self._listener, _IOCTL_NOTIF_ADDFD, request))

    def _ioctl(self, request: int, argument: bytes) -> bool:
        try:
            fcntl.ioctl(self._listener, request, argument)
        except OSError:
            return False
        return True
