"""Makes the deadline of a wait hold even if one of its polls does not return."""

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from math import inf
from typing import Any

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.waits.interruption import RETRY_REAL_S, CallBlocked, InterruptibleCalls
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.output.stacks import describe_blocked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


OVERRUN_REAL_S = 2.0
"""A call of the test's that is in progress at the deadline gets this much longer, and may still succeed."""


def wait_with_watchdog[T](
    name: str,
    observe: Callable[[], T],
    accept: Callable[[T], bool],
    deadline_real_s: float,
    *,
    overrun_real_s: float = OVERRUN_REAL_S,
    stalled_s_since: Callable[[float], float] = lambda _: 0.0,
    **options: Any,
) -> T:
    """Wait as `wait_for` does, but interrupt `observe` or `accept` if it is blocked well after the deadline.

    Raises:
        WaitTimeout: The deadline passed. If a call was blocked, the message has its stack.
    """
    started_at = monotonic()

    def remaining_real_s() -> float:
        return started_at + deadline_real_s + stalled_s_since(started_at) - monotonic()

    try:
        with _watchdog(deadline_real_s, remaining_real_s, overrun_real_s) as calls:
            return wait_for(
                name,
                lambda: calls.call(observe),
                lambda seen: calls.call(lambda: accept(seen)),
                deadline_real_s,
                stalled_s_since=stalled_s_since,
                **options,
            )
    except CallBlocked as blocked:
        raise WaitTimeout(
            name, monotonic() - started_at, f"still {describe_blocked(blocked.stack)}"
        ) from None


def interrupting(after_real_s: float) -> AbstractContextManager[InterruptibleCalls]:
    """Return a block whose calls are interrupted from some time on."""
    return _watchdog(after_real_s, lambda: -RETRY_REAL_S, RETRY_REAL_S)


class TimedCalls:
    """Makes many calls, and interrupts any that outlasts a limit. A thread for each would cost too much."""

    def __init__(self, limit_real_s: float) -> None:
        self._limit_real_s = limit_real_s
        self._started_at = inf
        self._calls = InterruptibleCalls()
        self._is_closed = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="watchdog of calls", daemon=True)
        self._thread.start()

    def call[T](self, function: Callable[[], T]) -> T:
        """Return the result of a function. Raises CallBlocked."""
        self._started_at = monotonic()
        try:
            return self._calls.call(function)
        finally:
            self._started_at = inf

    def close(self) -> None:
        """Stop the thread."""
        self._is_closed.set()
        self._thread.join()

    def _watch(self) -> None:
        while not self._is_closed.wait(RETRY_REAL_S):
            if monotonic() - self._started_at > self._limit_real_s:
                self._calls.interrupt()


@contextmanager
def _watchdog(
    deadline_real_s: float, remaining_real_s: Callable[[], float], overrun_real_s: float
) -> Iterator[InterruptibleCalls]:
    """Interrupt the calls of a block from some time after its deadline, which stalls may postpone."""
    calls, has_ended = InterruptibleCalls(), threading.Event()

    def watch() -> None:
        has_ended.wait(min(deadline_real_s, threading.TIMEOUT_MAX))
        # The overrun is counted in steps, so that a stall of the machine uses up at most one of them.
        steps_left = overrun_real_s / RETRY_REAL_S
        while not has_ended.wait(RETRY_REAL_S):
            steps_left -= 1
            if steps_left <= 0 and remaining_real_s() <= -overrun_real_s:
                calls.interrupt()

    thread = threading.Thread(target=watch, name="watchdog of a wait", daemon=True)
    try:
        thread.start()
        yield calls
    finally:
        has_ended.set()
        if thread.is_alive():  # Ctrl-C may have interrupted its start.
            thread.join()
