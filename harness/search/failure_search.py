"""The search behind `cutheal explore`: runs schedules until one fails, and decides which failures count.

A consistency violation always counts. Any other failure on a reused or accelerated cluster, and a timeout on
a stalled machine, counts only if a new cluster reproduces it. Every run that does not count is set aside with
its cause and its bundle.
"""

import math
import secrets
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain, repeat
from typing import Protocol

from msgspec import UNSET
from msgspec.structs import replace

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nemesis.run_request import ALL_KINDS, RunRequest
from cutheal.harness.search.exhaustive import exhaustive_requests
from cutheal.harness.search.failure_rate import FailureRate
from cutheal.harness.search.novelty import NoveltySearch
from cutheal.harness.search.rare_lines import (
    DEFAULT_DELAY_SCHEDULES,
    DEFAULT_SHARE,
    ON_LOG,
    SELECTED_SHARE,
    RareLineSearch,
)
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.tally import Tally
from cutheal.harness.search.time_limits import DEFAULT_BUDGET_REAL_S, TimeLimits

SEED_COUNT = 2**32
"""A search draws its seed from this many, and accepts every one of them back."""

REPRODUCTION_ATTEMPTS = 3
"""How many new clusters get a chance to reproduce a failure."""

FAULT_FREE_RUNS_PER_SCHEDULE = 3
"""By the rule of three, a test that fails once in N runs passes 3 N runs with a probability of only 5 %."""

MIN_FAULT_FREE_RUNS = 5
MAX_FAULT_FREE_RUNS = 30

NOT_ON_NEW_CLUSTER = "failed on a reused or accelerated cluster, and was not reproduced on a new one"
ON_BUSY_MACHINE = "timed out on a busy machine, and was not reproduced"
BEFORE_FAULTS = "failed before the first fault"


class Runner(Protocol):
    """The interface that `PytestRunner` and `DeterministicRunner` share."""

    def run_all(self, requests: Iterable[RunRequest], deadline: float) -> Iterator[RunReport]:
        """Run the test once for each request, and yield the reports as the runs finish, until a deadline."""


