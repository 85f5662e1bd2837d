"""Finds retries, and reports those whose first attempt makes the test fail, or that send something else."""

from collections import Counter
from collections.abc import Sequence

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, WireProtocol
from cutheal.harness.sweep.checks.suspects import (
    FAULT_PHRASES,
    Suspect,
    describe_fault,
    place_of,
    shared_frame,
)
from cutheal.harness.sweep.recording.call_sites import Location, statement_of
from cutheal.harness.sweep.recording.runs import Operation, Run, SentRequest
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import BODY
from cutheal.output.excerpt import pluralize

RESTART_WINDOW = 50
"""How many requests of other threads may come between a fault and the first step of its retry."""


def unsafe_retry(lost_request: Run, lost_reply: Run) -> Suspect | None:
    """The client sees the same reset in both runs, so only the execution of the request can fail the test."""
    faulted = lost_reply.faulted
    if faulted is None or not lost_request.has_passed or not lost_reply.has_failed:
        return None
    verb = "hangs" if lost_reply.outcome == "hung" else "fails"
    repeat = _find_repeat(faulted, lost_reply.after_fault)
    retrier = shared_frame(faulted, repeat) if repeat else None
    if repeat:
        reaction = _sent_again(retrier)
    elif retrier := _restarting_frame(lost_reply, faulted):
        reaction = f"{place_of(retrier)} started over"
    else:
        reaction = "the code went on as if it had not been executed"
    explanation: tuple[str, ...] = (
        f"the request was executed, its reply was lost, and {reaction}",
        f"{lost_reply.test} passes when the request is lost, and {verb} when the reply is lost",
    )
    if faulted.operation.number == BODY and faulted.record.call_ids and lost_reply.call_of(faulted) is None:
        explanation += (
            "a background thread or task sent it, so the retry may be in the code that it serves",
        )
    return Suspect(FindingKind.UNSAFE_RETRY, lost_reply, explanation, repeat, retrier)


def _find_repeat(original: SentRequest, later: Sequence[SentRequest]) -> SentRequest | None:
    """Other threads may send the same request, so one from the same invocation is preferred."""
    equal = [
        request
        for request in later
        if request.site
        and (request.record.digest == original.record.digest or request.place_key == original.place_key)
    ]
    retries = (request for request in equal if shared_frame(original, request))
    return next(retries, None) or (equal[0] if equal and not any(original.record.call_ids) else None)


def _restarting_frame(run: Run, faulted: SentRequest) -> Location | None:
    """Return the frame that went back to an earlier step after the fault, such as WATCH or BEGIN."""
    for later in run.after_fault[:RESTART_WINDOW]:
        frame = shared_frame(faulted, later) if later.site else None
        if frame is None or later.site is None:
            continue
        earlier = run.requests[: run.requests.index(faulted)]
        steps = [request for request in earlier if request.place_key == later.place_key]
        return frame if steps and shared_frame(later, steps[-1]) == shared_frame(later, faulted) else None
    return None


def _sent_again(retrier: Location | None) -> str:
    return f"{place_of(retrier)} sent it again" if retrier else "it was sent again"


def find_repeated_write(run: Run, control: Operation) -> SentRequest | None:
    """Return a write after the fault that had been sent before it too, and is sent more often than usual."""
    faulted = run.faulted
    assert faulted is not None
    operation = faulted.operation
    position = operation.requests.index(faulted)
    earlier = [
        request
        for request in operation.requests[: position + 1]
        if request.site and request.may_be_unsafe_to_repeat and request.record.is_delivered
    ]
    places, digests = (
        {request.place_key for request in earlier},
        {request.record.digest for request in earlier},
    )
    # A view may repeat a write from its `except` block, or update the row that its first attempt inserted.
    is_any_place = operation.number != BODY and faulted.record.is_delivered
    targets = {_target(request) for request in earlier if is_any_place}
    surplus = _count_labels(operation) - _count_labels(control)
    later = _before_test_retries(run, operation.requests[position + 1 :])
    if operation.number == BODY and _find_repeat(faulted, later) is None:
        return None  # The code has gone on, and whatever it repeats is not a retry.
    polls = _polls(control)
    repeats = [
        request
        for request in later
        if request.site
        and _statement(request) in surplus
        and request.record.digest not in polls
        and (request.place_key in places or request.record.digest in digests or _target(request) in targets)
    ]
    return next((request for request in repeats if shared_frame(faulted, request)), next(iter(repeats), None))


