"""Counts the runs and faults of a search, for its progress line and its result."""

from collections import Counter
from dataclasses import dataclass, field

from cutheal.clock import monotonic
from cutheal.harness.excerpt import pluralize
from cutheal.harness.search.run_protocol import RunReport
from cutheal.harness.search.set_aside import SetAside


@dataclass(slots=True)
class Tally:
    """The statistics of a search so far. `str(tally)` summarizes them in one line."""

    started: float = field(default_factory=monotonic)
    ended: float | None = None
    runs: int = 0
    faults_by_kind: Counter[str] = field(default_factory=Counter)
    set_aside: SetAside = field(default_factory=SetAside)
    set_aside_runs: int = 0
    last_set_aside_cause: str | None = None

    def add(self, run: RunReport) -> None:
        """Count a run and its faults."""
        self.runs += 1
        for schedule in run.played:
            self.faults_by_kind.update(fault.kind for fault in schedule.faults)

    def put_aside(self, run: RunReport, cause: str) -> None:
        """Record that a run, which `add` has counted, is neither a pass nor a failure."""
        self.set_aside_runs += 1
        self.last_set_aside_cause = cause
        self.set_aside.add(cause, run.bundle)

    @property
    def elapsed_real_s(self) -> float:
        """The duration of the search, or its duration so far."""
        return (self.ended or monotonic()) - self.started

    @property
    def runs_per_minute(self) -> float:
        """The throughput of the search."""
        return 60 * self.runs / self.elapsed_real_s

    def __str__(self) -> str:
        faults = ", ".join(f"{number} x {kind}" for kind, number in self.faults_by_kind.most_common())
        speed = f"in {self.elapsed_real_s:.0f} s, {self.runs_per_minute:.0f} per minute"
        set_aside = f"; {self.set_aside_runs} set aside" if self.set_aside_runs else ""
        return f"{pluralize(self.runs, 'schedule')} {speed}: {faults or 'no fault'}{set_aside}"
