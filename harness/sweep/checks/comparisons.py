"""Runs every check that compares a run that has a fault with its controls."""

from collections.abc import Sequence

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks import pacing, recovery, responses, retries
from cutheal.harness.sweep.checks.duplicates import duplicate_write
from cutheal.harness.sweep.checks.effects import EffectCheck
from cutheal.harness.sweep.checks.executions import counterpart_in, execution_with
from cutheal.harness.sweep.checks.outcomes import Outcome
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.results import FindingKind


def check_run(run: Run, controls: Sequence[Run], exemptions: Exemptions) -> list[Suspect]:
    """Return what looks wrong in a run, compared with runs of the same test without a fault.

    If one control ran before it and one after, a time that is equal in both is equal in this run too.
    """
    if run.faulted is None or not controls:
        return []
    altered = retries.altered_retry(run, controls)
    suspects = [
        duplicate_write(run, controls, exemptions),
        altered,
        *pacing.retry_storms(run, controls[-1]),
        pacing.early_retry(run, controls[-1]),
        recovery.stuck_lock(run, controls[-1]),
        recovery.ended_background_work(run, controls),
    ]
    if check := effect_check(run, controls, exemptions):
        opened, lost = responses.fails_open(check), responses.error_as_success(check) or check.suspect()
        changed = None if opened or lost else responses.changed_outcome(check)
        suspects += [responses.wrong_status(check), opened, lost, changed]
    excused = {
        FindingKind.PARTIAL_WRITE: run.fault is SweepFault.REFUSE,  # Nothing can be undone during an outage.
        FindingKind.DUPLICATE_WRITE: altered is not None,
    }
    return [suspect for suspect in suspects if suspect is not None and not excused.get(suspect.kind)]


def effect_check(run: Run, control_runs: Sequence[Run], exemptions: Exemptions) -> EffectCheck | None:
    """Pair the operation that got the fault with its controls. Return None unless each has a result."""
    faulted = run.faulted
    if faulted is None or (execution := execution_with(run, faulted, exemptions)) is None:
        return None
    controls = list(filter(None, (counterpart_in(other, execution, faulted) for other in control_runs)))
    statuses = {control.response.status if control.response else None for control in controls}
    return EffectCheck(execution, controls, faulted) if len(statuses) == 1 else None


def needs_second_control(run: Run, controls: Sequence[Run], exemptions: Exemptions) -> bool:
    """Return whether only a second control can tell if another result is an error or a new identifier."""
    check = effect_check(run, controls, exemptions)
    if check is None or check.execution.has_failed:
        return False
    return bool(check.missing) and check.outcome is not Outcome.SUCCESS
