"""Waits a little for traffic before a cut that has met none is healed or judged.

Only the body of a test waits, and only if the idle cut would otherwise fail it.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from cutheal.execution.clock import monotonic
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

WITHIN_REAL_S = 3.0
"""Only a test that would otherwise fail waits this long, so a time scale does not shorten it."""

_POLL_REAL_S = 0.025
_LINGER_REAL_S = 0.1
"""The first sign of traffic may be a new connection, whose request has yet to meet the cut."""

_cuts_of_tests: list[list[ActiveFault]] = []
"""For the running test, the cuts that have come here so far. It is empty while nothing waits."""


@contextmanager
def waiting_for_traffic() -> Iterator[None]:
    """Let idle cuts wait during a block, which is the body of one test."""
    _cuts_of_tests.append([])
    try:
        yield
    finally:
        _cuts_of_tests.pop()


def await_traffic(fault: ActiveFault, is_idle: Callable[[], bool]) -> None:
    """Return when a cut is not idle, or when the time is up. A nemesis or a check has to be on time."""
    if not _cuts_of_tests or fault.is_scheduled or fault.is_exempt:
        return
    cuts = _cuts_of_tests[-1]
    cuts.append(fault)
    if any(cut.description == fault.description and cut.had_no_effect is False for cut in cuts):
        return
    if not is_idle():
        return
    with suppress(WaitTimeout):
        wait_for("traffic", is_idle, lambda idle: not idle, WITHIN_REAL_S, _POLL_REAL_S)
        until = monotonic() + _LINGER_REAL_S
        wait_for("the first request", monotonic, lambda now: now >= until, WITHIN_REAL_S, _POLL_REAL_S)
