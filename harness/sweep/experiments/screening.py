"""Tries the call sites of an operation in forks of a paused test, which saves repeating the test's setup.

A fork only clears a site. Whatever looks suspicious is tried again with the whole test.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks.comparisons import effect_check
from cutheal.harness.sweep.checks.executions import Execution
from cutheal.harness.sweep.checks.outcomes import Outcome
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.effects.comparison import select
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.experiments.evidence import (
    Evidence,
    inject_error_responses,
    inject_resets,
    is_http,
    unexplained,
)
from cutheal.harness.sweep.planning.plan import Trial
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.workers.messages import BODY
from cutheal.harness.sweep.workers.worker_process import RunInFork


@dataclass(frozen=True)
class Screened:
    """What the forks have shown at one call site.

    Attributes:
        needs_assertions: Whether the operation recovered from a lost write, so that only the rest of the test
            can tell if a lost reply does harm.

    """

    faults: tuple[SweepFault, ...]
    suspects: list[Suspect]
    lost_request: Run
    controls: list[Run]
    needs_assertions: bool


def screen(
    run_in_fork: RunInFork, trials: Sequence[Trial], exemptions: Exemptions, has_time: Callable[[], bool]
) -> dict[Trial, Screened]:
    """Return what the faults do at each site that a fork reaches, or nothing if forks affect each other."""
    first_control = run_in_fork(None)
    evidence = {}
    for trial in trials:
        key = trial.candidate.fault_key
        if not first_control.has_passed or first_control.first_with(key) is None or not has_time():
            continue
        inject = partial(_inject, run_in_fork, key)
        resets = inject_resets(inject, lambda _run: [])
        responses = inject_error_responses(inject) if is_http(trial.candidate) else Evidence()
        is_forkable = all(
            request.is_forkable for run in resets.runs + responses.runs for request in run.requests
        )
        if resets.runs and is_forkable and not (resets.has_unfired_fault or responses.has_unfired_fault):
            evidence[trial] = resets, responses
    if not evidence:
        return {}
    controls = [first_control, run_in_fork(None)]
    if not _is_same(controls, trials[0].candidate.occasion.number, exemptions):
        return {}
    return {trial: _judge(*pair, controls, exemptions) for trial, pair in evidence.items()}


def _inject(run_in_fork: RunInFork, key: str, kind: SweepFault) -> Run:
    return run_in_fork(FaultSelector(kind=kind, site_key=key))


def _judge(resets: Evidence, responses: Evidence, controls: list[Run], exemptions: Exemptions) -> Screened:
    faults = tuple(run.fault for run in resets.runs + responses.runs if run.fault)
    suspects = resets.all_suspects(controls, exemptions)
    found = {suspect.kind for suspect in suspects if not suspect.is_note}
    suspects += unexplained(responses.all_suspects(controls, exemptions), found)
    lost_request = resets.runs[0]
    assert lost_request.faulted is not None
    needs_assertions = len(resets.runs) > 1 and lost_request.faulted.operation.number != BODY
    if needs_assertions and (check := effect_check(lost_request, controls, exemptions)):
        needs_assertions = check.outcome is not Outcome.FAILURE and not found
    return Screened(faults, suspects, lost_request, controls, needs_assertions)


def _is_same(controls: Sequence[Run], number: int, exemptions: Exemptions) -> bool:
    """A fork shares files with the others, and one of them may have changed what the operation does."""
    if not all(run.has_passed and number in run.operations for run in controls):
        return False
    first, last = (
        (
            execution.response.status if execution.response else None,
            select(execution.whole_effect(), lambda change: change.is_countable),
        )
        for execution in (Execution(run, run.operations[number], exemptions) for run in controls)
    )
    return first == last
