"""Makes an operation again after its partial write, as a user or a client would."""

from dataclasses import replace

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks.comparisons import effect_check
from cutheal.harness.sweep.checks.executions import counterpart_in
from cutheal.harness.sweep.checks.second_attempts import MADE_UP_LATER, Harm, harm_of, is_made_up_later
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.effects.changes import Action
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.errors import NoSecondAttempt, OutOfTime
from cutheal.harness.sweep.experiments.repetition import NotRepeatable, RepeatedTest
from cutheal.harness.sweep.recording.call_sites import position_of_call
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.results import FindingKind, SecondAttempt
from cutheal.harness.sweep.workers.messages import Repeat

ROUNDS_MAX = 6
"""How often harm must appear if random values could explain it. Each round adds a control."""
_SINGLE_FAULTS = (SweepFault.LOSE_REQUEST, SweepFault.LOSE_REPLY)
_OTHER_COURSE = "the test took another course when it ran again"


def with_second_attempt(suspect: Suspect, test: RepeatedTest, exemptions: Exemptions) -> Suspect:
    """Add what a second attempt does to a confirmed partial write. Other suspects stay as they are."""
    if suspect.kind is not FindingKind.PARTIAL_WRITE or suspect.is_note:
        return suspect
    try:
        harm = _measure(suspect, test, exemptions)
    except (NoSecondAttempt, NotRepeatable, OutOfTime) as error:
        reason = "the time ran out" if isinstance(error, OutOfTime) else str(error) or _OTHER_COURSE
        harm = Harm(SecondAttempt.NOT_MADE, f"cutheal could not make a second attempt, because {reason}")
    return replace(suspect, second_attempt=harm.kind, explanation=(*suspect.explanation, harm.sentence))


def _measure(suspect: Suspect, test: RepeatedTest, exemptions: Exemptions) -> Harm:
    first, fault = effect_check(suspect.run, test.controls, exemptions), suspect.run.fault
    if first is None:
        raise NoSecondAttempt(_OTHER_COURSE)
    if fault not in _SINGLE_FAULTS:
        raise NoSecondAttempt("this fault lasts for a while, and would hit that attempt too")
    repeat, controls = Repeat(first.execution.operation.number), test.controls[-1:]
    if call := first.execution.call:
        called = suspect.faulted.stack[position_of_call(suspect.faulted.stack) or 0]
        repeat = Repeat(repeat.operation, call.number, called.frame.function)
    while True:
        run = test.run(FaultSelector(kind=fault, site_key=suspect.faulted.fault_key), repeat)
        controls.append(test.control())
        both = effect_check(run, controls, exemptions)
        if both is None or not run.has_second_attempt:
            raise NoSecondAttempt(run.obstacle or _OTHER_COURSE)
        later = set(run.after_fault).intersection(both.execution.requests)
        if both.execution.has_failed and not any(request.record.reply for request in later):
            raise NoSecondAttempt("the first left a connection or an argument unusable")
        harm = harm_of(both)
        if not harm.may_be_chance or len(controls) > ROUNDS_MAX:
            break
    lacks_only_rows = all(change.action is Action.INSERT for change in first.missing if change.is_countable)
    if harm.kind is not SecondAttempt.LEAVES_DUPLICATES or not lacks_only_rows:
        return harm
    twice = counterpart_in(test.run(None, repeat), both.execution, both.faulted)
    return MADE_UP_LATER if twice and is_made_up_later(first, both.execution, twice) else harm
