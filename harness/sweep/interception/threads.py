"""Reads the state of another process's threads from /proc. Each function raises OSError if it is gone.

`os` is used instead of `pathlib`, which is several times slower, because a thread waits during these calls.
"""

import os
from typing import NamedTuple


class ThreadStatus(NamedTuple):
    """Part of /proc/TID/status. In a signal mask, bit 0 stands for signal 1."""

    pid: int
    parent_pid: int
    effective_uid: int
    blocked_signals: int
    caught_signals: int

    def handles(self, signal_number: int) -> bool:
        """Return whether this signal would run a handler in the thread now."""
        return bool((self.caught_signals & ~self.blocked_signals) >> (signal_number - 1) & 1)


def thread_status(thread_id: int) -> ThreadStatus:
    """Return the status of a thread."""
    descriptor = os.open(f"/proc/{thread_id}/status", os.O_RDONLY)
    try:
        text = os.read(descriptor, 65536)
    finally:
        os.close(descriptor)

    def field(name: bytes) -> list[bytes]:
        start = text.index(name) + len(name)
        return text[start : text.index(b"\n", start)].split()

    return ThreadStatus(
        pid=int(field(b"\nTgid:")[0]),
        parent_pid=int(field(b"\nPPid:")[0]),
        effective_uid=int(field(b"\nUid:")[1]),
        blocked_signals=int(field(b"\nSigBlk:")[0], 16),
        caught_signals=int(field(b"\nSigCgt:")[0], 16),
    )


def busy_ns(thread_id: int) -> int:
    """Return how long a thread has run or waited for a CPU, or 0 if the kernel keeps no such statistics."""
    try:
        with open(f"/proc/{thread_id}/schedstat", "rb") as statistics:  # noqa: PTH123
            running_ns, waiting_ns, _ = statistics.read().split()
    except FileNotFoundError:
        return 0
    return int(running_ns) + int(waiting_ns)


def runs_python(pid: int) -> bool:
    """Return whether the executable of a process is a Python interpreter."""
    return os.readlink(f"/proc/{pid}/exe").rpartition("/")[2].startswith(("python", "pypy"))  # noqa: PTH115


def inode_of(thread_id: int, descriptor: int) -> int:
    """Return the inode behind a thread's descriptor, which identifies a socket across processes."""
    return os.stat(f"/proc/{thread_id}/fd/{descriptor}").st_ino  # noqa: PTH116


def shares_our_network(thread_id: int) -> bool:
    """Return whether a thread is in this process's network namespace."""
    return os.readlink(f"/proc/{thread_id}/ns/net") == os.readlink("/proc/thread-self/ns/net")  # noqa: PTH115


def write_memory(thread_id: int, address: int, data: bytes) -> None:
    """Write to a thread's memory."""
    descriptor = os.open(f"/proc/{thread_id}/mem", os.O_WRONLY)
    try:
        os.pwrite(descriptor, data, address)
    finally:
        os.close(descriptor)
