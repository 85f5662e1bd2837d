"""Marks where the body of a test and each request to its web application begin and end."""

import gc
import os
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from threading import Condition, active_count, current_thread, main_thread

import msgspec

from cutheal.harness.sweep.in_process.background import BackgroundWork
from cutheal.harness.sweep.in_process.call_results import CallResults
from cutheal.harness.sweep.in_process.calling import Method, hook, run_blocking
from cutheal.harness.sweep.in_process.databases import Databases, Observation
from cutheal.harness.sweep.in_process.django_orm import DjangoHooks
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.in_process.responses import ResponseParts
from cutheal.harness.sweep.in_process.sqlalchemy_engine import roll_back_broken_sessions
from cutheal.harness.sweep.interception.hooks import observe
from cutheal.harness.sweep.workers import messages
from cutheal.harness.sweep.workers.messages import BODY, Phase

__tracebackhide__ = True

# A test may replace these functions.
_fork, _waitpid, _exit = os.fork, os.waitpid, os._exit


@dataclass
class WebRequest:
    """A request that an application is handling.

    Attributes:
        number: Its position in the test, or None if it is not an operation.
        has_views: Whether it has entered a framework whose views have hooks.
        has_route: Whether its name is a route, and not a guess from its path.

    """

    number: int | None
    method: str = ""
    response: ResponseParts = field(default_factory=ResponseParts)
    phase: Phase = Phase.VIEW
    has_views: bool = False
    has_route: bool = False
    has_overlap: bool = False
    observation: Observation | None = None
    resources: ExitStack = field(default_factory=ExitStack)


CURRENT_REQUEST: ContextVar[WebRequest | None] = ContextVar("cutheal_current_request", default=None)
"""Tells the inner layers of an application from a second request that overlaps with the first."""


