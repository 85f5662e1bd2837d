"""Paired sampling: a benchmark alternates between its subject and a baseline, and reports the median ratio.

A benchmark is a function that takes a `BenchRun` and calls its `compare` methods. The baseline is the cost
that no implementation could avoid. The JSON output calls it `floor`.
"""

import statistics
import time
from argparse import Namespace
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from cutheal.harness.cli.commands.bench.countdown import Countdown
from cutheal.harness.cli.commands.output import Progress
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.session import Session
from cutheal.harness.machine.cpus.stall_canary import Canary
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.resolver.clusters import resolve

Medians = Mapping[str, Any]
"""The medians of a case: `measured`, `floor` and `ratio`."""


INTERIM_INTERVAL_REAL_S = 10.0
"""How often a long measurement shows its results so far."""


class Goal(NamedTuple):
    """A performance goal: its description, and a predicate that checks it."""

    description: str
    is_met: Callable[[Medians], bool]

    @classmethod
    def ratio_at_least(cls, limit: float) -> Goal:
        """Require at least this ratio to the baseline."""
        return cls(f"ratio at least {limit:g}", lambda medians: medians["ratio"] >= limit)

    @classmethod
    def ratio_at_most(cls, limit: float) -> Goal:
        """Allow at most this ratio to the baseline."""
        return cls(f"ratio at most {limit:g}", lambda medians: medians["ratio"] <= limit)

    @classmethod
    def at_most(cls, limit: float, description: str) -> Goal:
        """Set an absolute limit, regardless of the baseline."""
        return cls(description, lambda medians: medians["measured"] <= limit)

    @classmethod
    def overhead_at_most(cls, limit: float, description: str) -> Goal:
        """Limit the difference from the baseline."""
        return cls(description, lambda medians: medians["measured"] - medians["floor"] <= limit)


@dataclass(slots=True)
class BenchCase:
    """One row of a benchmark's table, with its paired samples."""

    name: str
    unit: str
    """Higher is better for units that end in "/s", and lower is better for all others."""
    goal: Goal | None = None
    measured: list[float] = field(default_factory=list)
    baseline: list[float] = field(default_factory=list)
    stall_real_s: float = 0.0
    """The longest scheduling stall during the measurement."""

    def add(self, measured: float, baseline: float) -> None:
        """Record one pair of samples."""
        self.measured.append(measured)
        self.baseline.append(baseline)

    def summary(self) -> str:
        """Describe the medians of the samples so far in one line."""
        return "{case}: {measured:.2f} {unit}, ratio {ratio:.2f}".format_map(self.as_json(""))

    def as_json(self, bench: str) -> dict[str, Any]:
        """Return medians and quartiles. Noise that affects both samples of a pair cancels in the ratio."""
        ratios = [
            measured / baseline for measured, baseline in zip(self.measured, self.baseline, strict=True)
        ]
        medians = {
            "bench": bench,
            "case": self.name,
            "measured": round(statistics.median(self.measured), 4),
            "quartiles": _quartiles(self.measured),
            "floor": round(statistics.median(self.baseline), 4),
            "floor_quartiles": _quartiles(self.baseline),
            "ratio": round(statistics.median(ratios), 4),
            "ratio_quartiles": _quartiles(ratios),
            "unit": self.unit,
            "better": "more" if self.unit.endswith("/s") else "less",
            "pairs": len(ratios),
            "stall_ms": round(self.stall_real_s * 1000, 1),
        }
        goal = self.goal
        return medians | {
            "goal": goal.description if goal else None,
            "met": goal.is_met(medians) if goal else None,
        }


def _quartiles(samples: Sequence[float]) -> list[float]:
    """Return the first and third quartile."""
    if len(samples) < 2:
        return [round(samples[0], 4)] * 2
    first, _, third = statistics.quantiles(samples, n=4, method="inclusive")
    return [round(first, 4), round(third, 4)]


SamplePair = tuple[float, float]
"""One sample of the subject, and one of its baseline."""


@dataclass(frozen=True, slots=True)
class BenchRun:
    """The settings and resources of one benchmark, and its results so far in `results`."""

    bench: str
    pairs: int
    session: Session
    canary: Canary
    sizes: Namespace
    """The options --nodes, --instances and so on. None selects the benchmark's default."""
    results: list[dict[str, Any]] = field(default_factory=list)

    @property
    def directory(self) -> Path:
        """The directory for the benchmark's files, which is removed with the session."""
        return self.session.options.directory

    def cluster(self, **shape: Any) -> AbstractContextManager[Cluster]:
        """Return a context manager for a new cluster. The keywords are those of the `cluster` mark."""
        return closing(self.session.cluster(resolve(**shape), owner=f"cutheal bench {self.bench}"))

    def compare(self, case: BenchCase, measured: Callable[[], float], baseline: Callable[[], float]) -> None:
        """Measure a subject and its baseline with two different functions."""
        self.compare_all([case], lambda: [(measured(), baseline())])

    def compare_inputs[T](
        self, case: BenchCase, measure: Callable[[T], float], measured: T, baseline: T
    ) -> None:
        """Measure a subject and its baseline with the same function."""
        self.compare(case, lambda: measure(measured), lambda: measure(baseline))

    def compare_all(
        self,
        cases: Sequence[BenchCase],
        take_samples: Callable[[], Iterable[SamplePair]],
        description: str = "",
    ) -> None:
        """Take the samples in pairs, so that a busy moment affects the subject and its baseline alike.

        Args:
            cases: The cases that are sampled together.
            take_samples: Returns one pair for each case.
            description: The progress message. The default is the name of the first case.
        """
        countdown = Countdown(self.pairs)
        shown_at = countdown.started_at
        with Progress() as progress:  # It is updated only between samples.
            progress.log(f"{self.bench}: {description or cases[0].name}, {self.pairs} pairs")
            for number in range(1, self.pairs + 1):
                for case, pair in zip(cases, take_samples(), strict=True):
                    case.add(*pair)
                status = f"pair {number} of {self.pairs}, {countdown.advance()}"
                if number == self.pairs or time.monotonic() - shown_at >= INTERIM_INTERVAL_REAL_S:
                    shown_at = time.monotonic()
                    for case in cases:
                        progress.log(f"  {case.summary()} ({status})")
                else:
                    progress.update(status)
        self.record(cases, countdown.started_at)

    def record(self, cases: Sequence[BenchCase], started_at: float) -> None:
        """Add cases to the results. Their samples were taken since this CLOCK_MONOTONIC time."""
        for case in cases:
            case.stall_real_s = self.canary.worst_since(started_at)
            self.results.append(case.as_json(self.bench))


def duration_ms(action: Callable[[], object]) -> float:
    """Return the duration of a call in wall-clock milliseconds."""
    started_at = time.monotonic()
    action()
    return (time.monotonic() - started_at) * 1000


def wait_real_s(real_s: float, description: str) -> None:
    """Wait for a fixed duration. `description` names the purpose of the wait."""
    moment = time.monotonic() + real_s
    wait_for(description, time.monotonic, lambda now: now >= moment, real_s + 1)
