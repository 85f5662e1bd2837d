"""The test oracle for delta debugging: decides whether a smaller variant of a test still fails.

Tests of real processes are not deterministic, so a single failure proves little. A variant is accepted only
if it fails with the same signature, fails about as often as before, and passes without its faults.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, repeat
from math import ceil, inf

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.search.failure_rate import FailureRate
from cutheal.harness.search.failure_signature import FailureSignature
from cutheal.harness.search.pytest_runner import PytestRunner
from cutheal.harness.search.run_protocol import RunOutcome, RunReport

RELIABLE_RATE = 0.9
"""A variant that fails at least this often is accepted even if the previous one always failed."""

ACCEPTABLE_RATE = 0.8
"""If the smallest test fails less often than this, a longer but more reliable test is preferred."""

EXPECTED_FAILURES = 2
"""A variant is rerun often enough to expect this many failures at the current failure rate."""

RUNS_PER_ESTIMATE = 4
"""The number of runs from which a failure rate is estimated."""

ATTEMPTS_PER_WORKER = 3
"""How many times each worker runs a test before we conclude that it does not fail."""

AFFORDABLE_RUN_FRACTION = 0.1
"""The share of the whole budget that one run may take."""

FINAL_RUNS_MARGIN = 1.5
"""The factor by which the final runs may be slower than those during the search."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate[Variant]:
    """A variant of a failed test that the oracle can evaluate.

    Args:
        variant: The caller's own representation, such as a script or a schedule.
        request: The request that runs the variant.
        control: The request that runs it without faults, which must pass.
        other_signatures: Signatures that count as the same failure, in addition to the original one.
        min_rate: The failure rate that it must reach, however rarely the original test failed.

    """

    variant: Variant
    request: RunRequest
    control: RunRequest
    other_signatures: set[FailureSignature] = field(default_factory=set)
    min_rate: float = 0.0