class Peers(Protocol):
    """The other machines of a distributed search."""

    def share(self, run: RunReport) -> None:
        """Send a novel run to the other machines."""

    def receive_shared(self) -> Iterator[RunReport]:
        """Yield the runs that the other machines have sent since the last call."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SearchOptions:
    """The options of `cutheal explore` that determine which schedules are tried.

    Args:
        budget_real_s: The time limit. The default is five minutes, or no limit for an exhaustive search.
        seed: A seed that makes the sequence of schedules repeatable, which disables the novelty feedback.
        faults: The fault kinds that replace those of the test.
        targets: The nodes that replace the `nodes=` of the test.
        is_exhaustive: Whether to enumerate all partitions instead of sampling schedules.
        is_deterministic: Whether the runs happen in the deterministic kernel.
        started: The `monotonic()` time at which the command started.

    """

    budget_real_s: float | None = None
    seed: int | None = None
    faults: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    is_exhaustive: bool = False
    is_deterministic: bool = False
    started: float = field(default_factory=monotonic)

    @property
    def limits(self) -> TimeLimits:
        """The deadlines of the command."""
        default_real_s = math.inf if self.is_exhaustive else DEFAULT_BUDGET_REAL_S
        return TimeLimits(self.budget_real_s or default_real_s, self.started)

    @property
    def timed_kinds(self) -> tuple[str, ...]:
        """The kinds that replace those of the test. `on-log` is none, because it only adds to the others."""
        return tuple(kind for kind in self.faults if kind != ON_LOG)

    @property
    def trigger_share(self) -> float:
        """The share of schedules with a fault at a rare log line. Such schedules depend on earlier runs."""
        if ON_LOG in self.faults:
            return SELECTED_SHARE
        is_repeatable = self.seed is not None or self.is_deterministic
        return DEFAULT_SHARE if self.faults in ((), ALL_KINDS) and not is_repeatable else 0.0


@dataclass(slots=True)
class _Unconfirmed:
    """A failure that is set aside unless one of the remaining runs reproduces it."""

    run: RunReport
    cause: str
    runs_left: int
    is_attempted: bool = False


class FailureSearch:
    """Looks for a run that fails. One fault-free run goes on in parallel with the first schedules.

    Args:
        runner: Runs the test.
        options: Determine which schedules are tried, and for how long.
        on_progress: Receives a progress line after each run.
        peers: The other machines of the search, if there are any.

    Attributes:
        baseline: The first fault-free run.
        found: The failure that the search found.
        repeats: How often a violation was reproduced on a `new` cluster, and on one `aged` like its own.
        fault_free_runs: The runs that show whether the failure needs faults.

    """

    def __init__(
        self,
        runner: Runner,
        options: SearchOptions,
        on_progress: Callable[[str], object],
        peers: Peers | None = None,
    ) -> None:
        self._runner = runner
        self._options = options
        self._on_progress = on_progress
        self._peers = peers
        self._limits = options.limits
        template = RunRequest(
            faults=options.timed_kinds,
            add_restarts=not options.timed_kinds,
            allow_shortcuts=not options.is_deterministic,
            targets=options.targets or UNSET,
        )
        self._fault_free_request = replace(template, fault_free=True)
        template = replace(template, aim_at_leader=UNSET if options.timed_kinds else "if-declared")
        self.seed = secrets.randbelow(SEED_COUNT) if options.seed is None else options.seed
        self._novelty = NoveltySearch(self.seed, template=template, learns=options.seed is None)
        trigger_delay = 0 if ON_LOG in options.faults else DEFAULT_DELAY_SCHEDULES
        self._rare_lines = RareLineSearch(self.seed, options.trigger_share, trigger_delay)
        self._confirmations: deque[RunRequest] = deque()
        self._unconfirmed: dict[RunRequest, _Unconfirmed] = {}
        """The key is the request that tries to reproduce the failure."""
        self.tally = Tally()
        self.baseline: RunReport | None = None
        self.found: RunReport | None = None
        self.repeats: dict[str, FailureRate] = {}
        self.fault_free_runs: list[RunReport] = []

    def find_failure(self, on_found: Callable[[RunReport], object] = lambda _: None) -> RunReport | None:
        """Search, and return the run that fails, if any. `on_found` receives it as soon as it is known."""
        try:
            for run in self._runs():
                if run.request == self._fault_free_request:
                    self.baseline = run
                    counts_as_failure = run.is_violation
                else:
                    counts_as_failure = self._examine(run)
                    self._on_progress(str(self.tally))
                if counts_as_failure and self._is_most_serious(run):
                    self.found = run
                    on_found(run)
                if self.baseline is not None and (self.found or not self.is_explorable):
                    break
        finally:
            self.tally.ended = monotonic()
            for request in list(self._unconfirmed):
                self._set_aside_unconfirmed(request)
        return self.found

    @property
    def is_explorable(self) -> bool:
        """Whether the test passes without faults, and has a block in which they can be injected."""
        baseline = self.baseline
        return baseline is not None and baseline.outcome is RunOutcome.PASSED and bool(baseline.plans)

    @property
    def needs_faults(self) -> bool | None:
        """Whether the failure occurs only under faults, or None if too few fault-free runs tell."""
        if any(run.outcome is RunOutcome.FAILED for run in self.fault_free_runs):
            return False
        has_evidence = self.found is not None and len(self.fault_free_runs) >= self._convincing_run_count()
        return True if has_evidence else None

    def investigate(self, found: RunReport) -> None:
        """Find out whether a failure repeats and whether it needs faults, in at most one more budget."""
        started = monotonic()
        time_left_real_s = min(self._limits.budget_real_s, self._limits.last_start - started)
        if self.baseline is not None and self.baseline.is_conclusive:
            self.fault_free_runs.append(self.baseline)
        if found.is_violation:
            self._repeat_violation(found, started + time_left_real_s / 2)
        if self.is_explorable:
            self._run_without_faults(found, started + time_left_real_s)

    def _convincing_run_count(self) -> int:
        """Return how many fault-free runs must pass, given how rarely the runs with faults have failed."""
        runs_per_failure = [self.tally.runs - self.tally.set_aside_runs]
        runs_per_failure += [math.ceil(1 / rate.fraction) for rate in self.repeats.values() if rate.failed]
        return max(MIN_FAULT_FREE_RUNS, FAULT_FREE_RUNS_PER_SCHEDULE * min(runs_per_failure))

    def _is_most_serious(self, failure: RunReport) -> bool:
        return self.found is None or (failure.is_violation and not self.found.is_violation)

    def _runs(self) -> Iterator[RunReport]:
        requests: Iterable[RunRequest]
        if self._options.is_exhaustive:
            # The baseline has to finish first, because its plans name the nodes to partition.
            yield from self._run_to_the_end([self._fault_free_request])
            requests = exhaustive_requests(self.baseline.plans if self.baseline else ())
        else:
            requests = chain([self._fault_free_request], self._rare_lines.mix_into(self._novelty))
        deadline = min(self.tally.started + self._limits.budget_real_s, self._limits.last_start)
        # However small the budget is, it allows one run without faults and one with them.
        requests = _until(self.tally.shortcut_failures.restrict(requests), deadline, at_least=2)
        yield from self._run_to_the_end(self._confirmations_first(requests))
        while self._confirmations and not self.tally.unfinished_runs:
            yield from self._run_to_the_end(self._pending_confirmations())

    def _run_to_the_end(self, requests: Iterable[RunRequest]) -> Iterator[RunReport]:
        """Yield the reports, and count the runs that are abandoned, since a hang may be the bug."""
        unfinished = 0

        def counted() -> Iterator[RunRequest]:
            nonlocal unfinished
            for request in requests:
                unfinished += 1
                yield request

        for run in self._runner.run_all(counted(), self._limits.abandon_at):
            unfinished -= 1
            yield run
        self.tally.unfinished_runs += max(0, unfinished)

    def _run_until(self, requests: Iterable[RunRequest], deadline: float) -> Iterator[RunReport]:
        """Start runs until a deadline, or just one if that has passed and the command has time left."""
        at_least = 1 if monotonic() < self._limits.last_start else self._limits.runs_per_step_min
        return self._runner.run_all(_until(requests, deadline, at_least), self._limits.abandon_at)

    def _confirmations_first(self, requests: Iterable[RunRequest]) -> Iterator[RunRequest]:
        for request in requests:
            yield from self._pending_confirmations()
            yield request

    def _pending_confirmations(self) -> Iterator[RunRequest]:
        while self._confirmations:
            request = self._confirmations.popleft()
            unconfirmed = self._unconfirmed.get(request)
            # The first attempt decides the verdict, so it is made however late it is.
            if unconfirmed and (not unconfirmed.is_attempted or monotonic() < self._limits.last_start):
                unconfirmed.is_attempted = True
                yield request

    def _examine(self, run: RunReport) -> bool:
        """Count a run, learn from it, and return whether it is a failure that counts."""
        self._learn(run)
        self.tally.add(run)
        if run.is_violation:
            return True
        unconfirmed = self._unconfirmed.get(run.request)
        if not run.is_conclusive:
            self.tally.put_aside(run, run.message or run.outcome)
        elif run.outcome is RunOutcome.PASSED:
            pass
        elif not run.played:
            self.tally.put_aside(run, f"{BEFORE_FAULTS}: {run.message}")
        elif run.used_shortcuts:
            self._request_confirmation(run, NOT_ON_NEW_CLUSTER, REPRODUCTION_ATTEMPTS)
            return False
        elif run.timed_out_in_stall and unconfirmed is None:
            self._request_confirmation(run, ON_BUSY_MACHINE, attempts=1)
            return False
        elif run.timed_out_in_stall and unconfirmed is not None and unconfirmed.run.reason != run.reason:
            self.tally.put_aside(run, f"{ON_BUSY_MACHINE}: {run.reason}")
        else:
            self._unconfirmed.pop(run.request, None)
            return True
        if unconfirmed is not None:  # This run was an attempt to reproduce a failure, and did not.
            unconfirmed.runs_left -= 1
            if not unconfirmed.runs_left:
                self._set_aside_unconfirmed(run.request)
        return False

    def _learn(self, run: RunReport) -> None:
        self._rare_lines.learn(run)
        if self._peers is None:
            self._novelty.learn(run)
            return
        # Learn from the other machines first: what one of them has seen is not novel here.
        for shared_run in self._peers.receive_shared():
            self._novelty.learn(shared_run)
        if self._novelty.learn(run):
            self._peers.share(run)

    def _request_confirmation(self, run: RunReport, cause: str, attempts: int) -> None:
        request = _on_new_cluster(run)
        self._unconfirmed[request] = _Unconfirmed(run, cause, attempts)
        self._confirmations.extend([request] * attempts)

    def _set_aside_unconfirmed(self, request: RunRequest) -> None:
        unconfirmed = self._unconfirmed.pop(request)
        self.tally.put_aside(unconfirmed.run, f"{unconfirmed.cause}: {unconfirmed.run.reason}")

    def _repeat_violation(self, found: RunReport, deadline: float) -> None:
        """Try to reproduce a violation. The result is reported, but the violation stands either way."""
        if self._options.is_deterministic:
            requests = {"new": found.request}  # The kernel's seed is derived from the request.
        else:
            requests = {"new": _on_new_cluster(found)}
        if found.age is not None:
            requests["aged"] = replace(requests["new"], age=found.age)
        for cluster_kind, request in requests.items():
            failed = conclusive = 0
            for run in self._run_until(repeat(request, REPRODUCTION_ATTEMPTS), deadline):
                conclusive += run.is_conclusive
                failed += run.is_violation and run.signature.matches(found.signature)
                self.repeats[cluster_kind] = FailureRate(failed, conclusive)
                self._on_progress(f"trying to reproduce the violation; runs so far: {conclusive}")
                if failed:
                    break

    def _run_without_faults(self, found: RunReport, deadline: float) -> None:
        """Run the test without faults until it fails too, has passed often enough, or the time is up."""
        template = self._fault_free_request
        counted_runs = self.tally.runs - self.tally.set_aside_runs
        count = min(
            MAX_FAULT_FREE_RUNS, max(MIN_FAULT_FREE_RUNS, FAULT_FREE_RUNS_PER_SCHEDULE * counted_runs)
        )
        if self._options.is_deterministic:  # Each run takes a minute of CPU time.
            count = 1
        elif found.age is not None and found.age.earlier:  # The cluster's age alone may be the cause.
            template = replace(_on_new_cluster(found), fault_free=True, age=found.age)
            count = MIN_FAULT_FREE_RUNS
            self.fault_free_runs.clear()
        runs = self.fault_free_runs
        planned = len(runs) + count
        allow_shortcuts = template.allow_shortcuts
        # The clients of the failed run come first, because they alone may cause the failure. The generator
        # is lazy, so it sees changes to `allow_shortcuts`.
        requests = (
            replace(template, client_seed=found.request.client_seed + offset, allow_shortcuts=allow_shortcuts)
            for offset in range(count)
        )
        for run in self._run_until(requests, deadline):
            has_failed = run.outcome is RunOutcome.FAILED
            if has_failed and run.used_shortcuts and not _is_fault_free_violation(run):
                allow_shortcuts = False
            elif run.is_conclusive and not run.timed_out_in_stall:
                runs.append(run)
                if has_failed:
                    return
            self._on_progress(
                f"checking whether it needs faults: {len(runs)} of {planned} fault-free runs done"
            )


def _until(requests: Iterable[RunRequest], deadline: float, at_least: int) -> Iterator[RunRequest]:
    """Yield requests until a `monotonic()` deadline has passed, but always the first few."""
    for index, request in enumerate(requests):
        if index >= at_least and monotonic() >= deadline:
            return
        yield request


def _on_new_cluster(run: RunReport) -> RunRequest:
    return replace(run.request, schedules=run.played, seed=None, allow_shortcuts=False)


def _is_fault_free_violation(run: RunReport) -> bool:
    """Return whether a checker rejected a fault-free run whose cluster has never seen a fault."""
    earlier_runs = run.age.earlier if run.age else ()
    had_faults = any(schedule.faults for earlier in earlier_runs for schedule in earlier.blocks)
    return run.is_violation and not had_faults
