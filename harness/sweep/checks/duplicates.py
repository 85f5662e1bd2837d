"""Finds a write that was repeated, after which the servers hold more than they do without the fault."""

from collections.abc import Sequence

from cutheal.harness.sweep.checks.executions import Execution
from cutheal.harness.sweep.checks.retries import describe_retry, find_repeated_write
from cutheal.harness.sweep.checks.suspects import Suspect, shared_frame
from cutheal.harness.sweep.effects.changes import Action, Effect
from cutheal.harness.sweep.effects.comparison import Comparison, compare, select
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.effects.phrases import describe, describe_excess
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import BODY


def duplicate_write(run: Run, control_runs: Sequence[Run], exemptions: Exemptions) -> Suspect | None:
    """Check a whole web request or a whole body, because a retry may be in another thread or a later call."""
    assert run.faulted is not None
    whole = Execution(run, run.faulted.operation, exemptions)
    controls = [
        Execution(other, operation, exemptions)
        for other in control_runs
        if (operation := other.counterpart(whole.operation))
    ]
    if not controls or (whole.operation.number == BODY and run.outcome == "hung"):  # It has no final effect.
        return None
    repeat = find_repeated_write(run, controls[-1].operation)
    if repeat is None:
        return None
    comparison = compare(whole.whole_effect(), [control.whole_effect() for control in controls])
    if comparison.excess:
        effect = describe_excess(comparison)
    elif leftover := _leftover(whole, controls, comparison):
        effect = f"{describe(leftover)}, which the test does not remove"
    else:
        return None
    retrier = shared_frame(run.faulted, repeat)
    explanation = (describe_retry(run, repeat, retrier), f"{effect} in {whole.name}")
    return Suspect(FindingKind.DUPLICATE_WRITE, run, explanation, repeat, retrier, controls[-1].operation)


def _leftover(whole: Execution, controls: Sequence[Execution], comparison: Comparison) -> Effect:
    """A test that deletes what it has created has no effect, so a duplicate is all that remains."""
    is_read = all(control.has_read_tables for control in controls)
    if whole.operation.number != BODY or not whole.run.has_passed or not is_read:
        return Effect()
    labels = {write.label for write in controls[-1].writes}
    return select(comparison.novel, lambda change: change.action is Action.INSERT and change.label in labels)
