"""Turns confirmed suspects into the findings of a report, and groups them by cause."""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

import msgspec

from cutheal._compat.sweep_keys import released_keys_after_commit, released_place_keys
from cutheal.harness.faults.sweep_faults import ERROR_STATUSES, SweepFault
from cutheal.harness.network.protocols.commands import CommandEffect
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.recording.call_sites import (
    Owner,
    Project,
    fault_at,
    project_callers,
    server_of,
    stable_key,
)
from cutheal.harness.sweep.recording.fault_selector import selector_for_mark
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.results import (
    Advice,
    AdviceKind,
    CallSite,
    FindingGroup,
    FindingKind,
    Frame,
    RequestOutcome,
    RequestRecord,
    SweepFinding,
)
from cutheal.harness.sweep.workers.messages import BODY, Phase

REQUESTS_BEFORE = 6
REQUESTS_AFTER = 8

_SERIOUSNESS = {kind: rank for rank, kind in enumerate(FindingKind)}

_KEY_KINDS = {FindingKind.DUPLICATE_WRITE: FindingKind.UNSAFE_RETRY}
"""Whether a test notices a duplicate depends on the test. It is the same bug, and keeps the same key."""

_PACING_KINDS = (FindingKind.RETRY_STORM, FindingKind.EARLY_RETRY)
"""These are bugs of one retry loop, whichever request it repeats."""

_RELEASED_KINDS = (
    FindingKind.UNSAFE_RETRY,
    FindingKind.PARTIAL_WRITE,
    FindingKind.WRONG_STATUS,
    FindingKind.MISDELIVERED_REPLY,
    FindingKind.NO_RECOVERY,
)

_NO_TRANSACTIONS = (
    "no view of this application runs in one transaction; "
    "commit once for each request (Django: ATOMIC_REQUESTS)"
)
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
    """A finding, with the key and the frame of its cause. `Suspect` describes `is_sql_only`."""

    finding: SweepFinding
    cause_key: str
    cause: Frame | None
    is_sql_only: bool = False
    summary: str | None = None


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
        key = finding_key(suspect)
        finding = SweepFinding(
            key=key,
            kind=suspect.kind,
            site=site,
            fault=fault,
            test=run.test,
            explanation=suspect.explanation,
            reproduce=self.reproduce(run.test, options),
            mark=_mark(suspect),
            failure=describe_failure(run, self.project),
            requests=requests_around_fault(run, suspect.repeat),
            cause=suspect.cause.frame if suspect.cause else None,
            earlier_keys=tuple(sorted(_earlier_keys(suspect) - {key})),
        )
        cause, place, summary = _cause_of(suspect, site)
        cause_key = stable_key("cause", _family(suspect), place)
        return CausedFinding(finding, cause_key, cause, suspect.is_sql_only, summary)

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


class FindingList:
    """The findings of a sweep, with one for each bug however many call sites show it."""

    def __init__(self, writer: FindingWriter) -> None:
        self._writer = writer
        self._confirmed: dict[str, CausedFinding] = {}
        self._unconfirmed: dict[str, SweepFinding] = {}

    def is_known(self, suspect: Suspect) -> bool:
        """Return whether the same bug has been confirmed already."""
        return finding_key(suspect) in self._confirmed

    def add(self, confirmed: Iterable[Suspect], unconfirmed: Iterable[Suspect], site: CallSite) -> None:
        """Add the suspects of one call site. Of those that are the same bug, the most serious is kept."""
        for suspect in sorted(confirmed, key=lambda suspect: _SERIOUSNESS[suspect.kind]):
            if not self.is_known(suspect):
                self._confirmed[finding_key(suspect)] = self._writer.finding(suspect, site)
        for suspect in sorted(unconfirmed, key=lambda suspect: _SERIOUSNESS[suspect.kind]):
            self._unconfirmed.setdefault(finding_key(suspect), self._writer.finding(suspect, site).finding)

    def unconfirmed(self) -> tuple[SweepFinding, ...]:
        """Return the suspected findings that no call site has confirmed."""
        return tuple(finding for key, finding in self._unconfirmed.items() if key not in self._confirmed)

    def groups(self, *, has_view_transaction: bool) -> tuple[FindingGroup, ...]:
        """Return the findings by cause. `Plan` describes the argument."""
        findings = list(self._confirmed.values())
        partial = [
            item for item in findings if item.finding.kind is FindingKind.PARTIAL_WRITE and item.is_sql_only
        ]
        if len({item.cause_key for item in partial}) > 1 and not has_view_transaction:
            key = stable_key("cause", "no transactions")
            findings = [
                replace(item, cause_key=key, summary=_NO_TRANSACTIONS) if item in partial else item
                for item in findings
            ]
        return _group_by_cause(findings)


def _family(suspect: Suspect) -> FindingKind:
    return _KEY_KINDS.get(suspect.kind, suspect.kind)


def _function_of(suspect: Suspect) -> str:
    return f"{suspect.cause.frame.path}::{suspect.cause.frame.function}" if suspect.cause else ""


