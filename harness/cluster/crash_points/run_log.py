"""What a cluster remembers about its crash points. A report reads it without importing the simulated disk."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from cutheal.harness.cluster.features import Feature
from cutheal.outcomes.verdicts import Case, Observation

if TYPE_CHECKING:
    from cutheal.harness.cluster.crash_points.run import CrashPointRun


class CrashPointRuns(Feature):
    """The uses of `crash_points`."""

    def __init__(self) -> None:
        self.runs: list[CrashPointRun] = []

    def restored_since(self, since: float) -> CrashPointRun | None:
        """Return the run from whose crash point the nodes were last started, after a CLOCK_MONOTONIC time."""
        return next((run for run in reversed(self.runs) if run.current and run.restored_at >= since), None)

    def has_checked_since(self, since: float) -> bool:  # noqa: ARG002
        """Return whether any recording has a point."""
        return any(run.turns.total for run in self.runs)

    def review(self, since: float, *, has_passed: bool) -> Iterator[Observation]:  # noqa: ARG002
        """Yield the summary of each run that has tried further points."""
        return (Observation(Case.DETAIL, summary) for run in self.runs if (summary := run.take_summary()))

    def after_teardown(self) -> None:
        """End the loops that the test has left early."""
        for run in self.runs:
            run.abandon()