def _before_test_retries(run: Run, later: list[SentRequest]) -> list[SentRequest]:
    """Once the error has reached the test, any retry is the test's own, or that of Hypothesis."""
    assert run.faulted is not None
    if not run.has_faulted_call_raised:
        return later
    return [request for request in later if request.call_id == run.faulted.call_id]


def _polls(control: Operation) -> set[bytes]:
    """Return the HTTP requests that one call repeats without a fault. Some APIs use POST for reads."""
    requests = (request for request in control.requests if request.record.protocol is WireProtocol.HTTP)
    counts = Counter((request.call_id, request.record.digest) for request in requests)
    return {digest for (_, digest), count in counts.items() if count > 1}


def find_resend(run: Run, control: Run) -> SentRequest | None:
    """Return the retry of the faulted request, if more like it are sent than without a fault."""
    faulted = run.faulted
    assert faulted is not None
    later = filter(faulted.may_be_repeated_by, run.after_fault)
    retries = [request for request in later if shared_frame(faulted, request)]
    counterpart = control.first_with(faulted.fault_key or "")
    if not retries or counterpart is None:
        return None
    # A loop over items sends as many without the fault.
    loop = shared_frame(faulted, retries[0])
    usual = [
        request
        for request in control.requests[control.requests.index(counterpart) + 1 :]
        if faulted.may_be_repeated_by(request) and _is_in_function(shared_frame(counterpart, request), loop)
    ]
    retries = [request for request in retries if _is_in_function(shared_frame(faulted, request), loop)]
    equal = (request for request in retries if request.record.digest == faulted.record.digest)
    return next(equal, retries[0]) if len(retries) > len(usual) else None


def _is_in_function(location: Location | None, other: Location | None) -> bool:
    return bool(location and other and location.frame.function == other.frame.function)


def altered_retry(run: Run, controls: Sequence[Run]) -> Suspect | None:
    """A retry sent a shorter body, as it does if the first attempt has consumed a file or an iterator."""
    faulted = run.faulted
    if faulted is None or not (size_bytes := _body_bytes(faulted)):
        return None
    usual_sizes = {_body_bytes(control.first_with(faulted.fault_key or "")) for control in controls}
    repeat = find_resend(run, controls[-1]) if usual_sizes == {size_bytes} else None
    repeat_bytes = _body_bytes(repeat)
    if repeat is None or repeat_bytes is None or repeat_bytes >= size_bytes:
        return None
    if repeat.record.label != faulted.record.label:  # Such as the question how much of an upload has arrived
        return None
    retrier = shared_frame(faulted, repeat)
    explanation = (
        f"{describe_fault(run)}, and {_sent_again(retrier)}",
        f"the retry had a body of {pluralize(repeat_bytes, 'byte')} instead of {size_bytes:,}",
    )
    return Suspect(FindingKind.ALTERED_RETRY, run, explanation, repeat, retrier)


def _body_bytes(request: SentRequest | None) -> int | None:
    return request.record.commands[0].body_bytes if request and request.record.commands else None


def _target(request: SentRequest) -> str:
    """Return the table of an SQL statement, or else the whole label."""
    record = request.record
    return record.label.rpartition(" ")[2] if record.protocol in SQL_PROTOCOLS else record.label


def _statement(request: SentRequest) -> str:
    return statement_of(request.record.protocol, request.record.label)


def _count_labels(operation: Operation) -> Counter[str]:
    delivered = (request for request in operation.requests if request.record.is_delivered)
    return Counter(_statement(request) for request in delivered if request.may_be_unsafe_to_repeat)


def describe_retry(run: Run, repeat: SentRequest, retrier: Location | None) -> str:
    """Say how a write came to be repeated."""
    assert run.faulted is not None
    assert run.fault is not None
    if run.faulted.record.is_delivered and (
        run.faulted.is_commit or run.faulted.record.label == repeat.record.label
    ):
        problem = "its reply was lost" if run.fault is SweepFault.LOSE_REPLY else "its reply timed out"
        return f"the request was executed, {problem}, and {_sent_again(retrier)}"
    who = place_of(retrier) if retrier else "the code"
    return f"the request {FAULT_PHRASES[run.fault]}, and {who} repeated a write that had taken effect"
