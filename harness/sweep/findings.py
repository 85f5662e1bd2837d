"""Turns confirmed suspects into the findings of a report, and groups them by cause."""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from cutheal.harness.sweep.call_sites import Owner, Project, fault_at, project_callers, stable_key
from cutheal.harness.sweep.checks import Suspect
from cutheal.harness.sweep.fault_selector import selector_for_mark
from cutheal.harness.sweep.protocols.commands import CommandEffect
from cutheal.harness.sweep.recorder import server_of
from cutheal.harness.sweep.results import (
    Advice,
    AdviceKind,
    CallSite,
    FaultKind,
    Finding,
    FindingGroup,
    FindingKind,
    Frame,
    RequestOutcome,
    RequestRecord,
)
from cutheal.harness.sweep.runs import Run, SentRequest

REQUESTS_BEFORE = 6
REQUESTS_AFTER = 8

_SERIOUSNESS = {kind: rank for rank, kind in enumerate(FindingKind)}

_KEY_KINDS = {FindingKind.DUPLICATE_WRITE: FindingKind.UNSAFE_RETRY}
"""Whether a test notices a duplicate depends on the test. It is the same bug, and keeps the same key."""

_OUTCOMES = {
    FaultKind.LOSE_REQUEST: RequestOutcome.REQUEST_LOST,
    FaultKind.LOSE_REPLY: RequestOutcome.REPLY_LOST,
    FaultKind.HALF_OPEN: RequestOutcome.REPLY_WITHHELD,
    FaultKind.LATE_REPLY: RequestOutcome.REPLY_LATE,
    FaultKind.DEAD_CONNECTION: RequestOutcome.REQUEST_LOST,
}

ReproduceCommand = Callable[[str, Sequence[str]], str]
"""Returns the shell command that runs a test with further options."""


@dataclass(frozen=True)
class CausedFinding:
    """A finding, with the key and the frame of its cause."""

    finding: Finding
    cause_key: str
    cause: Frame | None


@dataclass(frozen=True)
class FindingWriter:
    """Describes suspects and advice for the user."""

    project: Project
    reproduce: ReproduceCommand

    def findings(self, suspects: Iterable[Suspect], site_key: str) -> list[CausedFinding]:
        """Describe the suspects of one call site. Of those that are the same bug, the clearest is kept."""
        best: dict[FindingKind, Suspect] = {}
        for suspect in sorted(suspects, key=lambda suspect: _SERIOUSNESS[suspect.kind]):
            best.setdefault(_KEY_KINDS.get(suspect.kind, suspect.kind), suspect)
        return [self._describe(suspect, family, site_key) for family, suspect in best.items()]

    def _describe(self, suspect: Suspect, family: FindingKind, site_key: str) -> CausedFinding:
        run = suspect.run
        assert run.fault is not None
        site = faulted_site(run, site_key)
        fault = fault_at(site, run.fault)
        options = [f"--cutheal-fault={fault.id}", *["--cutheal-sweep-deep"] * suspect.needs_second_run]
        finding = Finding(
            key=stable_key(family, site.key),
            kind=suspect.kind,
            site=site,
            fault=fault,
            test=run.test,
            explanation=suspect.explanation,
            reproduce=self.reproduce(run.test, options),
            mark=_mark(suspect),
            failure=describe_failure(run, self.project),
            requests=requests_around_fault(run, suspect.repeat),
        )
        cause, place = _cause_of(suspect, family, site)
        return CausedFinding(finding, stable_key("cause", family, place), cause)

    def advice(self, kind: AdviceKind, run: Run, site_key: str, library: str) -> Advice:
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
        fault = fault_at(CallSite(site_key, site.server, site.label, site.frames), run.fault)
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


def _cause_of(suspect: Suspect, family: FindingKind, site: CallSite) -> tuple[Frame | None, str]:
    """Return the frame that causes a finding, and a name that all findings with this cause share."""
    cause = suspect.cause.frame if suspect.cause else next(iter(site.frames), None)
    if family in (FindingKind.MISDELIVERED_REPLY, FindingKind.NO_RECOVERY):
        # The state of a connection is the business of the client, wherever it is called from.
        cause = _sender(suspect.run) or cause
        return cause, f"{site.server.protocol} {cause.path if cause else ''}"
    is_per_endpoint = (family is FindingKind.PARTIAL_WRITE and suspect.cause is None) or (
        family is FindingKind.WRONG_STATUS and (cause is None or cause.in_project)
    )
    if is_per_endpoint:
        return cause, str(site.endpoint)
    return cause, f"{cause.path}::{cause.function}" if cause else site.key


def faulted_site(run: Run, site_key: str | None) -> CallSite:
    """Return the call site of a run's faulted request. A request after a commit has two."""
    assert run.faulted is not None
    after_commit = run.faulted.after_commit
    site = after_commit if after_commit and after_commit.key == site_key else run.faulted.site
    assert site is not None
    return site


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
    arguments = [f'"{selector.kind}"']
    arguments += [
        f"{name}={json.dumps(value, ensure_ascii=False)}" for name, value in keywords.items() if value
    ]
    if selector.occurrence > 1:
        arguments.append(f"occurrence={selector.occurrence}")
    if suspect.ignored_writes:
        arguments.append(f"ignore_writes={json.dumps(suspect.ignored_writes, ensure_ascii=False)}")
    if suspect.needs_second_run:
        arguments.append("check_recovery=True")
    return f"@pytest.mark.sweep_fault({', '.join(arguments)})"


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
    requests = [request for request in run.requests if request.record.effect > CommandEffect.HANDSHAKE]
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
            outcome=_OUTCOMES[run.fault] if request is faulted else RequestOutcome.DELIVERED,
            is_repeat=request is repeat,
            body=request.record.preview,
        )
        for request in shown
    )


def _innermost_own_frame(request: SentRequest) -> Frame | None:
    callers = project_callers(request.stack) or [item for item in request.stack if item.owner is Owner.TESTS]
    return callers[0].frame if callers else None


def group_by_cause(findings: Iterable[CausedFinding]) -> tuple[FindingGroup, ...]:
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
        FindingGroup(key, members[0].finding.kind, members[0].cause, tuple(item.finding for item in members))
        for key, members in by_cause.items()
    ]
    return tuple(sorted(groups, key=lambda group: _SERIOUSNESS[group.kind]))


def _order(finding: Finding) -> tuple[object, ...]:
    places = [(frame.path, frame.line) for frame in finding.site.frames]
    return _SERIOUSNESS[finding.kind], not places, places, finding.key
