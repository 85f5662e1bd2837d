"""Makes an operation again after its partial write, as a user or a client would."""

from contextlib import suppress
from dataclasses import replace

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks.comparisons import effect_check
from cutheal.harness.sweep.checks.executions import counterpart_in
from cutheal.harness.sweep.checks.second_attempts import (
    MADE_UP_LATER,
    NOT_MADE,
    Harm,
    harm_of,
    is_made_up_later,
)
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.effects.changes import Action
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.errors import OutOfTime
from cutheal.harness.sweep.experiments.repetition import NotRepeatable, RepeatedTest
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.results import FindingKind, SecondAttempt
from cutheal.harness.sweep.workers.messages import Repeat

_SINGLE_FAULTS = (SweepFault.LOSE_REQUEST, SweepFault.LOSE_REPLY)
"""The other faults go on for a while, and would hit the second attempt too."""


def with_second_attempt(suspect: Suspect, test: RepeatedTest, exemptions: Exemptions) -> Suspect:
    """Add what a second attempt does to a confirmed partial write. Other suspects stay as they are."""
    if suspect.kind is not FindingKind.PARTIAL_WRITE or suspect.is_note:
        return suspect
    harm = NOT_MADE
    with suppress(NotRepeatable, OutOfTime):
        harm = _measure(suspect, test, exemptions)
    return replace(suspect, second_attempt=harm.kind, explanation=(*suspect.explanation, harm.sentence))


def _measure(suspect: Suspect, test: RepeatedTest, exemptions: Exemptions) -> Harm:
    first, fault = effect_check(suspect.run, test.controls, exemptions), suspect.run.fault
    if first is None or fault not in _SINGLE_FAULTS:
        return NOT_MADE
    call = first.execution.call
    repeat = Repeat(first.execution.operation.number, call.number if call else None)
    run = test.with_fault(FaultSelector(kind=fault, site_key=suspect.faulted.fault_key), repeat)
    test.control()
    both = effect_check(run, test.controls, exemptions)
    if both is None or not run.has_second_attempt:
        return NOT_MADE
    later = set(run.after_fault).intersection(both.execution.requests)
    if both.execution.has_failed and not any(
        request.is_accepted and request.record.reply for request in later
    ):
        return NOT_MADE  # It was given the connection that the fault has broken.
    harm = harm_of(both)
    lacks_only_rows = all(change.action is Action.INSERT for change in first.missing if change.is_countable)
    if harm.kind is not SecondAttempt.LEAVES_DUPLICATES or not lacks_only_rows:
        return harm
    twice = counterpart_in(test.twice(repeat), both.execution, both.faulted)
    return MADE_UP_LATER if twice and is_made_up_later(first, both.execution, twice) else harm
