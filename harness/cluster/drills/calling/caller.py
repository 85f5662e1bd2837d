"""Calls the operation of a drill again and again, and keeps what each call did.

Unlike the clients of a load or a check, a caller can run in the test's own thread. That is where Django keeps
the connection that the test has used before, and will use afterwards.
"""

import threading
from collections.abc import Callable, Generator
from contextlib import suppress
from functools import partial

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers.history import Call, HistoryClosed, HistoryWriter, Kind
from cutheal.harness.cluster.drills.calling.failures import failure_of, raised, rejected
from cutheal.harness.cluster.drills.calling.ledger import Ledger
from cutheal.harness.cluster.drills.calling.user_function import UserFunction
from cutheal.harness.cluster.drills.verdict.observations import CallerLog, EndedCall, Failure
from cutheal.harness.http.request_count import RequestCount, counting_requests
from cutheal.harness.machine.waits.interruption import CallBlocked
from cutheal.harness.machine.waits.waiting import pause

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

PAUSE_REAL_S = 0.02
"""The pause between two calls."""

WORK_KEY = "work"
"""In the history, each numbered call adds its number to the set of this name."""

_PLAIN_TYPES = (type(None), int, str, bytes, list, tuple, dict, set)
"""The truth of any other result may take a query, or raise."""


class Caller:
    """One of the concurrent callers of a drill."""

    def __init__(
        self,
        index: int,
        operation: Callable[..., object],
        writer: HistoryWriter,
        ledger: Ledger | None = None,
    ) -> None:
        self.calls: list[EndedCall] = []
        self.busy_since: float | None = None
        """When the call in progress began."""
        self.first_error: Exception | None = None
        self.has_ended = False
        self.is_resting = False
        """Whether it may begin no further call."""
        self.calls_wanted = 0
        """Until it has made this many calls in all, it ignores the backlog."""
        self.function = UserFunction(operation)
        self._index, self._writer, self._ledger = index, writer, ledger

    def run(self, stopping: threading.Event) -> None:
        """Call the operation in this thread until an event is set."""
        try:
            with suppress(CallBlocked, HistoryClosed):  # The drill has given up on its last call.
                while not stopping.is_set():
                    if not self.is_resting and self._is_call_due():
                        self._call(stopping)
                    if not stopping.is_set():
                        self._read_work()
                    pause(PAUSE_REAL_S)
        finally:
            self.has_ended = True

    def log(self) -> CallerLog:
        """Return what it has done so far."""
        busy_since = self.busy_since  # It is read first, so that a call that is ending is not missed.
        return CallerLog(tuple(self.calls), busy_since)

    def _is_call_due(self) -> bool:
        ledger = self._ledger
        if ledger is None:
            return True
        if not ledger.readings:  # The first reading shows which numbers are taken.
            return False
        return len(self.calls) < self.calls_wanted or ledger.is_call_due(self.calls)

    def _read_work(self) -> None:
        """While calls fail, a reading would take their time, and might repair a client that both share."""
        ledger = self._ledger
        if ledger and self._index == 0 and (self.is_resting or not self.calls or not self.calls[-1].failure):
            ledger.read_if_due()

    def _call(self, stopping: threading.Event) -> None:
        self.busy_since = began = monotonic()
        number = self._ledger.issue() if self._ledger else 0
        call = Call(f="add", key=WORK_KEY, value=number) if number else Call(f="call")
        self._writer.write(self._index, Kind.INVOKE, call)
        try:
            with counting_requests() as requests:
                arguments = [number] if number else []
                failure, is_empty = self.function.call(partial(_examine, requests), *arguments)
        except CallBlocked:
            raise
        except Exception as error:  # noqa: BLE001 - any exception of the operation is a failed call
            self.first_error = self.first_error or error
            failure, is_empty = raised(error), False
        if not stopping.is_set():  # Otherwise it may have ended only because the system was restored.
            self.calls.append(EndedCall(began, monotonic(), failure, number, is_empty))
            self._writer.write(
                self._index, Kind.INFO if failure else Kind.OK, call, error=failure and failure.text
            )
        self.busy_since = None


def _examine(requests: RequestCount, result: object) -> tuple[Failure | None, bool]:
    """Return the failure that a result reports, and whether the result is empty."""
    if isinstance(result, Generator):
        raise TypeError("the operation yields, so its body would never run; use return in place of yield")
    return failure_of(result) or rejected(result, requests), type(result) in _PLAIN_TYPES and not result
