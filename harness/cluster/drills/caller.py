"""Calls the operation of a drill again and again, and keeps what each call did.

Unlike the clients of a load or a check, a caller can run in the test's own thread. That is where Django keeps
the connection that the test has used before, and will use afterwards.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Generator
from concurrent.futures import Future
from contextlib import suppress
from traceback import StackSummary
from typing import NamedTuple

from cutheal.clock import monotonic
from cutheal.coroutines import resolve_in_test_loop
from cutheal.excerpt import excerpt
from cutheal.harness.checkers.history import Call, HistoryClosed, HistoryWriter, Kind
from cutheal.harness.machine.waits.interruption import CallBlocked, InterruptibleCalls
from cutheal.harness.machine.waits.waiting import pause
from cutheal.stacks import stack_of_coroutine

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

PAUSE_REAL_S = 0.02
"""The pause between two calls."""

MESSAGE_CHARS_MAX = 200
FIRST_ERROR_STATUS = 400

_CALL = Call(f="call")


class Failure(NamedTuple):
    """Why a call failed. `text` follows "the call", as in "returned False"."""

    kind: str
    text: str


class EndedCall(NamedTuple):
    """One call, with its CLOCK_MONOTONIC times."""

    began: float
    ended: float
    failure: Failure | None


class Caller:
    """One of the concurrent callers of a drill."""

    def __init__(self, number: int, operation: Callable[[], object], writer: HistoryWriter) -> None:
        self.calls: list[EndedCall] = []
        self.busy_since: float | None = None
        """When the call in progress began."""
        self.first_error: Exception | None = None
        self.has_ended = False
        self._number = number
        self._operation = operation
        self._writer = writer
        self._calls = InterruptibleCalls()
        self._task: asyncio.Future[object] | None = None
        self._awaitable: object = None

    def run(self, stopping: threading.Event) -> None:
        """Call the operation in this thread until an event is set."""
        try:
            with suppress(CallBlocked, HistoryClosed):  # The drill has given up on its last call.
                while not stopping.is_set():
                    self._call(stopping)
                    pause(PAUSE_REAL_S)
        finally:
            self.has_ended = True

    def stack(self) -> StackSummary:
        """Return where the call in progress is."""
        return stack_of_coroutine(self._awaitable) or self._calls.stack()

    def interrupt(self) -> None:
        """Try to end the call in progress."""
        if task := self._task:
            task.get_loop().call_soon_threadsafe(task.cancel)
        else:
            self._calls.interrupt()

    def _call(self, stopping: threading.Event) -> None:
        self._writer.write(self._number, Kind.INVOKE, _CALL)
        self.busy_since = began = monotonic()
        try:
            failure = failure_of(self._calls.call(self._result))
        except CallBlocked:
            raise
        except Exception as error:  # noqa: BLE001 - any exception of the operation is a failed call
            self.first_error = self.first_error or error
            failure = _raised(error)
        if not stopping.is_set():  # Otherwise it may have ended only because the system was restored.
            self.calls.append(EndedCall(began, monotonic(), failure))
            self._writer.write(
                self._number, Kind.INFO if failure else Kind.OK, _CALL, error=failure and failure.text
            )
        self.busy_since = None

    def _result(self) -> object:
        result = self._operation()
        if isinstance(result, Generator):
            raise TypeError("the operation yields, so its body would never run")
        if isinstance(result, Awaitable):
            result = self._await(result)
        result = resolve_in_test_loop(result, "await cluster.drill(...)", None)
        return result.result() if isinstance(result, Future) else result

    async def _await(self, awaitable: Awaitable[object]) -> object:
        self._awaitable, self._task = awaitable, asyncio.ensure_future(awaitable)
        try:
            return await self._task
        except asyncio.CancelledError as canceled:
            return canceled
        finally:
            self._awaitable = self._task = None


def failure_of(result: object) -> Failure | None:
    """Return the failure that a result reports: False, an exception, an HTTP error or an exit status."""
    if isinstance(result, BaseException):
        return _raised(result)
    for name in ("status_code", "status"):
        if isinstance(status := getattr(result, name, None), int) and status >= FIRST_ERROR_STATUS:
            return Failure(f"status {status}", f"returned status {status}")
    if isinstance(status := getattr(result, "returncode", None), int) and status:
        return Failure(f"exit status {status}", f"returned exit status {status}")
    return Failure("False", "returned False") if result is False else None


def _raised(error: BaseException) -> Failure:
    name, message = type(error).__name__, excerpt(str(error).strip().partition("\n")[0], MESSAGE_CHARS_MAX)
    return Failure(name, f"raised {name}: {message}" if message else f"raised {name}")
