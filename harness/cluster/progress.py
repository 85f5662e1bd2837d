"""Tells the user what a slow check is doing, so that it is not taken for a hang."""

from collections.abc import Callable, Sequence
from threading import get_ident

from cutheal.execution.clock import monotonic
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt

STEP_INTERVAL_REAL_S = 60.0
"""A check that proceeds as usual names its step this often. Most have ended before the first line."""

LONG_WAIT_REAL_S = 10.0
"""A wait that lasts this long is unusual. A shorter one is not reported, because it looks like a finding."""

WAIT_INTERVAL_REAL_S = 20.0
"""The time between two lines during a long wait."""


class Progress:
    """Prints a line now and then. `step` names the step of the check that is under way."""

    def __init__(self, scenario: str, on_progress: Callable[[str], None]) -> None:
        self.step = "the setup"
        self._scenario = scenario
        self._on_progress = on_progress
        self._began = self._printed_at = monotonic()
        self._test_thread = get_ident()

    def report_step(self) -> None:
        """Print the step, if no line has been printed for a while."""
        if monotonic() - self._printed_at >= STEP_INTERVAL_REAL_S:
            self._print(self.step)

    def report_wait(self, description: str, began: float) -> None:
        """Print what is being awaited since `began` if that takes unusually long, or else the step."""
        now = monotonic()
        has_reported_it = self._printed_at >= began + LONG_WAIT_REAL_S
        due = self._printed_at + WAIT_INTERVAL_REAL_S if has_reported_it else began + LONG_WAIT_REAL_S
        if now >= due:
            self._print(f"{self.step}, waiting for {description}")
        else:
            self.report_step()

    def report_details(self, description: str, lines: Sequence[str]) -> None:
        """Print what is being awaited, and further lines about it."""
        self._print(f"{self.step}, {description}", lines)

    def _print(self, activity: str, details: Sequence[str] = ()) -> None:
        if get_ident() != self._test_thread:  # No other thread may suspend pytest's capture.
            return
        self._printed_at = monotonic()
        line = f"still checking {self._scenario}, after {self._printed_at - self._began:.0f} s: in {activity}"
        self._on_progress("\n".join(excerpt(text, LINE_CHARS_MAX) for text in (line, *details)))
