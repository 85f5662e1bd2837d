"""Polls for a named condition with a deadline. The harness uses this module instead of sleeping.

A wait ends when its condition holds, when its `interrupt` callback raises, or with a `WaitTimeout` that
reports what it waited for, for how long, and what it last observed.
"""

import select
from collections.abc import Callable, Sequence
from typing import Self

from cutheal.execution.clock import monotonic
from cutheal.outcomes.errors import CuthealError

__tracebackhide__ = True  # pytest then shows a timeout at the test's own line, unless --full-trace is given.


POLL_MIN_REAL_S = 0.001
POLL_MAX_EARLY_REAL_S = 0.020
"""The longest poll interval of a wait that has only just begun."""
POLL_MAX_REAL_S = 0.100
"""The longest poll interval of any wait."""

START_REAL_S = 30.0
"""How long one of our processes may take to start: a fork and some imports, on a loaded machine."""

POLL_FRACTION = 0.03
"""A long wait polls at this fraction of the time waited so far, which bounds how late it notices its
condition.

Polling more often is not free, because each poll of a cluster costs CPU time on all of its nodes.
"""

JOINED_CHARS_MAX = 120
"""How much of a list of observations is put on one line. A longer list also follows in full."""


def with_first_line(description: str) -> str:
    """Return the description of an observation such that its first line, which summaries quote, has text."""
    if description.partition("\n")[0].strip():
        return description
    joined = "; ".join(filter(None, map(str.strip, description.splitlines())))
    if len(joined) <= JOINED_CHARS_MAX:
        return joined or "nothing"
    beginning, _, _ = joined[:JOINED_CHARS_MAX].rpartition(" ")
    return f"{beginning} ...{description}"


class WithDifferences(str):
    """The description of a wait's last observation, which also knows how that differs from the goal."""

    __slots__ = ("differences",)
    differences: Sequence[str]

    def __new__(cls, description: str, differences: Sequence[str] = ()) -> Self:
        """Return the description, with one line for each difference attached."""
        self = super().__new__(cls, description)
        self.differences = differences
        return self


class WaitTimeout(CuthealError):
    """A condition did not become true before its deadline.

    Attributes:
        name: The condition that was awaited.
        waited_real_s: The duration of the wait, in wall-clock seconds.
        last_seen: A description of the last observation.

    Example:
        with pytest.raises(WaitTimeout):
            node.log.wait_for("became leader", within_s=5)
    """

    def __init__(self, name: str, waited_real_s: float, last_seen: str) -> None:
        message = f"waited {waited_real_s:.3f} s for {name}; last seen: {with_first_line(last_seen)}"
        differences = last_seen.differences if isinstance(last_seen, WithDifferences) else ()
        super().__init__("\n".join([*differences, message]))
        self.name = name
        self.waited_real_s = waited_real_s
        self.last_seen = last_seen


def wait_for[T](  # noqa: PLR0913 - the rarely used arguments are keyword-only
    name: str,
    observe: Callable[[], T],
    accept: Callable[[T], bool],
    deadline_real_s: float,
    poll_real_s: float = POLL_MIN_REAL_S,
    describe: Callable[[T], str] = repr,
    *,
    interrupt: Callable[[], object] | None = None,
    tolerate: tuple[type[Exception], ...] = (),
    stalled_s_since: Callable[[float], float] | None = None,
) -> T:
    """Call `observe` until `accept` returns True for its result, and return that result.

    If Ctrl-C or pytest-timeout interrupts the wait, a note on the exception names the condition.

    Args:
        name: What is being awaited. It completes the phrase "waited 5 s for ...".
        observe: Returns the current state. It is called at least once, even if the timeout is 0.
        accept: Returns whether a state satisfies the condition.
        deadline_real_s: The timeout in wall-clock seconds.
        poll_real_s: The shortest poll interval. The interval grows with the duration of the wait.
        describe: Formats the last state for the error message.
        interrupt: Called after each failed poll. It raises when waiting has become pointless, for example
            because the process died. Its exception propagates unless one final poll succeeds. One that
            has a true attribute `is_final` always propagates.
        tolerate: Exceptions of `observe` that mean "not yet".
        stalled_s_since: Returns the seconds lost to stalls since a CLOCK_MONOTONIC time.
            The deadline is extended by that much.

    Raises:
        WaitTimeout: The deadline passed.
    """
    started_at = monotonic()
    seen: T
    observe_error: str | None = "nothing yet"  # Why the last poll has no result, or None if it has one.

    def holds() -> bool:
        nonlocal seen, observe_error
        try:
            seen, observe_error = observe(), None
        except tolerate as error:
            observe_error = f"{type(error).__name__}: {error}"
            return False
        return accept(seen)

    def is_overdue(waited: float) -> bool:
        if waited < deadline_real_s:
            return False
        lost_real_s = stalled_s_since(started_at) if stalled_s_since else 0.0
        return waited >= deadline_real_s + lost_real_s

    try:
        while not holds():
            waited = monotonic() - started_at
            if interrupt is not None and _check_interrupt(interrupt, holds):
                break
            if is_overdue(waited):
                raise WaitTimeout(name, waited, observe_error or describe(seen))  # noqa: TRY301 - re-raised below
            remaining = max(deadline_real_s - waited, POLL_MIN_REAL_S)
            interval = max(poll_real_s, poll_interval_after(waited))
            pause(min(interval, remaining))
    except BaseException as error:
        if not isinstance(error, Exception):  # Ctrl-C or pytest-timeout is aborting the test.
            last_seen = with_first_line(observe_error or describe(seen))
            error.add_note(f"while waiting for {name}; last seen: {last_seen}")
        raise
    return seen


def _check_interrupt(interrupt: Callable[[], object], holds: Callable[[], bool]) -> bool:
    """Call `interrupt`. If it raises, return True if the condition holds after all, or else re-raise."""
    try:
        interrupt()
    except Exception as error:
        if not getattr(error, "is_final", False) and holds():
            return True
        raise
    return False


def poll_interval_after(waited_real_s: float) -> float:
    """Return the poll interval of a wait that has lasted this long: 5 ms after 10 ms, and 30 ms after 1 s."""
    early = min(waited_real_s / 2, POLL_MAX_EARLY_REAL_S)
    late = min(waited_real_s * POLL_FRACTION, POLL_MAX_REAL_S)
    return max(early, late)


def pause(real_s: float) -> None:
    """Sleep without using a lock, so that KeyboardInterrupt propagates unchanged.

    An interrupted `Event.wait` occasionally raises "release unlocked lock" instead, and pytest would then
    continue with the next test.
    """
    select.select((), (), (), real_s)
