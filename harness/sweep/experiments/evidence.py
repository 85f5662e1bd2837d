"""Injects the faults of one experiment, and keeps their runs for the comparison with the controls."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace

from cutheal.harness.faults.sweep_faults import ERROR_STATUSES, SweepFault
from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.checks.comparisons import check_run
from cutheal.harness.sweep.checks.retries import unsafe_retry
from cutheal.harness.sweep.checks.suspects import Suspect, shared_frame
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.planning.candidates import Candidate
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import BODY

FIRING_ATTEMPTS = 3
"""How often a fault is armed at a call site that the test reaches, but not in every run."""

RETRY_ATTEMPTS = 10
"""How often a reply is lost until the client's retry reaches the server.

A client can race with its own library. gRPC may report a reset before it has dropped the connection, and
an immediate retry then fails without being sent. On a busy machine, every second retry does.
"""

Inject = Callable[[SweepFault], Run]


@dataclass
class Evidence:
    """The runs of one experiment in which the fault fired, and the suspects that need no control.

    Attributes:
        has_unfired_fault: Whether a later fault of the experiment never fired, although the first did.

    """

    runs: list[Run] = field(default_factory=list)
    suspects: list[Suspect] = field(default_factory=list)
    has_unfired_fault: bool = False

    def all_suspects(self, controls: Sequence[Run], exemptions: Exemptions) -> list[Suspect]:
        """Add what a comparison with the controls shows."""
        compared = [suspect for run in self.runs for suspect in check_run(run, controls, exemptions)]
        return [_with_effect(suspect, compared) for suspect in self.suspects] + compared


def _with_effect(suspect: Suspect, compared: Sequence[Suspect]) -> Suspect:
    """An unsafe retry that is a duplicate write too says what was written twice."""
    duplicates = (
        other for other in compared if other.kind is FindingKind.DUPLICATE_WRITE and other.run is suspect.run
    )
    duplicate = next(duplicates, None) if suspect.kind is FindingKind.UNSAFE_RETRY else None
    if duplicate is None:
        return suspect
    cause, *outcome = suspect.explanation
    explanation = (cause, duplicate.explanation[1], *outcome)
    return replace(suspect, explanation=explanation, control=duplicate.control)


def inject_resets(inject: Inject, after_each: Callable[[Run], list[Suspect]]) -> Evidence:
    """Lose a request, and then its reply if that can make a difference."""
    lost_request = _lose_request(inject)
    if (faulted := lost_request.faulted) is None:
        return Evidence()
    evidence = Evidence([lost_request], after_each(lost_request))
    # The client cannot tell the two faults apart. If it gave up, it would do the same again.
    if not (faulted.may_be_unsafe_to_repeat and faulted.record.expects_reply) or _has_given_up(lost_request):
        return evidence
    if (lost_reply := _lose_reply(inject, lost_request)) is None:
        return replace(evidence, has_unfired_fault=True)
    evidence.runs.append(lost_reply)
    evidence.suspects += [*filter(None, [unsafe_retry(lost_request, lost_reply)]), *after_each(lost_reply)]
    return evidence


def _lose_request(inject: Inject) -> Run:
    """Code that handles the errors of a shared connection gets a few chances to show that it retries."""
    run = inject(SweepFault.LOSE_REQUEST)
    for _ in range(FIRING_ATTEMPTS - 1):
        faulted = run.faulted
        may_race = faulted and faulted.is_handled and faulted.record.protocol is WireProtocol.HTTP2
        if not may_race or any(_resends(run)):
            break
        run = _fire(inject, SweepFault.LOSE_REQUEST) or run
    return run


def _lose_reply(inject: Inject, lost_request: Run) -> Run | None:
    """The client cannot tell the two faults apart, so a run that lacks its immediate retry shows nothing."""
    retries_at_once = any(_resends(lost_request)[:1])
    run = None
    for _ in range(RETRY_ATTEMPTS if retries_at_once else 1):
        run = _fire(inject, SweepFault.LOSE_REPLY)
        if run is None or run.outcome == "hung" or any(_resends(run)):
            break
    return run


def _resends(run: Run) -> list[bool]:
    """Return for each of the project's requests after the fault whether it is a retry of the faulted one."""
    faulted = run.faulted
    assert faulted is not None
    return [
        faulted.may_be_repeated_by(request) and shared_frame(faulted, request) is not None
        for request in run.after_fault
        if request.site
    ]


def inject_error_responses(inject: Inject) -> Evidence:
    """Respond to an HTTP request with each error status."""
    runs = [_fire(inject, status) for status in ERROR_STATUSES]
    return Evidence(list(filter(None, runs)), has_unfired_fault=None in runs)


def _fire(inject: Inject, kind: SweepFault) -> Run | None:
    runs = (inject(kind) for _ in range(FIRING_ATTEMPTS))
    return next((run for run in runs if run.faulted), None)


def is_http(candidate: Candidate) -> bool:
    """Return whether a call site can get an error response."""
    return candidate.site.server.protocol == WireProtocol.HTTP


def unexplained(suspects: Sequence[Suspect], earlier: Collection[FindingKind]) -> list[Suspect]:
    """Leave out the kinds that another fault has shown at the same call site, since they have its cause."""
    return [suspect for suspect in suspects if suspect.kind not in earlier]


def _has_given_up(run: Run) -> bool:
    assert run.faulted is not None
    operation = run.faulted.operation
    if operation.number == BODY or operation.response is None:
        return run.has_failed and not any(map(run.faulted.may_be_repeated_by, run.after_fault))
    later = [request for request in run.after_fault if request.operation is operation]
    return operation.response.status >= 500 and not any(request.may_be_unsafe_to_repeat for request in later)
