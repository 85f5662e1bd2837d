"""Ends a call of the user's that is blocked in another thread, and says where it was blocked.

The call stays in the thread that made it, because connections, transactions and `host.enter()` belong to a
thread. An exception is raised there as soon as it runs Python code again. A signal wakes the main thread for
that. A C library ignores signals, so the last resort is to shut down the connection that it waits for.
"""

import ctypes
import select
import signal
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from itertools import takewhile
from pathlib import Path
from traceback import StackSummary, walk_stack

from cutheal.harness.machine.kernel.blocked_calls import THREAD_MOVED_ON, blocked_call

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


WAKE_SIGNAL = getattr(signal, "SIGRTMAX", signal.SIGURG)
"""Applications rarely use either. macOS has only the second."""

RETRY_REAL_S = 0.2
"""How soon to interrupt a call again. It may have caught the exception, or be blocked in its cleanup."""


class CallBlocked(Exception):
    """A call was interrupted. `stack` has its frames at that moment, the outermost first."""

    def __init__(self, stack: StackSummary) -> None:
        self.stack = stack


class _Interruption(BaseException):
    """This is no `Exception`, so that the retry loop of a client does not catch it."""


class _UnraisableFilter:
    """Hides an interruption that has hit a finalizer, which Python would report as an ignored exception.

    The garbage collector can run a finalizer at any moment. The call is then interrupted again.
    """

    def __init__(self) -> None:
        self._report = sys.unraisablehook

    def __call__(self, unraisable: sys.UnraisableHookArgs) -> None:
        if unraisable.exc_type is not _Interruption:
            self._report(unraisable)


class InterruptibleCalls:
    """Makes calls in one thread, which another thread can interrupt."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._caller: threading.Thread | None = None
        self._blocked_at: StackSummary | None = None

    def call[T](self, function: Callable[[], T]) -> T:
        """Return the result of a function. If it was interrupted, raise CallBlocked however it has ended."""
        if threading.current_thread() is threading.main_thread():
            _handle_wake_signal()
        try:
            result = self._call_exposed(function)
        except _Interruption, Exception:
            self._raise_if_interrupted()
            raise
        self._raise_if_interrupted()
        return result

    def stack(self) -> StackSummary:
        """Return the frames of the call that is in progress, the outermost first."""
        caller = self._caller
        innermost = sys._current_frames().get(caller.ident or 0) if caller else None  # noqa: SLF001 - it is documented for this purpose
        frames = list(walk_stack(innermost)) if innermost else []
        own = list(takewhile(lambda entry: entry[0].f_globals is not globals(), frames))
        return StackSummary.extract(reversed(own), lookup_lines=False)

    def interrupt(self) -> None:
        """Interrupt the call that is in progress, if there is one. A further attempt is more forceful."""
        with self._lock:
            caller = self._caller
            if caller is None or caller.ident is None:
                return
            stack = self.stack()
            if not stack or any(Path(frame.filename).name == "bdb.py" for frame in stack):
                return  # It has just returned, or a person has stopped it in the debugger.
            if self._blocked_at is None:
                self._blocked_at = stack
            elif caller.native_id is not None:
                shut_down_awaited_connections(caller.native_id)
            if not isinstance(sys.unraisablehook, _UnraisableFilter):
                sys.unraisablehook = _UnraisableFilter()
            _raise_in_thread(caller.ident)
            if caller is threading.main_thread():
                signal.pthread_kill(caller.ident, WAKE_SIGNAL)

    def _call_exposed[T](self, function: Callable[[], T]) -> T:
        try:
            self._caller = threading.current_thread()
            return function()
        finally:
            with (
                self._lock
            ):  # An interruption that is under way arrives when this is released, at the latest.
                self._caller = None

    def _raise_if_interrupted(self) -> None:
        self._caller = None
        stack, self._blocked_at = self._blocked_at, None
        if stack is not None:
            raise CallBlocked(stack) from None


def _raise_in_thread(ident: int) -> None:
    """Make another thread raise `_Interruption` as soon as it runs Python code."""
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(ident), ctypes.py_object(_Interruption))


@cache
def _handle_wake_signal() -> None:
    """Install a handler in Python. It is the code in which the pending exception is raised."""
    signal.signal(WAKE_SIGNAL, lambda *_: None)


def shut_down_awaited_connections(thread_id: int) -> None:
    """End a thread's wait for TCP connections, also inside a C library."""
    with suppress(*THREAD_MOVED_ON):
        if call := blocked_call(thread_id):
            for descriptor in {*call.descriptors(select.POLLIN), *call.descriptors(select.POLLOUT)}:
                _shut_down(descriptor)


def _shut_down(descriptor: int) -> None:
    """Shut a descriptor down if it is a TCP connection. Its owner still has to close it."""
    with suppress(OSError):
        connection = socket.socket(fileno=descriptor)
        try:
            if connection.proto == socket.IPPROTO_TCP and not connection.getsockopt(
                socket.SOL_SOCKET, socket.SO_ACCEPTCONN
            ):
                connection.shutdown(socket.SHUT_RDWR)
        finally:
            connection.detach()
