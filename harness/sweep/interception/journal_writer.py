"""Captures Python stacks in the test process, and appends them to the journal."""

import fcntl
import marshal
import os
import resource
import sys
from array import array
from asyncio import _get_running_loop, all_tasks, current_task
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count
from threading import local
from types import CodeType, FrameType
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from pluggy._callers import _multicall

from cutheal.harness.sweep.interception import journal_format
from cutheal.harness.sweep.interception.journal_format import HEADER, NO_STACK

FRAMES_MAX = 200
_HIGH_DESCRIPTOR = 900
_PYTEST_HOOK_CALL = _multicall.__code__

Frames = tuple[tuple[str, int, str], ...]
"""The path, line and function of each frame."""


class CapturedStack(NamedTuple):
    """A stack that was captured earlier."""

    id: int
    frames: Frames
    call_ids: tuple[int, ...] = ()


_EMPTY_STACK = CapturedStack(NO_STACK, ())


class CallId(int):
    """Stored as a frame's trace function, which is its only writable slot, and so ends with the call.

    Attributes:
        on_event: Called with the frame and each event of its call, if the thread is being traced.
    """

    on_event: Callable[[FrameType, str, Any], None] | None = None

    def __call__(self, frame: FrameType, event: str, value: object) -> None:
        """Receive an event of tracing."""
        if self.on_event is not None:
            self.on_event(frame, event, value)


