"""Judges the harm of a partial write by what the servers hold after the operation has been made again.

The combined effect of both attempts is compared with the control's. Values that differ between controls, such
as random tokens, are ignored. The second attempt of a direct call gets fresh copies of the lists,
dictionaries, dataclasses and Django requests that the test passed, and other objects as the first attempt
left them.
"""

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
    """What a second attempt has done, a sentence about it, and whether random values could explain it."""

    kind: SecondAttempt
    sentence: str
    may_be_chance: bool = False


MADE_UP_LATER = Harm(
    SecondAttempt.COMPLETES, "the missing row is created on first use, and a second attempt creates it"
)


def harm_of(both: EffectCheck) -> Harm:
    """Judge an operation that consists of the attempt with the fault and a second one."""
    execution, usual = both.execution, both.comparison.usual
    effect, *controls = map(_net, effects_of([execution, *both.controls]))
    varying = {
        change._replace(value_digest=0)
        for control in controls
        for change in (control - controls[0]) + (controls[0] - control)
    }

    def harm(kind: SecondAttempt, sentence: str, evidence: Effect) -> Harm:
        may_be_chance = all(change.column or change in varying for change in evidence)
        return Harm(kind, f"a second attempt {sentence}", may_be_chance)

    if both.outcome is Outcome.FAILURE and execution.response:
        return Harm(SecondAttempt.FAILS, f"a second attempt is refused: it responds with {both.change}")
    if both.outcome is Outcome.FAILURE and execution.call and execution.has_failed:
        return Harm(SecondAttempt.FAILS, f"a second attempt raises {execution.call.exception}")
    missing = _net(usual) - effect
    if lost := select(missing, lambda change: change.is_countable):
        sentence = f"does not complete the work: {describe(lost, has_happened=False)}"
        return harm(SecondAttempt.FAILS, sentence, lost)
    if surplus := _surplus(effect, controls, both):
        sentence = f"succeeds, but beyond the usual effect, {describe(surplus)}"
        return harm(SecondAttempt.LEAVES_DUPLICATES, sentence, surplus)
    # A column that differs between the controls has no usual values, even if they share some by chance.
    steady = select(missing, lambda change: change._replace(value_digest=0) not in varying)
    if values := select(steady, lambda change: change.action is Action.STORE):
        tables = ", ".join(sorted({change.target for change in values}))
        return harm(SecondAttempt.FAILS, f"succeeds, but stores other values than usual in {tables}", values)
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
