"""Checks the status with which an endpoint responds to the failure of a server."""

import re
from collections.abc import Sequence

from cutheal.harness.network.protocols.commands import CommandEffect
from cutheal.harness.sweep.checks.suspects import Suspect, catching_frame, describe_fault
from cutheal.harness.sweep.recording.runs import Operation, Run
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import Phase, Response

RETRYABLE_CLIENT_ERRORS = (408, 424, 429)
"""These 4xx statuses do not blame the request: Request Timeout, Failed Dependency and Too Many Requests."""

_LOGIN_PAGE = re.compile(r"log[-_]?[io]n|sign[-_]?in", re.IGNORECASE)


def reports_success(response: Response, usual: Sequence[Response]) -> bool:
    """Return whether a response says the same as the controls'. Forms show their errors with 200."""
    locations = {other.location for other in usual}
    return (
        response.status == usual[0].status
        and (response.location in locations or len(locations) > 1)
        and response.error_signs <= max(other.error_signs for other in usual)
    )


def is_refusal(operation: Operation) -> bool:
    """Return whether an endpoint has turned a request down without a fault."""
    response = operation.response
    if response is None or response.status >= 400:
        return response is not None
    if any(request.effect is CommandEffect.WRITE for request in operation.writes([Phase.VIEW])):
        return False
    return _LOGIN_PAGE.search(response.location or "") is not None or not operation.has_safe_method


def wrong_status(run: Run, response: Response, control: Operation, usual: Response) -> Suspect | None:
    """An endpoint blamed its caller for the failure of a server, so nothing will retry or raise an alert."""
    assert run.faulted is not None
    status = response.status
    if status == usual.status or not 400 <= status < 500 or status in RETRYABLE_CLIENT_ERRORS:
        return None
    explanation = (
        f"{describe_fault(run)}, and {control.endpoint} responded with {status} instead of {usual.status}",
        "a 4xx status tells the caller that its request was wrong; a server's failure calls for a 5xx status",
    )
    return Suspect(
        FindingKind.WRONG_STATUS, run, explanation, cause=catching_frame(run.faulted), control=control
    )


def fails_open(
    run: Run, response: Response, control: Operation, usual: Response, new_writes: str
) -> Suspect | None:
    """An endpoint accepted a request that it refuses without the fault.

    `new_writes` describes what the view has stored, and the controls have not.
    """
    assert run.faulted is not None
    if not is_refusal(control) or usual.status >= 500 or response.status >= 400:
        return None
    was_denied = usual.status >= 400 or _LOGIN_PAGE.search(usual.location or "") is not None
    is_accepted = response.status < 300 and response.error_signs <= usual.error_signs
    has_other_response = (response.status, response.location) != (usual.status, usual.location)
    if not ((was_denied and is_accepted) or (new_writes and has_other_response)):
        return None
    explanation = (
        f"{describe_fault(run)}, and {control.endpoint} responded with {response.status} "
        f"instead of {usual.status}",
        "it accepted a request that it refuses without the fault" + (f": {new_writes}" if new_writes else ""),
    )
    return Suspect(
        FindingKind.FAILS_OPEN, run, explanation, cause=catching_frame(run.faulted), control=control
    )
