"""Gets the Python stack of a thread that is suspended in a C library's send() or connect().

No other thread can read that stack, because the sender may hold the GIL. The sender is therefore sent a
signal that `faulthandler` handles without the GIL, and its call is restarted. When the same thread
arrives there again, the dump is complete.
"""

import os
import re
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.kernel.seccomp import Notification, syscall
from cutheal.harness.sweep.interception.journal_format import STACK_DUMP_SIGNAL
from cutheal.harness.sweep.interception.journal_reader import create_memory_file

DUMP_TIMEOUT_S = 2.0
"""A thread that has not returned by then has been killed or stopped, and must not hold up the others."""

_ERESTARTNOINTR = 513
"""The kernel restarts a call that fails with this, provided that a signal is pending."""
_DUMP_BYTES_MAX = 128 * 1024
_FRAME = re.compile(r'^  File "(.*)", line (\d+|\?+) in (.*)$', re.MULTILINE)
_ESCAPE = re.compile(r"\\(?:x([0-9a-f]{2})|u([0-9a-f]{4})|U([0-9a-f]{8}))")

Frames = list[tuple[str, int, str]]


class _Sender(NamedTuple):
    call: Notification
    pid: int
    on_stack: Callable[[Frames], None]


class StackDumps:
    """Requests one dump at a time, because all processes write to one file.

    Attributes:
        path: Where the filtered processes can open that file.
    """

    def __init__(self, loop: EventLoop) -> None:
        self._loop = loop
        self._descriptor = create_memory_file("cutheal-stack-dump")
        self._current: _Sender | None = None
        self._waiting: deque[_Sender] = deque()
        self.path = f"/proc/{os.getpid()}/fd/{self._descriptor}"

    def request(self, call: Notification, pid: int, on_stack: Callable[[Frames], None]) -> None:
        """Restart a call, so that `complete` passes its stack on. The thread must handle the signal."""
        self._waiting.append(_Sender(call, pid, on_stack))
        self._start_next()

    def complete(self, call: Notification) -> bool:
        """Return whether this call, which is left unanswered, is the one whose stack is being dumped."""
        if self._current is None or self._current.call.thread_id != call.thread_id:
            return False
        sender, self._current = self._current, None
        sender.on_stack(_parse(os.pread(self._descriptor, _DUMP_BYTES_MAX, 0).decode("latin-1")))
        self._start_next()
        return True

    def close(self) -> None:
        """Close the file."""
        os.close(self._descriptor)

    def _start_next(self) -> None:
        while self._current is None and self._waiting:
            sender = self._waiting.popleft()
            os.ftruncate(self._descriptor, 0)
            if not sender.call.is_waiting():
                continue
            try:
                syscall("tgkill", sender.pid, sender.call.thread_id, STACK_DUMP_SIGNAL)
            except OSError:
                sender.on_stack([])
                sender.call.proceed()
            else:
                self._restart(sender)

    def _restart(self, sender: _Sender) -> None:
        def give_up() -> None:
            if self._current is sender:
                self._current = None
                self._start_next()

        self._current = sender
        sender.call.finish(_ERESTARTNOINTR)
        self._loop.call_at(self._loop.now() + DUMP_TIMEOUT_S, give_up)


def _parse(dump: str) -> Frames:
    frames = []
    for path, line, function in _FRAME.findall(dump):
        if function == "_multicall":  # The remaining frames are pytest's.
            break
        if not path.endswith("/sweep/interception/hooks.py"):
            frames.append((_unescape(path), int(line) if line.isdigit() else 0, _unescape(function)))
    return frames


def _unescape(text: str) -> str:
    return (
        _ESCAPE.sub(lambda match: chr(int(match[match.lastindex or 0], 16)), text) if "\\" in text else text
    )