def finding_key(suspect: Suspect) -> str:
    """Return a key that two suspects share if they are in one endpoint, and one change fixes both."""
    family, faulted = _family(suspect), suspect.faulted
    if suspect.subject is not None:
        return stable_key(family, suspect.subject)
    if family is FindingKind.PARTIAL_WRITE:
        return stable_key(family, faulted.operation.endpoint or _function_of(suspect))
    if family in _PACING_KINDS:
        return stable_key(family, faulted.record.protocol, _function_of(suspect))
    return stable_key(family, *_scope_of(suspect))


def _scope_of(suspect: Suspect) -> tuple[object, ...]:
    """Return the endpoint or the place within which the findings of one kind are one bug."""
    faulted = suspect.faulted
    is_in_body = faulted.operation.number == BODY
    is_in_middleware = faulted.phase in (Phase.BEFORE_VIEW, Phase.AFTER_VIEW)
    if is_in_body and suspect.kind is FindingKind.LOST_WRITE and suspect.run.fault not in ERROR_STATUSES:
        return (_function_of(suspect) or faulted.place_key,)  # One handler swallows them all.
    if is_in_middleware and faulted.site and faulted.site.frames:
        return faulted.site.frames[0].path, faulted.site.frames[0].function
    if is_in_body or is_in_middleware or suspect.needs_second_run:
        return (faulted.place_key,)
    return faulted.operation.endpoint, _function_of(suspect)


def _earlier_keys(suspect: Suspect) -> set[str]:
    """Release 0.8 had a finding for each call site, where there is now one for the endpoint."""
    family = _family(suspect)
    if family not in _RELEASED_KINDS or suspect.subject is not None:
        return set()
    requests = [suspect.faulted]
    if suspect.faulted.operation.number != BODY:
        requests += (suspect.control or suspect.faulted.operation).requests
    if family is FindingKind.PARTIAL_WRITE:
        return {
            stable_key(family, key) for request in requests for key in released_keys_after_commit(request)
        }
    if suspect.cause is not None:
        function = suspect.cause.frame.path, suspect.cause.frame.function
        requests = [
            request
            for request in requests
            if any((location.frame.path, location.frame.function) == function for location in request.stack)
        ]
    return {stable_key(family, key) for request in requests for key in released_place_keys(request)}


def _cause_of(suspect: Suspect, site: CallSite) -> tuple[Frame | None, str, str | None]:
    """Return a finding's cause as a frame, as a name that its other findings share, and in words."""
    family = _family(suspect)
    cause = suspect.cause.frame if suspect.cause else next(iter(site.frames), None)
    if family in (FindingKind.MISDELIVERED_REPLY, FindingKind.NO_RECOVERY) and suspect.subject is None:
        # The state of a connection is the business of the client, wherever it is called from.
        cause = _sender(suspect.run) or cause
        return cause, f"{site.server.protocol} {cause.path if cause else ''}", None
    if suspect.cause is None and family is FindingKind.PARTIAL_WRITE:
        return cause, str(site.endpoint), None
    if suspect.cause is None and family is FindingKind.WRONG_STATUS and suspect.faulted.phase is Phase.VIEW:
        return cause, "error handler", _SHARED_ERROR_HANDLER
    return cause, f"{cause.path}::{cause.function}" if cause else site.key, None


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
    if suspect.ignored_writes:
        arguments.append(f"ignore_writes={json.dumps(suspect.ignored_writes, ensure_ascii=False)}")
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
    frame = next((frame for frame in frames if frame.in_project), None)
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
    callers = project_callers(request.stack) or [item for item in request.stack if item.owner is Owner.TESTS]
    return callers[0].frame if callers else None


def _group_by_cause(findings: Iterable[CausedFinding]) -> tuple[FindingGroup, ...]:
    """Group findings by cause, most serious first."""
    by_cause: dict[str, list[CausedFinding]] = defaultdict(list)
    # A child process has no stack. It most likely runs the code that sends the same request elsewhere.
    cause_of_request: dict[tuple[FindingKind, str], str] = {}
    for caused in sorted(findings, key=lambda caused: (caused.cause is None, _order(caused.finding))):
        finding = caused.finding
        request = (_KEY_KINDS.get(finding.kind, finding.kind), finding.site.label)
        known_cause = cause_of_request.setdefault(request, caused.cause_key)
        has_no_place = caused.cause is None and finding.site.endpoint is None
        by_cause[known_cause if has_no_place else caused.cause_key].append(caused)
    groups = [
        FindingGroup(
            key,
            first.finding.kind,
            first.cause,
            (first.finding, *(item.finding for item in others)),
            first.summary,
        )
        for key, (first, *others) in by_cause.items()
    ]
    return tuple(sorted(groups, key=lambda group: _SERIOUSNESS[group.kind]))


def _order(finding: SweepFinding) -> tuple[object, ...]:
    places = [(frame.path, frame.line) for frame in finding.site.frames]
    return _SERIOUSNESS[finding.kind], not places, places, finding.key