def open_inherited(path: str) -> int:
    """Open a file for appending, with a high descriptor number.

    A process that closes all descriptors, as a daemon does, soon reuses the low numbers for its own files.
    """
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND)
    soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        return fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, min(_HIGH_DESCRIPTOR, soft_limit * 3 // 4))
    finally:
        os.close(descriptor)


def _suspended_greenlet_frames() -> Iterator[FrameType]:
    """Yield the frame that is waiting for this greenlet, if it is one of SQLAlchemy's."""
    greenlet = sys.modules.get("greenlet")
    current = greenlet.getcurrent() if greenlet and hasattr(greenlet, "getcurrent") else None
    if current is not None and type(current).__name__ == "_AsyncIoGreenlet":
        yield current.parent.gr_frame


class JournalWriter:
    """The test process's end of the journal. It takes no locks, because finalizers may send at any moment.

    Args:
        path: The journal.
        hidden_file: The source file whose frames are left out of stacks.

    Attributes:
        task_origins: The stack that created each asyncio task.
        thread_origin: Its attribute `job` has the stack that submitted this thread's current job, and the
            `id` of that job's first frame.
        on_frames: Called with the frames of each stack, once they have call IDs.
        on_task: Called with each new asyncio task.
    """

    def __init__(self, path: str, hidden_file: str) -> None:
        self._descriptor = open_inherited(path)
        self._hidden_file = hidden_file
        # Tests replace these functions, for example with pyfakefs.
        self._write, self._fstat, self._getpid = os.write, os.fstat, os.getpid
        self._stacks: dict[tuple[int, ...], CapturedStack] = {}
        self._stacks_by_frames: dict[Frames, CapturedStack] = {}
        self._code_objects: dict[int, CodeType] = {}
        """Keeps the code objects alive whose `id` is part of a key. Hashing them would be much slower."""
        self.task_origins: WeakKeyDictionary[Any, CapturedStack] = WeakKeyDictionary()
        self.thread_origin = local()
        self.wants_stacks = True
        self.on_frames: Callable[[list[FrameType]], None] = lambda _frames: None
        self.on_task: Callable[[Any], None] = lambda _task: None
        self.announce_process()

    def announce_process(self) -> None:
        """Tell the proxy about this process, and start IDs that no other process uses."""
        self._pid = self._getpid()
        self._ids = count(self._pid << 32)
        self.append(journal_format.PROCESS)

    def append(
        self, kind: int, inode: int = 0, size: int = 0, stack_id: int = 0, payload: bytes = b""
    ) -> None:
        """Append an entry, unless the process has closed the journal."""
        try:  # noqa: SIM105 - `suppress` would double the cost of this function
            self._write(
                self._descriptor, HEADER.pack(kind, len(payload), self._pid, inode, size, stack_id) + payload
            )
        except OSError:
            pass

    def announce(self, kind: int, descriptor: int, size_bytes: int) -> int:
        """Append a SEND or ENTER with the stack of the caller's caller, and return the socket's inode."""
        try:
            inode = self._fstat(descriptor).st_ino
        except OSError:  # The socket is closed, and the send is about to raise the proper error.
            return 0
        self.append_stack(kind, inode, size_bytes)
        return inode

    def append_stack(self, kind: int, subject: int, size_bytes: int = 0) -> None:
        """Append an entry with the stack outside of the hooks."""
        frame = sys._getframe(1)  # noqa: SLF001
        stack = self.capture(frame if frame.f_code.co_filename == self._hidden_file else frame.f_back)
        call_ids = array("Q", stack.call_ids).tobytes() if stack.call_ids else b""
        self.append(kind, subject, size_bytes, stack.id, call_ids)

    def capture(self, frame: FrameType | None) -> CapturedStack:
        """Return the stack from this frame outward, followed by the origin of the current task or job."""
        if not self.wants_stacks:
            return _EMPTY_STACK
        origin, outermost = self._origin()
        frames, key = [], [origin.id]
        suspended = _suspended_greenlet_frames()
        while frame is not None and (code := frame.f_code) is not _PYTEST_HOOK_CALL:
            if code.co_filename != self._hidden_file:
                frames.append(frame)
                key += (id(code), frame.f_lasti)
            frame = None if id(frame) == outermost else frame.f_back or next(suspended, None)
        stack = self._stacks.get(tuple(key)) or self._define(tuple(key), frames, origin)
        call_ids = (*map(self._call_id, frames), *(origin.call_ids or [0] * len(origin.frames)))
        self.on_frames(frames)
        return stack._replace(call_ids=call_ids[:FRAMES_MAX])

    def _origin(self) -> tuple[CapturedStack, int]:
        """Return the stack that continues this one, and the `id` of the last frame before it."""
        loop = _get_running_loop()
        task = current_task(loop) if loop is not None else None
        if task is not None and task not in self.task_origins:
            # An eager task, such as aiohttp's for a body, takes its first step on the stack of its creator.
            running = (other for other in all_tasks(loop) if getattr(other.get_coro(), "cr_running", False))
            task = next((other for other in running if other in self.task_origins), None)
        if task is not None and (origin := self.task_origins.get(task)) is not None:
            return origin, id(getattr(task.get_coro(), "cr_frame", None))
        return getattr(self.thread_origin, "job", None) or (_EMPTY_STACK, 0)

    def _define(self, key: tuple[int, ...], frames: list[FrameType], origin: CapturedStack) -> CapturedStack:
        self._code_objects.update((id(frame.f_code), frame.f_code) for frame in frames)
        own = [(frame.f_code.co_filename, frame.f_lineno or 0, frame.f_code.co_qualname) for frame in frames]
        all_frames = (*own, *origin.frames)[:FRAMES_MAX]
        # Tasks that each create their successor would otherwise define new stacks without end.
        stack = self._stacks_by_frames.get(all_frames)
        if stack is None:
            stack = CapturedStack(next(self._ids), all_frames)
            self.append(journal_format.STACK, stack_id=stack.id, payload=marshal.dumps(all_frames))
            self._stacks_by_frames[all_frames] = stack
        self._stacks[key] = stack
        return stack

    def _call_id(self, frame: FrameType) -> int:
        if frame.f_trace is None:
            with suppress(TypeError, ValueError):
                frame.f_trace, frame.f_trace_lines = CallId(next(self._ids)), False
        marker = frame.f_trace
        return int(marker) if isinstance(marker, CallId) else 0
