"""Shows what hanging code waits for: the stack of one call, or those of all threads on a signal.

A dump does not use `faulthandler`, which reads the frames of running threads and occasionally crashes a busy
process with SIGSEGV. Here the main thread reads them while it holds the GIL, so the dump appears the next
time that thread runs Python code. A dump never ends the process, however many are requested at once.
"""

import os
import signal
import sys
import traceback
from collections import deque
from contextlib import suppress
from pathlib import Path
from types import FrameType

_STDERR = 2
_OWN_DIRECTORY = f"{Path(__file__).parents[1]}/"
_FRAMES_AT_EACH_END = 3
_pending_signals: deque[int] = deque()
"""The signals that still need a dump. One can arrive in the middle of the dump for another."""


def dump_stacks_on(number: signal.Signals) -> None:
    """Install the handler for a signal. This must be called from the main thread."""
    signal.signal(number, _dump)


def _dump(number: int, _frame: FrameType | None) -> None:
    _pending_signals.append(number)
    if len(_pending_signals) > 1:
        return  # The interrupted handler writes this dump after its own.
    while _pending_signals:
        frames = sys._current_frames()  # noqa: SLF001 - it is documented for this purpose
        text = "".join(f"Thread {thread_id}:\n{_format_stack(frame)}" for thread_id, frame in frames.items())
        with suppress(OSError):  # A closed stderr must not end the process.
            os.write(_STDERR, text.encode())
        _pending_signals.popleft()


def _format_stack(innermost: FrameType) -> str:
    """Format a stack like `traceback.format_stack`, but without checking each source file for changes.

    Each check releases the GIL, which a busy thread then keeps for 5 ms.
    """
    frames = [
        traceback.FrameSummary(frame.f_code.co_filename, line, frame.f_code.co_name, lookup_line=False)
        for frame, line in traceback.walk_stack(innermost)
    ]
    return "".join(traceback.format_list(frames[::-1]))


def describe_blocked(stack: traceback.StackSummary) -> str:
    """Return "blocked in FUNCTION (FILE:LINE)", and then the outermost and innermost frames of a call."""
    frames = [frame for frame in stack if not frame.filename.startswith(_OWN_DIRECTORY)] or list(stack)
    if not frames:
        return "blocked"
    lines = [f"    {frame.filename}:{frame.lineno} in {frame.name}: {frame.line}" for frame in frames]
    if len(lines) > 2 * _FRAMES_AT_EACH_END + 1:
        lines[_FRAMES_AT_EACH_END:-_FRAMES_AT_EACH_END] = ["    ..."]
    last = frames[-1]
    return "\n".join([f"blocked in {last.name} ({Path(last.filename).name}:{last.lineno})", *lines])


def stack_of_coroutine(awaitable: object) -> traceback.StackSummary:
    """Return the frames in which a suspended coroutine waits, the outermost first."""
    frames = []
    while frame := getattr(awaitable, "cr_frame", None):
        frames.append((frame, frame.f_lineno))
        awaitable = getattr(awaitable, "cr_await", None)
    return traceback.StackSummary.extract(frames, lookup_lines=False)