class Operations:
    """The operations of the current run.

    Args:
        reporter: The channel to the sweep.
        databases: Reads the effects.
        django: Hides the test's transaction, and looks after connections as a server would.

    """

    def __init__(self, reporter: Reporter, databases: Databases, django: DjangoHooks) -> None:
        self._reporter = reporter
        self._databases = databases
        self._django = django
        self._call_results = CallResults(reporter, databases, lambda: run_blocking(self._end_attempt()))
        self._background = BackgroundWork(reporter)
        observe(self._call_results.follow, self._background.add_task)
        self._body_resources = ExitStack()
        self._body_observation: Observation | None = None
        self._request: WebRequest | None = None
        self._requests = 0
        self._is_fork = False

    @property
    def is_watching(self) -> bool:
        """Whether the sweep needs the details of responses."""
        return self._reporter.command.watch is not None

    def start_run(self, command: messages.RunTest) -> None:
        """Prepare for the next test."""
        self._reporter.command = command
        self._request, self._requests, self._reporter.is_in_request = None, 0, False

    @contextmanager
    def body(self) -> Iterator[None]:
        """Mark the body of the test, unless an outer context has done that."""
        if self._reporter.is_in_body:
            yield
            return
        if active_count() == 1:  # A fork has none of the other threads, which the body may need.
            self._offer_forks(BODY)
        has_failed = True
        self._background.forget_ended()
        self._begin_body()
        try:
            with self._call_results.tracing():
                yield
            has_failed = False
        finally:
            if self.is_watching:
                self._background.report()
            self._end_body(has_failed=has_failed)
            if self._is_fork:
                self._end_fork(has_failed=has_failed)

    @contextmanager
    def outside_of_body(self) -> Iterator[None]:
        """Mark a fixture that the test requests while it runs."""
        was_in_body = self._reporter.is_in_body
        if was_in_body:
            self._end_body(has_failed=False)
        try:
            yield
        finally:
            if was_in_body:
                self._begin_body()

    def _begin_body(self) -> None:
        self._reporter.epoch += 1
        self._reporter.set_in_body(is_running=True)
        self._body_resources.enter_context(self._django.hiding_test_transactions())
        self._body_observation = run_blocking(self._databases.begin(BODY))

    def _end_body(self, *, has_failed: bool) -> None:
        with self._body_resources:
            run_blocking(self._databases.end(self._body_observation, has_failed=has_failed))
        self._django.close_broken_connections()
        self._reporter.epoch += 1
        self._reporter.set_in_body(is_running=False)

    def is_new_request(self) -> bool:
        """Return whether a call of an application is the outermost one, in the body of a test."""
        return self._reporter.is_recording and CURRENT_REQUEST.get() is None

    async def begin_request(self, method: str, names: tuple[str, ...], *, can_fork: bool) -> WebRequest:
        """Mark the start of a request. The caller makes it the `CURRENT_REQUEST`."""
        reporter, number = self._reporter, self._requests + 1
        if can_fork and self._request is None and current_thread() is main_thread():
            self._offer_forks(number)
        if reporter.send(messages.RequestStarted(number, names)).is_ignored:
            return WebRequest(None)
        if self._request is not None:
            self._request.has_overlap = True
            return WebRequest(None)
        request = self._request = WebRequest(number, method)
        self._requests, reporter.is_in_request = number, True
        reporter.epoch += 1
        request.resources.enter_context(self._django.hiding_test_transactions())
        request.observation = await self._databases.begin(number)
        return request

    def has_two_attempts(self, request: WebRequest) -> bool:
        """Return whether the sweep has asked for a request to be made twice."""
        return request.number is not None and self._reporter.command.repeat == messages.Repeat(request.number)

    async def make_first_attempt(self, request: WebRequest, attempt: Callable[[], Awaitable[object]]) -> None:
        """Handle a copy of a request, and drop its response. The request itself is the second attempt."""
        with suppress(Exception):
            await attempt()
        await self._end_attempt()
        request.response = ResponseParts()
        # Each change of the phase reads the tables, except for the one into the first middleware.
        for phase in (Phase.AFTER_VIEW, Phase.BEFORE_VIEW) if request.has_views else (Phase.VIEW,):
            await self.change_phase(phase)

    async def _end_attempt(self) -> None:
        """No framework ends the sessions after a direct call, or while a test keeps Flask's context open."""
        roll_back_broken_sessions()
        await self._databases.abandon_transactions()
        self._django.close_broken_connections()
        self._reporter.epoch += 1
        self._reporter.note(messages.Repeated())

    async def change_phase(self, phase: Phase, route: str | None = None) -> None:
        """Mark that the current request enters another part of the application."""
        request = CURRENT_REQUEST.get()
        if request is None or request is not self._request:
            return
        if request.observation is not None and phase is not Phase.BEFORE_VIEW:
            await request.observation.report()
        name = f"{request.method} {route}" if route and not request.has_route else None
        request.phase, request.has_route = phase, request.has_route or route is not None
        self._reporter.send(messages.PhaseChanged(phase, name))

    async def end_request(self, request: WebRequest) -> None:
        """Mark the end of a request, whether the application has returned or raised."""
        if request is not self._request:
            return
        request.response.is_uncaught |= sys.exception() is not None
        response = request.response.summarize(with_text=self.is_watching)
        has_failed = response.status >= 400
        with request.resources:
            await self._databases.end(request.observation, has_failed=has_failed)
        self._django.close_broken_connections()
        self._request, self._reporter.is_in_request = None, False
        self._reporter.epoch += 1
        self._reporter.send(messages.RequestFinished(None if request.has_overlap else response))
        if self._is_fork and request.observation is not None:
            self._end_fork(has_failed=False)

    def _offer_forks(self, number: int) -> None:
        """Fork as often as the sweep asks. This returns in each fork, and at last in the worker."""
        reporter = self._reporter
        if self._is_fork or reporter.command.fork_at != number:
            return
        while isinstance(response := reporter.exchange(messages.ForkPoint()), messages.Fork):
            with ExitStack() as undo:
                undo.enter_context(self._django.undoing_fork())
                if (pid := _fork()) == 0:
                    undo.pop_all()  # Only the worker undoes it.
                    gc.freeze()  # A collection would copy every page that the fork has inherited.
                    self._is_fork = True
                    hook(Condition, "wait", self._wrap_wait_in_fork)
                    reporter.adopt_fork(
                        msgspec.structs.replace(reporter.command, has_fault=response.has_fault)
                    )
                    return
                _waitpid(pid, 0)
        reporter.command = msgspec.structs.replace(reporter.command, watch=None, fork_at=None)

    def _wrap_wait_in_fork(self, original: Method) -> Method:
        """A fork has none of the worker's threads, so it gives up at once if it would wait for one."""

        def wait(*args: object, **kwargs: object) -> object:
            if active_count() == 1:
                self._end_fork(has_failed=True)
            return original(*args, **kwargs)

        return wait

    def _end_fork(self, *, has_failed: bool) -> None:
        self._reporter.say_last(messages.RunFinished("failed" if has_failed else "passed"))
        _exit(0)
