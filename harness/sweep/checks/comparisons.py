"""Runs every check that compares a run that has a fault with its controls."""

from collections.abc import Collection, Sequence

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks import calls, effects, pacing, recovery, retries
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.results import FindingKind


def check_run(run: Run, controls: Sequence[Run], housekeeping: Collection[str]) -> list[Suspect]:
    """Return what looks wrong in a run.

    Args:
        run: The run with the fault.
        controls: Runs of the same test without a fault.
        housekeeping: The labels of writes that are not the purpose of any request, such as a visit counter's.

    """
    if run.faulted is None or not controls:
        return []
    housekeeping = set(map(effects.without_schema, housekeeping))
    altered = retries.altered_retry(run, controls)
    suspects = [
        *effects.check_operation(run, controls, housekeeping),
        *calls.check_call(run, controls, housekeeping),
        altered,
        *pacing.retry_storms(run, controls[-1]),
        pacing.early_retry(run, controls[-1]),
        recovery.stuck_lock(run, controls[-1]),
        recovery.ended_background_work(run, controls),
    ]
    excused = {
        FindingKind.PARTIAL_WRITE: run.fault is SweepFault.REFUSE,  # Nothing can be undone during an outage.
        FindingKind.DUPLICATE_WRITE: altered is not None,
    }
    return [suspect for suspect in suspects if suspect is not None and not excused.get(suspect.kind)]


def needs_second_control(run: Run, controls: Sequence[Run]) -> bool:
    """Return whether a run may look right only because one control cannot show what varies by itself."""
    return effects.depends_on_location(run, controls) or calls.depends_on_value(run, controls)
