"""The deadlines that keep `cutheal explore` within twice its budget plus one run, whatever hangs."""

from dataclasses import dataclass, field

from cutheal.execution.clock import monotonic

DEFAULT_BUDGET_REAL_S = 300.0

LAST_RUNS_REAL_S = 45.0
"""How long the runs that are in progress after twice the budget may still take."""

SHUTDOWN_REAL_S = 10.0
"""How long a machine may take to end its runs and to report. Together, these two are under a minute."""

TINY_BUDGET_REAL_S = 10.0
"""A smaller budget is used up by the first runs, so each step after the search gets one run regardless."""


@dataclass(frozen=True, slots=True)
class TimeLimits:
    """A budget, and the `monotonic()` times that follow from it. They count from the start of the command."""

    budget_real_s: float
    started: float = field(default_factory=monotonic)

    @property
    def last_start(self) -> float:
        """When to start no more runs."""
        return self.started + 2 * self.budget_real_s

    @property
    def abandon_at(self) -> float:
        """When to stop waiting for the runs that are in progress."""
        return self.last_start + LAST_RUNS_REAL_S

    @property
    def report_by(self) -> float:
        """When to stop waiting for another machine."""
        return self.abandon_at + SHUTDOWN_REAL_S

    @property
    def runs_per_step_min(self) -> int:
        """How many runs each step after the search gets even if its time is up."""
        return 1 if self.budget_real_s < TINY_BUDGET_REAL_S else 0
