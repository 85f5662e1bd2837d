"""Stops all threads of a node without waiting for them, as a power loss does. Linux only."""

import ctypes
import os
import platform
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

_TGKILL = {"x86_64": 234, "aarch64": 131}
"""The system call's number. Not every C library has a function for it."""

_LIBC = ctypes.CDLL(None)

ROUNDS_MAX = 100
"""Ends the search for new threads if the node has processes that this user may not signal."""


def freeze(living: Callable[[], Sequence[int]]) -> None:
    """Make sure that no thread of these processes returns from the kernel to its own code again.

    A thread that is blocked on the simulated disk stops only when its call ends, so waiting for it would
    deadlock. A SIGSTOP to the process is not enough either: the kernel may hand it to that blocked thread,
    and the others would run on. So each thread gets its own.

    Args:
        living: returns the pids, parents first, so that no parent sees its child stop.
    """
    signaled: set[int] = set()
    for _ in range(ROUNDS_MAX):
        fresh = [(pid, thread) for pid in living() for thread in _threads(pid) if thread not in signaled]
        if not fresh:
            return
        for pid, thread in fresh:
            _stop(pid, thread)
            signaled.add(thread)


def _threads(pid: int) -> list[int]:
    try:
        return [int(task.name) for task in Path(f"/proc/{pid}/task").iterdir()]
    except OSError:  # The process has exited.
        return []


def _stop(pid: int, thread: int) -> None:
    """Send SIGSTOP. Errors are ignored, because the thread may have ended."""
    if number := _TGKILL.get(platform.machine()):
        _LIBC.syscall(*map(ctypes.c_long, (number, pid, thread, signal.SIGSTOP)))
    else:
        with suppress(OSError):
            os.kill(thread, signal.SIGSTOP)
