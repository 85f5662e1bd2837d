"""Counts the runs and faults of a search, for its progress line and its result."""

from collections import Counter
from dataclasses import dataclass, field

from cutheal.execution.clock import monotonic
from cutheal.harness.faults.generator import AIMED_AT_LEADER
from cutheal.harness.faults.roles import LEADER, roles_of
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.faults.scheduled import ScheduledFault, never_started
from cutheal.harness.search.run_protocol import RunReport
from cutheal.harness.search.set_aside import SetAside
from cutheal.harness.search.shortcut_failures import ShortcutFailures
from cutheal.output.excerpt import pluralize


@dataclass(slots=True)
class Tally:
    """The statistics of a search so far. `str(tally)` summarizes them in one line."""

    started: float = field(default_factory=monotonic)
    ended: float | None = None
    runs: int = 0
    faults_by_kind: Counter[str] = field(default_factory=Counter)
    runs_by_speed: Counter[tuple[float, str]] = field(default_factory=Counter)
    """The key is the speed of a run and the reason for it."""
    set_aside: SetAside = field(default_factory=SetAside)
    set_aside_runs: int = 0
    last_set_aside_cause: str | None = None
    unfinished_runs: int = 0
    """The runs that were still in progress at the time limit. `runs` does not include them."""
    harness_errors: list[str] = field(default_factory=list)
    """The error of each run in which cutheal itself failed."""
    shortcut_failures: ShortcutFailures = field(default_factory=ShortcutFailures)
    _has_missed_role: bool = False
    _has_resolved_role: bool = False

    def add(self, run: RunReport) -> None:
        """Count a run and its faults."""
        self.runs += 1
        if run.speed_reason:
            self.runs_by_speed[run.speed, run.speed_reason] += 1
        self.shortcut_failures.learn(run)
        if run.is_harness_failure:
            self.harness_errors.append(run.message)
        # With `always`, aiming at the leader was the search's own choice, and not the user's.
        self._has_missed_role |= run.had_vacant_role and run.request.aim_at_leader != "always"
        self._has_resolved_role |= any(start.roles for starts in run.starts for start in starts)
        for schedule in run.played:
            self.faults_by_kind.update(
                _kind_of(fault, schedule) for fault in schedule.faults if not never_started(fault)
            )

    def put_aside(self, run: RunReport, cause: str) -> None:
        """Record that a run, which `add` has counted, is neither a pass nor a failure."""
        self.set_aside_runs += 1
        self.last_set_aside_cause = cause
        self.set_aside.add(cause, run.bundle)

    @property
    def is_inconclusive(self) -> bool:
        """Whether the search could not do what it was asked to, so that finding nothing means little."""
        if self.harness_errors or self.unfinished_runs or self.shortcut_failures.unresolved:
            return True
        return self.set_aside_runs == self.runs or (self._has_missed_role and not self._has_resolved_role)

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


def _kind_of(entry: ScheduledFault, schedule: Schedule) -> str:
    """Return a fault's kind, which is one such as `kill-leader` if the fault names the leader."""
    is_aimed = LEADER in roles_of(entry.fault, schedule.nodes)
    return AIMED_AT_LEADER.get(entry.kind, entry.kind) if is_aimed else entry.kind
