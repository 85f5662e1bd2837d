"""Checks what an operation tells its caller about the failure of a server.

If a test calls a view directly, as with Django's `RequestFactory`, the status comes from the response that
the view returns or the exception that it raises. A view fails open in two cases:

- The control has a 4xx status, or redirects a `GET` without writing anything. Under the fault, the status is
  2xx.
- The control writes nothing, as when a form is shown again with errors. Under the fault, the view stores data
  outside an `except` block, and gives a different response with a status below 400. If nothing is stored,
  that is only a suspicion, because a new redirect could lead to an error page. A `GET` that only shows
  different content is not reported.

The statuses 408, 424 and 429 are not wrong, because they do not blame the request. A wrong status that a
library's own middleware chooses is only a fact. An HTTP error with a 4xx status from a function that returns
no response is only a suspicion, because the function may not be a view.
"""

from dataclasses import replace

from cutheal.harness.faults.sweep_faults import ERROR_STATUSES
from cutheal.harness.sweep.checks.effects import EffectCheck
from cutheal.harness.sweep.checks.executions import Execution
from cutheal.harness.sweep.checks.outcomes import Outcome
from cutheal.harness.sweep.checks.suspects import (
    Suspect,
    catching_frame,
    describe_fault,
    lost_write_cause,
    responsible_library,
)
from cutheal.harness.sweep.effects.comparison import select
from cutheal.harness.sweep.effects.phrases import describe
from cutheal.harness.sweep.effects.return_values import features_of
from cutheal.harness.sweep.interception.error_responses import ERROR_RESPONSES
from cutheal.harness.sweep.recording.error_handlers import is_in_handler
from cutheal.harness.sweep.results import FindingKind

RETRYABLE_CLIENT_ERRORS = (408, 424, 429)
"""These 4xx statuses do not blame the request: Request Timeout, Failed Dependency and Too Many Requests."""

_ERROR_BODIES = {
    features_of(body)
    for response in ERROR_RESPONSES.values()
    for raw in (response.body, response.body.strip())
    for body in (raw, raw.decode())
}


def may_be_refusal(execution: Execution) -> bool:
    """Return whether a view has a 4xx status, or redirects or gets a form without changing anything."""
    if execution.response is None or execution.response.status >= 400:
        return execution.response is not None and execution.response.status < 500
    is_plain_read = execution.has_safe_method and execution.response.location is None
    return not (is_plain_read or execution.applied_writes)


def wrong_status(check: EffectCheck) -> Suspect | None:
    """A view blamed its caller for the failure of a server, so nothing will retry or raise an alert."""
    response, usual = check.execution.response, check.controls[-1].response
    if response is None or (response.status == usual.status if usual else check.controls[-1].has_failed):
        return None
    if not 400 <= response.status < 500 or response.status in RETRYABLE_CLIENT_ERRORS:
        return None
    suspect = _status_suspect(
        FindingKind.WRONG_STATUS,
        check,
        "a 4xx status tells the caller that its request was wrong; a server's failure calls for a 5xx status",
    )
    if usual is None:
        return replace(suspect, doubt="it usually returns no response, so it may not be a view")
    if suspect.cause is None and (library := responsible_library(check.faulted)):
        doubt = f"only {library.frame.path.partition('/')[0]} can change this"
        return replace(suspect, cause=library, doubt=doubt)
    return suspect


def fails_open(check: EffectCheck) -> Suspect | None:
    """A view accepted a request that it refuses without the fault.

    A form shows its errors with 200 or a redirect, so only what it stores tells that it has accepted.
    """
    control = check.controls[-1]
    response, usual = check.execution.response, control.response
    if response is None or usual is None or response.status >= 400 or not may_be_refusal(control):
        return None
    was_denied = usual.status >= 400 or control.has_safe_method
    new_writes = _new_writes(check)
    if not ((was_denied and response.status < 300) or (new_writes and check.outcome is not Outcome.SUCCESS)):
        return None
    accepted = "it accepted a request that it refuses without the fault"
    return _status_suspect(
        FindingKind.FAILS_OPEN, check, accepted + (f": {new_writes}" if new_writes else "")
    )


def changed_outcome(check: EffectCheck) -> Suspect | None:
    """A view responded otherwise than usual, and not with an error. Only its author knows what that means."""
    execution, control = check.execution, check.controls[-1]
    has_error = execution.response.status >= 400 if execution.response else execution.has_failed
    if control.response is None or has_error or check.outcome is Outcome.SUCCESS:
        return None
    # A refusal can store something too, such as a failed login.
    has_skipped_check = check.outcome is Outcome.FAILURE and not check.faulted.may_change_data
    if not (may_be_refusal(control) or has_skipped_check):
        return None
    explanation = (f"{describe_fault(execution.run)}, and {execution.name} did not respond as usual",)
    doubt = f"the response has {check.change}, which may accept a refused request or report the error"
    cause = catching_frame(check.faulted)
    return Suspect(FindingKind.FAILS_OPEN, execution.run, explanation, cause=cause, doubt=doubt)


def _new_writes(check: EffectCheck) -> str:
    """Describe what the view has stored and the controls have not, other than in an error handler."""
    tables = {
        write.table
        for write in check.execution.applied_writes
        if not any(is_in_handler(location.filename, location.frame.line) for location in write.request.stack)
    }
    return describe(
        select(check.comparison.novel, lambda change: change.is_countable and change.table in tables)
    )


def _status_suspect(kind: FindingKind, check: EffectCheck, consequence: str) -> Suspect:
    execution, control = check.execution, check.controls[-1]
    assert execution.response is not None
    responded = f"responded with {execution.response.status}"
    if control.response and control.response.status != execution.response.status:
        responded += f" instead of {control.response.status}"
    explanation = (f"{describe_fault(execution.run)}, and {execution.name} {responded}", consequence)
    return Suspect(
        kind, execution.run, explanation, cause=catching_frame(check.faulted), control=control.operation
    )


def error_as_success(check: EffectCheck) -> Suspect | None:
    """A call returned an error page as its result, or ignored the response to a GET that the test needs.

    Some APIs use GET for commands, whose effect only the test can see. Code that handles a connection error
    may well do without the response.
    """
    execution, faulted, run = check.execution, check.faulted, check.execution.run
    if execution.call is None or execution.has_failed or run.fault not in ERROR_STATUSES:
        return None
    is_ignored = (
        check.outcome is Outcome.SUCCESS
        and not faulted.may_change_data
        and execution.requests[-1] is faulted
        and not catching_frame(faulted)
    )
    if execution.call.features in _ERROR_BODIES:
        did = "returned the body of an error response as its result"
    elif is_ignored and run.outcome == "failed" and not run.has_failed_in_project:
        did = f"returned as usual, and {run.test} failed"
    else:
        return None
    cause, fault = lost_write_cause(run)
    return Suspect(FindingKind.ERROR_AS_SUCCESS, run, (f"{execution.name} {did}", fault), cause=cause)
