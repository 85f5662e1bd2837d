"""Turns confirmed suspects into the findings of a report."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import msgspec

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import CommandEffect
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.findings.keys import earlier_keys, family_of, finding_key
from cutheal.harness.sweep.recording.call_sites import (
    Owner,
    Project,
    fault_at,
    server_of,
    stable_key,
    without_query_wrappers,
)
from cutheal.harness.sweep.recording.fault_selector import selector_for_mark
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.results import (
    Advice,
    AdviceKind,
    CallSite,
    FindingKind,
    Frame,
    RequestOutcome,
    RequestRecord,
    SweepFinding,
)
from cutheal.harness.sweep.workers.messages import Phase

REQUESTS_BEFORE = 6
REQUESTS_AFTER = 8

_SHARED_ERROR_HANDLER = "no view catches the error, so one of the application's error handlers does"

_OUTCOMES = {
    SweepFault.LOSE_REQUEST: RequestOutcome.REQUEST_LOST,
    SweepFault.LOSE_REPLY: RequestOutcome.REPLY_LOST,
    SweepFault.HALF_OPEN: RequestOutcome.REPLY_WITHHELD,
    SweepFault.LATE_REPLY: RequestOutcome.REPLY_LATE,
    SweepFault.DEAD_CONNECTION: RequestOutcome.REQUEST_LOST,
    SweepFault.REFUSE: RequestOutcome.REQUEST_LOST,
    SweepFault.REFUSE_ONCE: RequestOutcome.REFUSED,
    SweepFault.RESPOND_503: RequestOutcome.ERROR_RESPONSE,
    SweepFault.RESPOND_429: RequestOutcome.ERROR_RESPONSE,
}

ReproduceCommand = Callable[[str, Sequence[str]], str]
"""Returns the shell command that runs a test with further options."""


@dataclass(frozen=True)
class CausedFinding:
    """A finding, with the key and the frame of its cause. `Suspect` describes the rest."""

    finding: SweepFinding
    cause_key: str
    cause: Frame | None
    is_note: bool = False
    is_sql_only: bool = False
    summary: str | None = None
    writer: str | None = None


@dataclass(frozen=True)
class FindingWriter:
    """Describes suspects and advice for the user."""

    project: Project
    reproduce: ReproduceCommand

    def finding(self, suspect: Suspect, planned_site: CallSite) -> CausedFinding:
        """Describe a suspect that was seen at a call site of the plan."""
        run, faulted = suspect.run, suspect.faulted
        assert run.fault is not None
        assert faulted.site is not None
        assert faulted.fault_key is not None
        site = msgspec.structs.replace(
            faulted.site, key=planned_site.key, endpoint=faulted.operation.endpoint
        )
        fault = fault_at(faulted.fault_key, run.fault)
        options = [f"--cutheal-fault={fault.id}", *["--cutheal-sweep-deep"] * suspect.needs_second_run]
        write = suspect.missing_write
        finding = SweepFinding(
            key=finding_key(suspect),
            kind=suspect.kind,
            site=site,
            fault=fault,
            test=run.test,
            explanation=(*suspect.explanation, *filter(None, [suspect.doubt, _fix_for(suspect)])),
            reproduce=self.reproduce(run.test, options),
            mark=_mark(suspect),
            failure=describe_failure(run, self.project),
            requests=requests_around_fault(run, suspect.repeat),
            cause=suspect.cause.frame if suspect.cause else None,
            earlier_keys=tuple(sorted(earlier_keys(suspect))),
            missing_write=write.label if write else None,
            exemption=suspect.exemption,
            second_attempt=suspect.second_attempt,
        )
        cause, place, summary = _cause_of(suspect, site)
        cause_key = stable_key("cause", family_of(suspect.kind), place)
        return CausedFinding(
            finding, cause_key, cause, suspect.is_note, suspect.is_sql_only, summary, suspect.writer
        )

    def advice(self, kind: AdviceKind, run: Run, fault_key: str, library: str) -> Advice:
        """Describe a weakness of the client in a library."""
        assert run.faulted is not None
        assert run.faulted.site is not None
        assert run.fault is not None
        site = run.faulted.site
        if kind is AdviceKind.NO_TIMEOUT:
            message = f"no timeout on calls to {site.server}: {site} {run.endless_wait}"
        else:
            message = (
                f"the pool for {site.server} hands out dead connections: {site} fails if the server has "
                "closed an idle connection"
            )
        fault = fault_at(fault_key, run.fault)
        return Advice(
            key=stable_key(kind, site.server.protocol, library),
            kind=kind,
            message=message,
            site=site,
            fault=fault,
            test=run.test,
            reproduce=self.reproduce(run.test, [f"--cutheal-fault={fault.id}"]),
            requests=requests_around_fault(run),
        )


def _cause_of(suspect: Suspect, site: CallSite) -> tuple[Frame | None, str, str | None]:
    """Return a finding's cause as a frame, as a name that its other findings share, and in words."""
    family = family_of(suspect.kind)
    cause = suspect.cause.frame if suspect.cause else next(iter(site.frames), None)
    if family in (FindingKind.MISDELIVERED_REPLY, FindingKind.NO_RECOVERY) and suspect.subject is None:
        # The state of a connection is the business of the client, wherever it is called from.
        cause = _sender(suspect.run) or cause
        return cause, f"{site.server.protocol} {cause.path if cause else ''}", None
    if family is FindingKind.PARTIAL_WRITE:
        write = suspect.missing_write
        return cause, f"{write.label} {suspect.exemption}" if write else str(suspect.writer), None
    if suspect.cause is None and family is FindingKind.WRONG_STATUS and suspect.faulted.phase is Phase.VIEW:
        return cause, "error handler", _SHARED_ERROR_HANDLER
    return cause, f"{cause.path}::{cause.function}" if cause else site.key, None


