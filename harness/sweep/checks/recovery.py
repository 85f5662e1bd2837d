"""The checks of the state in which a fault leaves a client, once the fault has ended."""

from collections.abc import Sequence

from cutheal.harness.sweep.checks.suspects import Suspect, describe_fault, shared_frame
from cutheal.harness.sweep.effects.key_value_stores import claimed_key
from cutheal.harness.sweep.interception.records import ClientReaction
from cutheal.harness.sweep.recording.call_sites import Location, project_callers
from cutheal.harness.sweep.recording.runs import KeyState, Run, SentRequest
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import Background


def misdelivered_reply(late: Run, second_run: Run | None, other_faults: Sequence[Run]) -> Suspect | None:
    """The client reused a connection that owed a reply, and then failed in a way that no other fault causes.

    A client that pipelines also reuses the connection, but it fails as it does when the reply is lost.
    """
    if late.faulted is None or late.faulted.record.reaction is not ClientReaction.SENT_AGAIN:
        return None
    is_new_failure = late.outcome == "failed" and all(
        late.failures[:1] != run.failures[:1] for run in other_faults
    )
    if not is_new_failure and not (second_run and second_run.outcome == "failed"):
        return None
    failed_run = late.test if is_new_failure else f"the next run of {late.test}"
    explanation = (
        "the client stopped waiting for the reply, and sent another request on the same connection",
        f"that request got the late reply, and {failed_run} failed",
    )
    return Suspect(FindingKind.MISDELIVERED_REPLY, late, explanation, needs_second_run=not is_new_failure)


def no_recovery(run: Run, faults: int = 1) -> Suspect:
    """Describe a test that keeps failing after some runs with a fault, but passes in a new process."""
    how_often = f" in {faults} runs in a row" if faults > 1 else ""
    explanation = (
        f"{describe_fault(run)}{how_often}, and the client did not recover",
        f"{run.test} then keeps failing in the same process, and passes in a new one",
    )
    return Suspect(FindingKind.NO_RECOVERY, run, explanation, needs_second_run=True)


def stuck_lock(run: Run, control: Run) -> Suspect | None:
    """A key that the project sets and removes within one call is still there, and will never expire."""
    assert run.faulted is not None
    for claim in run.faulted.operation.requests:
        usual = control.first_with(claim.fault_key or "") if claim.claimed_key is KeyState.PERMANENT else None
        if usual is None or usual.claimed_key is not KeyState.GONE or not (holder := _holder(control, usual)):
            continue
        explanation = (
            f"{describe_fault(run)}, and the lock that {claim.site} had taken stayed on the server",
            "it has no expiry, so every later caller finds it taken",
        )
        return Suspect(
            FindingKind.NO_RECOVERY, run, explanation, cause=holder, is_evident=True, subject=claim.place_key
        )
    return None


def _holder(control: Run, claim: SentRequest) -> Location | None:
    """Return the invocation that takes a lock and releases it. A test may do the two in separate calls."""
    key = claimed_key(claim.record)
    later = control.requests[control.requests.index(claim) + 1 :]
    releases = (
        request
        for request in later
        if request.may_change_data and any(key in command.arguments for command in request.record.commands)
    )
    return next(filter(None, (shared_frame(claim, release) for release in releases)), None)


def ended_background_work(run: Run, controls: Sequence[Run]) -> Suspect | None:
    """The fault has ended a thread or a task with a loop, and nothing has noticed or replaced it."""
    assert run.faulted is not None
    if run.has_failed_in_project or run.has_faulted_call_raised:
        return None
    for work in run.background:
        usual = [_with_entry(control, work) for control in controls]
        if not (work.has_ended and work.has_loop and all(usual)):
            continue
        siblings = _with_entry(run, work)
        if len(siblings) > max(map(len, usual)) or not _ends_only_with_fault(work, siblings, usual):
            continue
        path, _line, function = work.entry
        own_frames = (caller for caller in project_callers(run.faulted.stack) if caller.filename == path)
        cause = next((caller for caller in own_frames if caller.frame.function == function), None)
        how = f"with {work.exception}" if work.exception else "silently"
        explanation = (
            f"{describe_fault(run)}, and the {work.kind} that runs {function} ended {how}",
            "no caller saw an error, and nothing started it again",
        )
        return Suspect(FindingKind.NO_RECOVERY, run, explanation, cause=cause, subject=function)
    return None


def _with_entry(run: Run, work: Background) -> list[Background]:
    return [other for other in run.background if other.entry == work.entry]


def _ends_only_with_fault(
    work: Background, siblings: list[Background], usual: list[list[Background]]
) -> bool:
    usual_work = [other for others in usual for other in others]
    if work.exception is not None:
        return not any(other.exception for other in usual_work)
    return all(other.has_ended for other in siblings) and not any(other.has_ended for other in usual_work)
