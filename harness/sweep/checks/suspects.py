"""A finding that has not been confirmed yet, and the frames that can be its cause."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import msgspec

from cutheal.harness.faults.sweep_faults import ERROR_STATUSES, SweepFault
from cutheal.harness.sweep.effects.statements import Write
from cutheal.harness.sweep.interception.records import CONNECT_LABEL
from cutheal.harness.sweep.recording.call_sites import (
    DATA_LAYERS,
    Location,
    Owner,
    callers_that_see_error,
    own_layer,
    project_callers,
)
from cutheal.harness.sweep.recording.error_handlers import guards_at
from cutheal.harness.sweep.recording.runs import Operation, Run, SentRequest
from cutheal.harness.sweep.results import FindingKind, SecondAttempt
from cutheal.harness.sweep.workers.messages import Phase

_CALLBACK_RUNNER = "Handle._run"
"""The frames beyond this one of asyncio only run the event loop, for all tasks alike."""

FAULT_PHRASES = {
    SweepFault.LOSE_REQUEST: "was lost",
    SweepFault.LOSE_REPLY: "lost its reply",
    SweepFault.HALF_OPEN: "got no reply",
    SweepFault.LATE_REPLY: "got a late reply",
    SweepFault.DEAD_CONNECTION: "was sent on a dead connection",
    SweepFault.REFUSE: "met a short outage",
    SweepFault.REFUSE_ONCE: "was refused",
    SweepFault.RESPOND_503: "got status 503",
    SweepFault.RESPOND_429: "got status 429",
}


@dataclass(frozen=True)
class Suspect:
    """A finding that has not been confirmed.

    Attributes:
        run: The run with the fault.
        repeat: The request that repeats an earlier one, if there was a retry.
        cause: The frame that has to change, if it is known.
        control: The same operation without the fault, if the check has used it.
        missing_write: For a lost or partial write, the control's first write that did not take effect.
        exemption: The narrowest entries that exempt that write.
        writer: For a partial write, the function or else the operation that makes all of the writes.
        doubt: Why it may be no bug of the project, which makes it a note.
        second_attempt: For a partial write, what repeating the operation has done.
        needs_second_run: Whether the bug shows only when the test runs again after the fault.
        is_sql_only: For a partial write, whether one database transaction would prevent it.
        is_evident: Whether a server shows the bug, which leaves the test unable to run again.
        subject: What tells it from other findings of its kind, if that is not the place of the fault.

    """

    kind: FindingKind
    run: Run
    explanation: tuple[str, ...]
    repeat: SentRequest | None = None
    cause: Location | None = None
    control: Operation | None = None
    missing_write: Write | None = None
    exemption: str | None = None
    writer: str | None = None
    doubt: str | None = None
    second_attempt: SecondAttempt | None = None
    needs_second_run: bool = False
    is_sql_only: bool = False
    is_evident: bool = False
    subject: str | None = None

    @property
    def is_note(self) -> bool:
        """Whether it may be no bug, or does no lasting harm."""
        return self.doubt is not None or self.second_attempt is SecondAttempt.COMPLETES

    @property
    def faulted(self) -> SentRequest:
        """The request that got the fault."""
        assert self.run.faulted is not None
        return self.run.faulted


def describe_fault(run: Run) -> str:
    """Return a phrase such as `the request INSERT orders was lost`."""
    assert run.faulted is not None
    assert run.fault is not None
    record = run.faulted.record
    what = "a connection" if record.label == CONNECT_LABEL else f"the request {record.label}"
    return f"{what} {FAULT_PHRASES[run.fault]}"


def lost_write_cause(run: Run) -> tuple[Location | None, str]:
    """Return the frame that has kept a fault from its caller, and a sentence about both."""
    assert run.faulted is not None
    if run.fault in ERROR_STATUSES:
        cause, deed = next(iter(project_callers(own_layer(run.faulted.stack))), None), "took that for success"
    else:
        cause, deed = catching_frame(run.faulted), "caught the error"
    return cause, describe_fault(run) + (f", and {place_of(cause)} {deed}" if cause else "")


def shared_frame(original: SentRequest, other: SentRequest) -> Location | None:
    """Return the innermost invocation that sent both requests. For a retry, it has caught the error."""
    shared = set(other.record.call_ids) - {0}
    for location, call_id in zip(original.stack, original.record.call_ids, strict=False):
        if location.owner is Owner.TESTS or location.frame.function == _CALLBACK_RUNNER:
            break
        if call_id in shared and location.owner is not Owner.STANDARD_LIBRARY:
            return location
    return None


def enclosing_frame(requests: Sequence[SentRequest]) -> Location | None:
    """Return the project's innermost invocation that sent all of these requests, at the first of them."""
    first, *others = requests
    shared = set(first.record.call_ids).intersection(*(other.record.call_ids for other in others)) - {0}
    frames = zip(own_layer(first.stack), first.record.call_ids, strict=False)
    return next(
        (frame for frame, call_id in frames if call_id in shared and frame.owner is Owner.PROJECT), None
    )


def catching_frame(request: SentRequest) -> Location | None:
    """Return the project's innermost handler that may keep the request's error from its caller."""
    for caller in callers_that_see_error(request.stack):
        for guard in guards_at(caller.filename, caller.frame.line):
            if guard.handler_line is not None:
                return replace(caller, frame=msgspec.structs.replace(caller.frame, line=guard.handler_line))
    return None


def responsible_library(request: SentRequest) -> Location | None:
    """Return the library's middleware that has sent a request and handles its error, without the project."""
    layer = own_layer(request.stack)
    if request.phase is Phase.VIEW or project_callers(layer):
        return None
    libraries = (
        item for item in layer if item.owner is Owner.LIBRARY and not item.frame.path.startswith(DATA_LAYERS)
    )
    handlers = [
        item
        for item in libraries
        if any(guard.handler_line for guard in guards_at(item.filename, item.frame.line))
    ]
    return handlers[-1] if handlers else None


def place_of(location: Location) -> str:
    """Return the file and the line of a frame."""
    return f"{location.frame.path}:{location.frame.line}"
