"""Judges the harm of a partial write by what the servers hold after the operation has been made again."""

from collections import Counter
from typing import NamedTuple

from cutheal.harness.sweep.checks.effects import EffectCheck
from cutheal.harness.sweep.checks.executions import Execution, effects_of
from cutheal.harness.sweep.checks.outcomes import Outcome
from cutheal.harness.sweep.effects.changes import Action, Change, Effect
from cutheal.harness.sweep.effects.comparison import select
from cutheal.harness.sweep.effects.phrases import describe
from cutheal.harness.sweep.results import SecondAttempt


class Harm(NamedTuple):
    """What a second attempt has done, and a sentence about it."""

    kind: SecondAttempt
    sentence: str


NOT_MADE = Harm(SecondAttempt.NOT_MADE, "cutheal could not make a second attempt, so the harm is not known")
MADE_UP_LATER = Harm(
    SecondAttempt.COMPLETES, "the missing row is created on first use, and a second attempt creates it"
)


def harm_of(both: EffectCheck) -> Harm:
    """Judge an operation that consists of the attempt with the fault and a second one."""
    execution, usual = both.execution, both.comparison.usual
    effect, *controls = map(_net, effects_of([execution, *both.controls]))
    missing = _net(usual) - effect
    if both.outcome is Outcome.FAILURE and (execution.response or execution.has_failed):
        if execution.response is None and execution.call is not None:
            return Harm(SecondAttempt.FAILS, f"a second attempt raises {execution.call.exception}")
        status, usual_status = (
            item.response and item.response.status for item in (execution, both.controls[-1])
        )
        how = "another redirect" if status == usual_status else f"{status} instead of {usual_status}"
        return Harm(SecondAttempt.FAILS, f"a second attempt is refused: it responds with {how}")
    if lost := select(missing, lambda change: change.is_countable):
        return Harm(
            SecondAttempt.FAILS,
            f"a second attempt does not complete the work: {describe(lost, has_happened=False)}",
        )
    if surplus := _surplus(effect, controls, both):
        return Harm(
            SecondAttempt.LEAVES_DUPLICATES,
            f"a second attempt succeeds, but beyond the usual effect, {describe(surplus)}",
        )
    if values := select(missing, lambda change: change.action is Action.STORE):
        tables = ", ".join(sorted({change.target for change in values}))
        return Harm(
            SecondAttempt.FAILS, f"a second attempt succeeds, but stores other values than usual in {tables}"
        )
    return Harm(
        SecondAttempt.COMPLETES, "a second attempt completes the work, and leaves nothing else behind"
    )


def is_made_up_later(first: EffectCheck, both: Execution, twice: Execution) -> bool:
    """Return whether the missing rows are created only once, by whichever operation first needs them.

    Args:
        first: The partial write.
        both: That attempt and a second one.
        twice: Two attempts without a fault.

    """
    with_fault, without_fault = (
        select(_net(effect), lambda change: change.is_countable) for effect in effects_of([both, twice])
    )
    missing = select(first.missing, lambda change: change.is_countable)
    usual = first.comparison.usual
    is_created_once = all(
        change.action is Action.INSERT and without_fault[change] == usual[change] for change in missing
    )
    return bool(missing) and is_created_once and with_fault == without_fault


def _net(effect: Effect) -> Effect:
    """Cancel the rows that one attempt inserts against those that the other deletes."""
    net = effect.copy()
    for inserted in select(effect, lambda change: change.action is Action.INSERT):
        deleted = inserted._replace(action=Action.DELETE)
        net -= Counter(dict.fromkeys((inserted, deleted), min(effect[inserted], effect[deleted])))
    return net


def _surplus(effect: Effect, controls: list[Effect], both: EffectCheck) -> Effect:
    """An update that the control makes too does no harm twice, unless that moves a number twice as far."""
    usual, labels = both.comparison.usual, {write.label for write in both.controls[-1].applied_writes}

    def counts(change: Change) -> bool:
        if change.action is Action.ADD:
            return change in usual and change._replace(action=Action.UPDATE) in usual
        if change.action is Action.UPDATE:
            return change not in usual and change.label not in labels
        return change.is_countable

    highest: Effect = Counter()
    for control in controls:
        highest |= control
    return select(effect - highest, counts)
