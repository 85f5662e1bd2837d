"""Tells the user what a slow replication check is doing, so that it is not taken for a hang."""

from collections.abc import Callable
from threading import get_ident

from cutheal.clock import monotonic
from cutheal.excerpt import LINE_CHARS_MAX, excerpt

FIRST_REPORT_REAL_S = 20.0
"""Most checks have ended by then."""

REPORT_INTERVAL_REAL_S = 20.0


class Progress:
    """Prints a line now and then. `step` names the step of the check that is under way."""

    def __init__(self, scenario: str, on_progress: Callable[[str], None]) -> None:
        self.step = "the setup"
        self._scenario = scenario
        self._on_progress = on_progress
        self._began = monotonic()
        self._due_real_s = FIRST_REPORT_REAL_S
        self._test_thread = get_ident()

    def report(self, activity: str) -> None:
        """Print the step and an activity if a line is due. Only the test's thread may suspend the capture."""
        elapsed_real_s = monotonic() - self._began
        if elapsed_real_s < self._due_real_s or get_ident() != self._test_thread:
            return
        self._due_real_s = elapsed_real_s + REPORT_INTERVAL_REAL_S
        line = f"still checking {self._scenario}, after {elapsed_real_s:.0f} s: in {self.step}, {activity}"
        self._on_progress(excerpt(line, LINE_CHARS_MAX))
