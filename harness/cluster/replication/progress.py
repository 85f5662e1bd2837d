"""Tells the user what a slow replication check is doing, so that it is not taken for a hang."""

from collections.abc import Callable
from threading import get_ident

from cutheal.clock import monotonic
from cutheal.excerpt import LINE_CHARS_MAX, excerpt

FIRST_REPORT_REAL_S = 20.0
"""Most checks have ended by then."""

LONG_WAIT_REAL_S = 10.0
"""One wait that lasts this long gets the first line sooner, as a slow start does."""

REPORT_INTERVAL_REAL_S = 20.0


class Progress:
    """Prints a line now and then. `step` names the step of the check that is under way."""

    def __init__(self, scenario: str, on_progress: Callable[[str], None]) -> None:
        self.step = "the setup"
        self._scenario = scenario
        self._on_progress = on_progress
        self._began = monotonic()
        self._reported_at: float | None = None
        self._test_thread = get_ident()

    def report(self, activity: str, since: float | None = None) -> None:
        """Print the step and an activity if a line is due. `since` is the time at which that began."""
        now = monotonic()
        elapsed_real_s = now - self._began
        if self._reported_at is None:
            is_due = elapsed_real_s >= FIRST_REPORT_REAL_S or now - (since or now) >= LONG_WAIT_REAL_S
        else:
            is_due = now - self._reported_at >= REPORT_INTERVAL_REAL_S
        if not is_due or get_ident() != self._test_thread:  # No other thread may suspend pytest's capture.
            return
        self._reported_at = now
        line = f"still checking {self._scenario}, after {elapsed_real_s:.0f} s: in {self.step}, {activity}"
        self._on_progress(excerpt(line, LINE_CHARS_MAX))
