"""Tries the call sites of an operation in forks of a paused test, which saves repeating the test's setup.

A fork only clears a site. Whatever looks suspicious is tried again with the whole test.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from functools import partial

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks.responses import reports_success
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.effects.comparison import compare
from cutheal.harness.sweep.experiments.repetition import ForkedOperation
from cutheal.harness.sweep.experiments.site_experiments import (
    Evidence,
    inject_error_responses,
    inject_resets,
    is_http,
    unexplained,
)
from cutheal.harness.sweep.planning.plan import Occasion, PlannedSite
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.workers.messages import BODY


@dataclass(frozen=True)
class Screened:
    """What the forks have shown at one call site.

    Attributes:
        needs_assertions: Whether the operation recovered from a lost write, so that only the rest of the test
            can tell if a lost reply does harm.

    """

    faults: tuple[SweepFault, ...]
    suspects: list[Suspect]
    needs_assertions: bool


def screen(
    forks: ForkedOperation,
    occasion: Occasion,
    sites: Iterable[PlannedSite],
    housekeeping: Collection[str],
    has_time: Callable[[], bool],
) -> dict[PlannedSite, Screened]:
    """Return what the faults do at each site that a fork reaches, or nothing if forks affect each other."""
    first_control = forks.control()
    screened = {}
    for planned in sites:
        key = planned.candidates[0].fault_key
        if first_control.first_with(key) is None or not has_time():
            continue
        inject = partial(_inject, forks, key)
        resets = inject_resets(inject, lambda _run: [])
        responses = inject_error_responses(inject) if is_http(planned.candidates[0]) else Evidence()
        runs = resets.runs + responses.runs
        if resets.runs and all(request.is_forkable for run in runs for request in run.requests):
            faults = tuple(run.fault for run in runs if run.fault and run.faulted)
            suspects = resets.checked(forks, housekeeping)
            kinds = {suspect.kind for suspect in suspects}
            suspects += unexplained(responses.checked(forks, housekeeping), kinds)
            screened[planned] = Screened(faults, suspects, _needs_assertions(resets, first_control))
    forks.add_control()
    return screened if _is_same(first_control, forks.controls[-1], occasion.number) else {}


def _inject(forks: ForkedOperation, key: str, kind: SweepFault) -> Run:
    return forks.with_fault(FaultSelector(kind=kind, site_key=key))


def _needs_assertions(evidence: Evidence, control_run: Run) -> bool:
    lost_request = evidence.runs[0]
    assert lost_request.faulted is not None
    operation = lost_request.faulted.operation
    if len(evidence.runs) == 1 or operation.number == BODY:
        return False
    control = control_run.counterpart(operation)
    if operation.response is None or control is None or control.response is None:
        return True
    return reports_success(operation.response, [control.response])


def _is_same(first_run: Run, last_run: Run, number: int) -> bool:
    """A fork shares files with the others, and one of them may have changed what the operation does."""
    first, last = first_run.operations.get(number), last_run.operations.get(number)
    if first is None or last is None or not (first_run.has_passed and last_run.has_passed):
        return False
    comparison = compare(last.effect(), [first.effect()]).keeping(lambda change: change.is_countable)
    statuses = {operation.response.status if operation.response else None for operation in (first, last)}
    return len(statuses) == 1 and not (comparison.missing or comparison.excess or comparison.novel)