class ShrinkOracle:
    """Runs candidates and compares their failures with the original failure.

    Args:
        runner: Runs the test.
        workers: The number of runs that can go on in parallel.
        deadline: The `monotonic()` time by which the search and the final runs must be over.
        signature: The original failure. By default, it is the most common failure of the first runs.
        final_runs: How many runs follow the search in a new pytest process. Time is reserved for them.
        on_progress: Receives a progress line after each run.

    Attributes:
        runs: All runs so far.
        rate: The failure rate of the candidate that was accepted last.
        always_fails_differently: Whether the last runs of `most_reliable` all failed, but in another way.
        startup_real_s: How long a new pytest process takes to start. The caller measures this.

    """

    def __init__(
        self,
        runner: PytestRunner,
        workers: int,
        *,
        deadline: float = inf,
        signature: FailureSignature | None = None,
        final_runs: int = 0,
        on_progress: Callable[[str], object] = lambda _: None,
    ) -> None:
        self._runner = runner
        self._workers = workers
        self._started = monotonic()
        self._deadline = deadline
        self._final_batches = ceil(final_runs / workers)
        self._on_progress = on_progress
        self._failing_run_real_s = 0.0
        """A decaying maximum of the durations of failed runs."""
        self._last_conclusive: dict[RunRequest, RunReport] = {}
        self._equivalent_signatures: set[FailureSignature] = set()
        self.signature = signature
        self.runs: list[RunReport] = []
        self.rate = FailureRate(0, 0)
        self.always_fails_differently = False
        self.startup_real_s = 0.0

    def most_reliable[Variant](
        self, candidates: Sequence[Candidate[Variant]], attempts: int = ATTEMPTS_PER_WORKER
    ) -> Candidate[Variant] | None:
        """Return the candidate that fails most often, or None if none fails before the time is up."""
        self.always_fails_differently = False
        copies = ceil(self._workers / len(candidates))  # This keeps every worker busy.
        requests = [candidate.request for candidate in candidates] * copies
        for _ in range(attempts):
            runs = self._run(requests)
            self.signature = self.signature or _most_common_signature(runs)
            if failing := [candidate for candidate in candidates if self._count_failures(runs, candidate)]:
                best, self.rate = max(self._estimate_rates(failing, runs), key=lambda pair: pair[1].fraction)
                return best
            outcomes = {run.outcome for run in runs if run.is_conclusive}
            self.always_fails_differently = outcomes == {RunOutcome.FAILED}
            if self.is_out_of_time or self.always_fails_differently:
                break
        return None

    def best_in_few_runs[Variant](
        self, candidates: Sequence[Candidate[Variant]]
    ) -> Candidate[Variant] | None:
        """Return the candidate that fails most often, for long runs that `first_failing` cannot afford.

        It has to reach its `min_rate` or the current failure rate, whichever is lower.
        """
        copies = ceil(self._workers / len(candidates))
        runs = self._run([candidate.request for candidate in candidates] * copies)
        ranked = sorted(candidates, key=lambda candidate: -self._failure_rate(runs, candidate).fraction)
        for candidate in ranked:
            if not self._count_failures(runs, candidate) or self.is_out_of_time:
                break
            runs += self._run([candidate.control, *repeat(candidate.request, RUNS_PER_ESTIMATE - 1)])
            rate = self._failure_rate(runs, candidate)
            if self._needs_faults(candidate) and rate.fraction >= min(candidate.min_rate, self.rate.fraction):
                self.rate = rate
                return candidate
        return None

    def sample[Variant](self, candidates: Sequence[Candidate[Variant]]) -> None:
        """Run a few candidates as often as there are workers for, so that a rare failure shows."""
        if candidates:
            self._run([candidate.request for candidate in candidates] * (self._workers // len(candidates)))

    def has_failed[Variant](self, candidate: Candidate[Variant]) -> bool:
        """Return whether any run of a candidate so far has reproduced the original failure."""
        return self._count_failures(self.runs, candidate) > 0

    def first_failing[Variant](self, candidates: Iterable[Candidate[Variant]]) -> Candidate[Variant] | None:
        """Return the first candidate that is confirmed to fail, or None if none is before the time is up."""
        remaining = iter(candidates)
        while not self.is_out_of_time and (batch := list(islice(remaining, self._workers))):
            # Screen the whole batch with one run each, and spend more runs only on those that failed.
            requests = dict.fromkeys(candidate.request for candidate in batch)
            self._run([request for request in requests if self._needs_run(request)])
            known = self._last_conclusive.values()
            suspects = [candidate for candidate in batch if self._count_failures(known, candidate)]
            if confirmed := self._first_confirmed(suspects):
                return confirmed
        return None

    def shrink[Variant](
        self,
        variant: Variant,
        smaller: Callable[[Variant], Iterable[Candidate[Variant]]],
        on_step: Callable[[Variant], object] = lambda _: None,
    ) -> Variant:
        """Greedily move to smaller failing variants until there is none. `on_step` receives each of them."""
        while (candidate := self.first_failing(smaller(variant))) is not None:
            variant = candidate.variant
            on_step(variant)
        return variant

    @property
    def is_out_of_time(self) -> bool:
        """Whether the remaining time is needed for the final runs."""
        return monotonic() >= self._search_deadline

    @property
    def affordable_run_real_s(self) -> float:
        """How long a variant may take, so that there is time to confirm it and for the final runs."""
        return AFFORDABLE_RUN_FRACTION * (self._deadline - self._started)

    @property
    def affordable_growth(self) -> float:
        """The factor by which a failing run may become longer, so that the final runs still end in time."""
        final_runs_real_s = FINAL_RUNS_MARGIN * self._final_batches * self._failing_run_real_s
        remaining_real_s = self._deadline - monotonic() - self.startup_real_s
        return max(1.0, remaining_real_s / final_runs_real_s) if final_runs_real_s else inf

    @property
    def reproductions(self) -> FailureRate:
        """In how many of all runs so far the original failure came back."""
        signatures = self._equivalent_signatures | ({self.signature} if self.signature else set())
        return FailureRate(sum(_fails_with(run, signatures) for run in self.runs), len(self.runs))

    def last_error_message(self, request: RunRequest) -> str | None:
        """Return the message of the latest failed run of a request, if there was one."""
        for run in reversed(self.runs):
            if run.request == request and run.outcome is RunOutcome.FAILED:
                return run.message
        return None

    def why_inconclusive(self) -> str | None:
        """If all runs were inconclusive, return the cause of the last one."""
        if not self.runs or any(run.is_conclusive for run in self.runs):
            return None
        last = self.runs[-1]
        return f"{len(self.runs)} runs were inconclusive: {last.message or last.outcome}"

    @property
    def _search_deadline(self) -> float:
        """The time at which the final runs must start. They get at most a third of the whole budget."""
        if self._deadline == inf:
            return inf
        final_runs_real_s = self.startup_real_s + self._final_batches * self._failing_run_real_s
        budget_real_s = self._deadline - self._started
        return self._deadline - min(FINAL_RUNS_MARGIN * final_runs_real_s, budget_real_s / 3)

    def _needs_run(self, request: RunRequest) -> bool:
        """Return whether a request has no result that can be reused. Results of a flaky test never can."""
        return request not in self._last_conclusive or self.rate.fraction < 1

    def _run(self, requests: Iterable[RunRequest]) -> list[RunReport]:
        runs = []
        for run in self._runner.run_all(requests, self._search_deadline):
            runs.append(run)
            if run.is_conclusive:
                self._last_conclusive[run.request] = run
            if run.outcome is RunOutcome.FAILED:
                self._failing_run_real_s = max(run.took_real_s, self._failing_run_real_s / 2)
            self.runs.append(run)
            self._on_progress(f"runs so far: {len(self.runs)}")
        return runs

    def _estimate_rates[Variant](
        self, candidates: Iterable[Candidate[Variant]], earlier_runs: list[RunReport]
    ) -> Iterator[tuple[Candidate[Variant], FailureRate]]:
        """Yield each candidate with its failure rate, up to the first one that fails reliably."""
        for candidate in candidates:
            run_count = sum(run.request == candidate.request for run in earlier_runs)
            more_runs = self._run(repeat(candidate.request, max(0, RUNS_PER_ESTIMATE - run_count)))
            rate = self._failure_rate(earlier_runs + more_runs, candidate)
            yield candidate, rate
            if rate.fraction >= RELIABLE_RATE:
                return

    def _first_confirmed[Variant](self, suspects: Sequence[Candidate[Variant]]) -> Candidate[Variant] | None:
        """Rerun candidates that have failed once, in groups that keep the workers busy."""
        group_size = max(1, self._workers // RUNS_PER_ESTIMATE)
        for start in range(0, len(suspects), group_size):
            group = suspects[start : start + group_size]
            runs = self._run(self._confirmation_requests(group))
            for candidate in group:
                rate = self._failure_rate(runs, candidate)
                if self._is_acceptable(candidate, rate):
                    if rate.fraction > self.rate.fraction:
                        self.rate = rate
                    return candidate
        return None

    def _confirmation_requests[Variant](self, candidates: Sequence[Candidate[Variant]]) -> list[RunRequest]:
        """Return the controls that have not run yet, and several reruns of each candidate."""
        controls = dict.fromkeys(candidate.control for candidate in candidates)
        requests = [control for control in controls if control not in self._last_conclusive]
        assumed_rate = max(self.rate.fraction, 1 / RUNS_PER_ESTIMATE)
        spare_workers = min(self._workers, RUNS_PER_ESTIMATE) - len(requests)
        reruns = max(ceil(EXPECTED_FAILURES / assumed_rate), spare_workers)
        for candidate in candidates:
            requests += [candidate.request] * reruns
        return requests

    def _is_acceptable[Variant](self, candidate: Candidate[Variant], rate: FailureRate) -> bool:
        """Return whether a candidate fails as often as the previous one, and only because of its faults."""
        required_rate = max(candidate.min_rate, min(RELIABLE_RATE, self.rate.fraction))
        return self._needs_faults(candidate) and rate.failed > 0 and rate.fraction >= required_rate

    def _needs_faults[Variant](self, candidate: Candidate[Variant]) -> bool:
        control = self._last_conclusive.get(candidate.control)
        return control is not None and control.outcome is RunOutcome.PASSED

    def _failure_rate[Variant](self, runs: Iterable[RunReport], candidate: Candidate[Variant]) -> FailureRate:
        """Return a candidate's failure rate. Inconclusive runs lower it, because they make a poor test."""
        own_runs = [run for run in runs if run.request == candidate.request]
        return FailureRate(self._count_failures(own_runs, candidate), len(own_runs))

    def _count_failures[Variant](self, runs: Iterable[RunReport], candidate: Candidate[Variant]) -> int:
        """Count the runs in which a candidate reproduced the original failure."""
        self._equivalent_signatures |= candidate.other_signatures
        signatures = set(candidate.other_signatures)
        if self.signature is not None:
            signatures.add(self.signature)
        return sum(
            run.request == candidate.request and _fails_with(run, signatures) and _has_requested_size(run)
            for run in runs
        )


def _fails_with(run: RunReport, signatures: Iterable[FailureSignature]) -> bool:
    return run.outcome is RunOutcome.FAILED and any(map(run.signature.matches, signatures))


def _has_requested_size(run: RunReport) -> bool:
    """Return whether the cluster had the requested number of nodes. A test can override that number."""
    node_count = run.request.node_count
    return not node_count or all(len(plan.nodes) == node_count for plan in run.plans)


def _most_common_signature(runs: Iterable[RunReport]) -> FailureSignature | None:
    signatures = Counter(run.signature for run in runs if run.outcome is RunOutcome.FAILED)
    return signatures.most_common(1)[0][0] if signatures else None
