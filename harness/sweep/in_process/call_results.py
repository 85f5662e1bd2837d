"""Learns what each call from the body of a test into the project returns or raises, and what it changes.

The result is what a response is to a web application: the only sign of whether the call claims to have
succeeded. A thread is usually traced only from a call's first request until the call ends.
"""

import asyncio
import bdb
import dis
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count
from types import FrameType
from typing import Any

from cutheal.execution.clock import monotonic_ns
from cutheal.harness.sweep.effects.return_values import features_of
from cutheal.harness.sweep.errors import NoSecondAttempt
from cutheal.harness.sweep.in_process.arguments import arguments_of, name_of, same_call
from cutheal.harness.sweep.in_process.databases import Databases
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.in_process.responses import is_instance, response_of_view, response_to_exception
from cutheal.harness.sweep.interception.journal_writer import CallId
from cutheal.harness.sweep.recording.call_sites import is_called_by_test, position_of_call, statement_of_test
from cutheal.harness.sweep.recording.runs import SAFE_METHODS
from cutheal.harness.sweep.workers import messages

READ_CALLS_MAX = 2
"""The tables are read for this many calls of a test's loop. For later calls, statements are the evidence."""

_SUSPENDING_OPERATIONS = ("YIELD_VALUE", "RESUME")


@dataclass
class _Call:
    """A call that has sent a request.

    Attributes:
        request: Its argument that is a request of Django, if it is a view.
        is_read: Whether the tables were read before its first request.
        again: Makes it again, if it is to get a second attempt.
        error: The last exception that has passed through it.

    """

    id: int
    number: int
    name: str
    request: object
    is_read: bool = False
    again: Callable[[], object] | None = None
    error: BaseException | None = None


class CallResults:
    """Traces the outermost frames of the project while the body of a test is watched.

    Args:
        reporter: The channel to the sweep.
        databases: Reads the effects.
        between_attempts: Leaves the connections as a second attempt would find them.

    """

    def __init__(
        self, reporter: Reporter, databases: Databases, between_attempts: Callable[[], None]
    ) -> None:
        self._reporter = reporter
        self._databases = databases
        self._between_attempts = between_attempts
        self._unfinished: set[int] = set()
        self._repetitions: dict[FrameType, Callable[[], object]] = {}
        self._numbers = count()
        self._calls_by_statement: Counter[object] = Counter()

    @contextmanager
    def tracing(self) -> Iterator[None]:
        """Follow the calls of one body. A tracer such as coverage's is suspended, but not a debugger."""
        self._numbers, self._calls_by_statement = count(), Counter()
        other, other_of_threads = sys.gettrace(), threading.gettrace()
        suspends = not isinstance(getattr(other, "__self__", None), bdb.Bdb)
        if suspends:
            tracer = self._on_call if self._reporter.command.repeat else None
            sys.settrace(tracer)
            threading.settrace(tracer)
        try:
            yield
        finally:
            self._unfinished.clear()
            self._repetitions.clear()
            if sys.gettrace() == self._on_call:  # Other threads end their tracing with their next call.
                sys.settrace(None)
            if suspends and sys.gettrace() is None:
                sys.settrace(other)
                threading.settrace(other_of_threads)

    def follow(self, frames: Sequence[FrameType]) -> None:
        """Trace the call that is sending a request from this stack."""
        reporter = self._reporter
        if reporter.is_in_body and _is_sleep_mocked():
            reporter.note(messages.Circumstance.MOCKED_SLEEP)
        if (
            not reporter.is_watching_body
            or reporter.is_in_request
            or reporter.is_hiding
            or not reporter.project
        ):
            return
        stack = [reporter.project.locate(item.f_code.co_filename, item.f_lineno or 0, "") for item in frames]
        if (position := position_of_call(stack)) is None or sys.gettrace() not in (None, self._on_call):
            return
        frame = frames[position]
        if not isinstance(frame.f_trace, CallId) or frame.f_trace.on_event is not None:
            return
        args, kwargs = arguments_of(frame)
        requests = (
            value
            for value in (*args, *kwargs.values())
            if is_instance(value, "django.http.request", "HttpRequest")
        )
        call = _Call(int(frame.f_trace), next(self._numbers), name_of(frame), next(requests, None))
        frame.f_trace.on_event = partial(self._on_event, call)
        if reporter.command.repeat and reporter.command.repeat.call == call.number:
            call.again = self._repetitions.get(frame)
        statement = statement_of_test(stack)
        self._calls_by_statement[statement] += 1
        if is_called_by_test(stack) and self._calls_by_statement[statement] <= READ_CALLS_MAX:
            call.is_read = self._databases.report_call(0)
        self._unfinished.add(call.id)
        sys.settrace(self._on_call)

    def _on_call(self, frame: FrameType, *_event: object) -> None:
        """By its first request, a call may have changed its arguments, so they are copied as it begins."""
        repeat = self._reporter.command.repeat
        if repeat is None and not self._unfinished:
            sys.settrace(None)
        elif repeat is not None and repeat.function == frame.f_code.co_qualname:
            try:
                self._repetitions[frame] = same_call(frame)
            except NoSecondAttempt as error:
                self._reporter.note(messages.Repeated(obstacle=str(error)))

    def _on_event(self, call: _Call, frame: FrameType, event: str, value: Any) -> None:
        """Tracing reports a return also if a frame raises or is suspended. Its instruction tells which."""
        if event == "exception":
            call.error = value[1]
        operation = dis.opname[frame.f_code.co_code[frame.f_lasti]]
        if event != "return" or operation in _SUSPENDING_OPERATIONS or call.id not in self._unfinished:
            return
        error, call.error = None if operation.startswith("RETURN") else call.error or BaseException(), None
        if call.again is not None:
            self._between_attempts()
            value, error = _outcome_of(call.again)
        self._unfinished.discard(call.id)
        if call.is_read:
            self._databases.report_call(call.id)
        self._reporter.note(_result_of(call, value, error))


def _result_of(call: _Call, value: object, error: BaseException | None) -> messages.CallResult:
    exception = None if error is None else type(error).__name__
    response = (
        response_of_view(value, call.request) if error is None else response_to_exception(error, call.request)
    )
    return messages.CallResult(
        call.id,
        call.number,
        call.name,
        monotonic_ns(),
        features_of(value if error is None else ("raised", exception)),
        exception,
        response,
        has_safe_method=f"{getattr(call.request, 'method', '')} " in SAFE_METHODS,
        is_atomic=call.request is not None and error is not None and _has_atomic_requests(),
    )


def _has_atomic_requests() -> bool:
    databases = sys.modules["django.conf"].settings.DATABASES
    return any(database.get("ATOMIC_REQUESTS") for database in databases.values())


def _outcome_of(call: Callable[[], object]) -> tuple[object, BaseException | None]:
    try:
        return call(), None
    except Exception as error:  # noqa: BLE001 - it is the result
        return None, error


def _is_sleep_mocked() -> bool:
    """Libraries for green threads replace these functions too, but theirs do wait."""
    sleeps = (vars(module)["sleep"] for module in (time, asyncio))
    modules = (str(getattr(sleep, "__module__", None)).partition(".")[0] for sleep in sleeps)
    return any(module not in ("time", "asyncio", "gevent", "eventlet") for module in modules)