def _fix_for(suspect: Suspect) -> str | None:
    needs_transaction = suspect.is_sql_only and not suspect.is_note
    return f"fix: make the writes of {suspect.writer} in one transaction" if needs_transaction else None


def _sender(run: Run) -> Frame | None:
    stack = run.faulted.stack if run.faulted else ()
    return next((location.frame for location in stack if location.owner is not Owner.STANDARD_LIBRARY), None)


def _mark(suspect: Suspect) -> str:
    assert suspect.run.fault is not None
    selector = selector_for_mark(suspect.run, suspect.run.fault)
    keywords = {
        "at": selector.caller_location,
        "request": selector.request_label,
        "endpoint": selector.app_route,
    }
    arguments = [selector.kind.spelling]
    arguments += [
        f"{name}={json.dumps(value, ensure_ascii=False)}" for name, value in keywords.items() if value
    ]
    if parameter := _parameter_of(suspect.run.test):
        arguments.append(f"parameter={json.dumps(parameter, ensure_ascii=False)}")
    if selector.occurrence > 1:
        arguments.append(f"occurrence={selector.occurrence}")
    if suspect.needs_second_run:
        arguments.append("check_recovery=True")
    return f"@pytest.mark.sweep_fault({', '.join(arguments)})"


def _parameter_of(test: str) -> str:
    """Return the part of a node ID that is in brackets."""
    return test.partition("::")[2].partition("[")[2].removesuffix("]")


def describe_failure(run: Run, project: Project) -> str | None:
    """Return the type and the place of the exception that failed a test, or None if it passed."""
    if not run.has_failed:
        return None
    if run.outcome != "failed" or not run.failures:
        return f"the test {run.outcome}"
    failure = run.failures[0]
    frames = [project.locate(path, line, "").frame for path, line in failure.traceback]
    stack = run.faulted.stack if run.faulted else ()
    wrappers = {
        (item.frame.path, item.frame.line) for item in set(stack) - set(without_query_wrappers(stack))
    }
    own = (frame for frame in frames if frame.in_project and (frame.path, frame.line) not in wrappers)
    frame = next(own, next(iter(frames), None))
    return f"{failure.exception} at {frame.path}:{frame.line}" if frame else failure.exception


def requests_around_fault(run: Run, repeat: SentRequest | None = None) -> tuple[RequestRecord, ...]:
    """Return the requests near the faulted one, and its repeat. Handshakes are left out."""
    faulted = run.faulted
    if faulted is None or run.fault is None:
        return ()
    requests = [
        request
        for request in faulted.operation.requests
        if request.effect > CommandEffect.HANDSHAKE or request is faulted
    ]
    position = requests.index(faulted)
    shown = requests[max(position - REQUESTS_BEFORE, 0) : position + 1 + REQUESTS_AFTER]
    if repeat is not None and repeat not in shown:
        shown.append(repeat)
    numbers: dict[int, int] = {}
    return tuple(
        RequestRecord(
            offset_ms=round((request.record.time_ns - faulted.record.time_ns) / 1e6, 1),
            connection=numbers.setdefault(request.record.connection.id, len(numbers) + 1),
            server=server_of(request.record.protocol, request.record.connection.server),
            label=request.record.label,
            frame=_innermost_own_frame(request),
            outcome=_OUTCOMES[run.fault]
            if request is faulted or request.record.fault
            else RequestOutcome.DELIVERED,
            is_repeat=request is repeat,
            body=request.record.preview,
        )
        for request in shown
    )


def _innermost_own_frame(request: SentRequest) -> Frame | None:
    if request.site is not None and request.site.frames:
        return request.site.frames[0]
    return next((location.frame for location in request.stack if location.owner is Owner.TESTS), None)
