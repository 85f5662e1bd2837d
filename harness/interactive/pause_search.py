"""Finds out which of the user's pauses between commands a generated test needs.

Most pauses are only thinking time, so the search first runs the test without them. If a response differs from
the session's, it restores the pauses, with a growing limit on their length. It then removes them greedily,
one at a time, as long as the responses stay the same.

Pauses around the end of a fault are always kept. They may make no difference while the bug exists, but the
fixed program needs them to recover.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import count, pairwise
from pathlib import Path

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.commands import Heal, Restart, Resume
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.interactive.expected_responses import ANY, generalize_responses
from cutheal.harness.interactive.generated_test import GeneratedTest
from cutheal.harness.interactive.node_requests import NodeResponse
from cutheal.harness.interactive.recorded_session import ExecutedCommand
from cutheal.harness.interactive.response_recorder import recorded_responses
from cutheal.harness.search.fault_script import round_duration
from cutheal.harness.search.pytest_runner import PytestRunner
from cutheal.harness.search.run_protocol import RunOutcome

RUNS_PER_TRIAL = 2

PAUSE_LIMITS_REAL_S = (1.0, 5.0, 25.0)
"""The longest pause in each successive attempt. There is a limit because the user may have taken a break."""

TOTAL_PAUSE_MAX_REAL_S = 60.0
"""An attempt whose pauses add up to more than this is skipped."""

DELIBERATE_PAUSE_MIN_REAL_S = 1.0
"""Around the end of a fault, a pause of at least this length counts as deliberate."""

RECOVERY_PAUSE_MAX_REAL_S = 3.0
"""How much of the deliberate pauses is kept before the end of a fault, and how much after it."""

SHRINK_BUDGET_REAL_S = 20.0
"""How long the search tries to remove single pauses. The user is waiting at the prompt meanwhile."""

Pauses = tuple[float, ...]
"""The scaled seconds to wait before each command."""


class PauseSearch:
    """Runs a generated test with different pauses, and compares its responses with the session's."""

    def __init__(
        self,
        test: GeneratedTest,
        runner: PytestRunner,
        scratch_directory: Path,
        session_responses: Sequence[NodeResponse],
    ) -> None:
        self._test = test
        self._runner = runner
        self._scratch_directory = scratch_directory
        self._session_responses = session_responses
        self._run_numbers = count()
        self._trial_numbers = count(1)
        self._has_reproduced = False
        self.on_trial: Callable[[int], None] = lambda _: None
        """Called with the number of each trial as it begins."""
        self.expected_responses = list(session_responses)
        """What the session's responses have in common with those of the best trial so far."""

    def find_pauses(self, executed: Sequence[ExecutedCommand], time_scale: float) -> Pauses:
        """Return the fewest pauses that reproduce the session's responses, or the minimum if none do."""
        candidates = _candidate_pauses(executed, time_scale)
        minimum = candidates[0]
        pauses_s = next(filter(self._reproduces_session, candidates), minimum)
        deadline = monotonic() + SHRINK_BUDGET_REAL_S
        for index, minimum_s in enumerate(minimum):
            shorter = (*pauses_s[:index], minimum_s, *pauses_s[index + 1 :])
            already_tried = shorter in (minimum, pauses_s)
            if not already_tried and monotonic() < deadline and self._reproduces_session(shorter):
                pauses_s = shorter
        return pauses_s

    def generalize_further(self, pauses_s: Pauses) -> None:
        """Run one more trial, and stop expecting the values that differ in it."""
        if trial_responses := self._run_trial(pauses_s):
            common = generalize_responses([self.expected_responses, *trial_responses])
            if _has_assertions(common):
                self.expected_responses = common

    def _reproduces_session(self, pauses_s: Pauses) -> bool:
        """Run a trial, update `expected_responses`, and return whether it got the session's responses."""
        trial_responses = self._run_trial(pauses_s)
        if trial_responses is None:
            return False
        common = generalize_responses([self._session_responses, *trial_responses])
        if not _has_assertions(common):
            return False
        is_reproduced = generalize_responses(trial_responses) == self._session_responses
        if is_reproduced or not self._has_reproduced:
            self.expected_responses = common
        self._has_reproduced |= is_reproduced
        return is_reproduced

    def _run_trial(self, pauses_s: Pauses) -> list[list[NodeResponse]] | None:
        """Return the responses of each run, or None if a run failed."""
        self.on_trial(next(self._trial_numbers))
        directories = [self._scratch_directory / str(next(self._run_numbers)) for _ in range(RUNS_PER_TRIAL)]
        run_requests = []
        for directory in directories:
            directory.mkdir()
            run_requests.append(RunRequest(source=self._test.recording_source(pauses_s, directory)))
        if {run.outcome for run in self._runner.run_all(run_requests)} != {RunOutcome.PASSED}:
            return None
        return [recorded_responses(directory) for directory in directories]


def _has_assertions(responses: Sequence[NodeResponse]) -> bool:
    """Return whether a test would have something left to assert about every request."""
    return not any(response.status is ANY or response.error is ANY for response in responses)


def _candidate_pauses(executed: Sequence[ExecutedCommand], time_scale: float) -> list[Pauses]:
    """Return the distinct attempts, shortest first. The first has only the recovery pauses."""
    actual_real_s = [0.0]
    for previous, following in pairwise(executed):
        actual_real_s.append(max(0.0, following.start_real_ms - previous.end_real_ms) / 1000)
    minimum_real_s = list(recovery_pauses([entry.command for entry in executed], actual_real_s))
    attempts = [minimum_real_s]
    for limit in PAUSE_LIMITS_REAL_S:
        attempt = [
            max(minimum, min(actual, limit))
            for minimum, actual in zip(minimum_real_s, actual_real_s, strict=True)
        ]
        if sum(attempt) <= TOTAL_PAUSE_MAX_REAL_S:
            attempts.append(attempt)
    scaled = [tuple(round_duration(real_s / time_scale) for real_s in attempt) for attempt in attempts]
    return list(dict.fromkeys(scaled))


def recovery_pauses(commands: Sequence[ClusterCommand], pauses_real_s: Sequence[float]) -> Iterator[float]:
    """Yield how much of the pause before each command is always kept, in wall-clock seconds.

    The pause before a fault ends gives the fault its duration. The pauses after it share one budget, and give
    the system time to recover.
    """
    budget_real_s = 0.0
    for command, pause_real_s in zip(commands, pauses_real_s, strict=True):
        deliberate_real_s = pause_real_s if pause_real_s >= DELIBERATE_PAUSE_MIN_REAL_S else 0.0
        if isinstance(command, Heal | Restart | Resume):
            kept_real_s = min(deliberate_real_s, RECOVERY_PAUSE_MAX_REAL_S)
            budget_real_s = RECOVERY_PAUSE_MAX_REAL_S
        else:
            kept_real_s = min(deliberate_real_s, budget_real_s)
            budget_real_s -= kept_real_s
        yield kept_real_s
