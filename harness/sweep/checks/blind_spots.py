"""Says which checks cannot look at an operation, so that "no findings" never stands for that."""

import re

from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, CommandEffect, WireProtocol
from cutheal.harness.sweep.checks.effects import is_session_write
from cutheal.harness.sweep.effects.changes import Store
from cutheal.harness.sweep.recording.runs import Operation, Run, SentRequest
from cutheal.harness.sweep.recording.site_finder import OPAQUE_TURNS_MAX
from cutheal.harness.sweep.results import EFFECT_CHECKS, STATUS_CHECKS, BlindSpot, FindingKind
from cutheal.harness.sweep.workers.messages import BODY, Phase

_UNREADABLE_PROTOCOLS = {
    WireProtocol.TLS: "encrypted requests",
    WireProtocol.UNKNOWN: "requests in an unknown protocol",
    WireProtocol.HTTP2: "HTTP/2 requests",
}
_OF_RESPONSES = (FindingKind.LOST_WRITE, FindingKind.PARTIAL_WRITE)

_NO_RESULT = BlindSpot(_OF_RESPONSES, "no call of the test waits for its writes, so none reports success")
_MOCKED_SLEEP = BlindSpot((FindingKind.RETRY_STORM, FindingKind.EARLY_RETRY), "the test mocks sleep()")
_HTTPS = BlindSpot(
    (FindingKind.ERROR_AS_SUCCESS, FindingKind.EARLY_RETRY), "HTTPS requests get no error responses"
)
_HTTP_CLIENT_PATH = re.compile(r"(^|/)(http/client\.py|urllib3/|httpcore2?/|aiohttp/)")
_RETRY_CHECKS = (FindingKind.UNSAFE_RETRY,)
_NO_CALLER = BlindSpot(
    _RETRY_CHECKS, "its requests have no call site, so only the first of each kind got a fault"
)
_SHARED_SITE = BlindSpot(
    _RETRY_CHECKS, f"many requests share one call site, and only the first {OPAQUE_TURNS_MAX} got a fault"
)


def blind_spots(run: Run, number: int) -> set[BlindSpot]:
    """Return what cannot be checked in a watched operation of a control run."""
    operation = run.operations.get(number)
    if operation is None:
        return set()
    spots = set()
    if number == BODY:
        if any(_is_own_write(request) and run.call_of(request) is None for request in operation.requests):
            spots.add(_NO_RESULT)
    elif operation.response is None:
        spots.add(
            BlindSpot((*_OF_RESPONSES, *STATUS_CHECKS), "the test makes several requests at the same time")
        )
    own = [request for request in operation.requests if request.site and request.operation is operation]
    if any(request.is_skipped for request in own):
        spots.add(_SHARED_SITE)
    if any(not request.stack for request in own):
        spots.add(_NO_CALLER)
    if any(map(_is_https, own)):
        spots.add(_HTTPS)
    if run.has_mocked_sleep:
        spots.add(_MOCKED_SLEEP)
    if run.has_deferred_hook:
        spots.add(
            BlindSpot(EFFECT_CHECKS, "the test fails if its on_commit hooks run, so they were left out")
        )
    return spots | {BlindSpot(EFFECT_CHECKS, reason) for reason in _unseen_effects(operation)}


def _is_https(request: SentRequest) -> bool:
    paths = (location.frame.path for location in request.stack)
    return request.record.protocol is WireProtocol.TLS and any(map(_HTTP_CLIENT_PATH.search, paths))


def _is_own_write(request: SentRequest) -> bool:
    return (
        request.operation.number == BODY and request.site is not None and request.effect > CommandEffect.READ
    )


def _unseen_effects(operation: Operation) -> set[str]:
    own_writes = operation.writes([Phase.VIEW, Phase.AFTER_VIEW, Phase.BACKGROUND])
    writes = [request for request in own_writes if request.site and request.operation is operation]
    reasons = {
        f"cutheal cannot tell what {_UNREADABLE_PROTOCOLS[request.record.protocol]} change"
        for request in writes
        if request.record.protocol in _UNREADABLE_PROTOCOLS
        and request.record.connection.first_protocol not in SQL_PROTOCOLS
    }
    sql_problems = {problem for problem in operation.problems if problem.startswith(SQL_PROTOCOLS)}
    has_sql_change = any(change.store is Store.SQL for change in operation.effect())
    if not has_sql_change and any(map(_changes_rows, writes)):
        reasons |= sql_problems or {"its SQL writes change nothing that cutheal can read in this test"}
    return reasons | (operation.problems - sql_problems)


def _changes_rows(request: SentRequest) -> bool:
    record = request.record
    has_no_effect = record.reply is not None and (record.reply.is_error or record.reply.is_empty)
    is_sql_write = record.protocol in SQL_PROTOCOLS and request.effect is CommandEffect.WRITE
    return is_sql_write and not has_no_effect and not is_session_write(record.label)
