"""The keys that earlier releases gave to call sites and findings, as accepted files and reports store them.

Release 0.8 had no sites of an endpoint's own, except for the first write after each commit. It inferred the
commits from the text of the requests, so this module offers a key for every place where one could have been.
"""

from collections.abc import Iterator, Sequence

from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, CommandEffect
from cutheal.harness.sweep.recording.call_sites import (
    DATA_LAYERS,
    SITE_KEY_LENGTH,
    Location,
    Owner,
    call_site,
    client_library,
    project_callers,
    stable_key,
    statement_of,
)
from cutheal.harness.sweep.recording.error_handlers import guards_at
from cutheal.harness.sweep.recording.runs import SentRequest
from cutheal.harness.sweep.results import Frame, Server

_LABELS_IN_TEST_TRANSACTION = ("SAVEPOINT", "RELEASE")
_DRIVER = Location(Frame("psycopg/connection.py", 0, "", in_project=False), Owner.LIBRARY, "", "")
"""On the socket, a stack began in the driver, which decided the site of a request that a framework made."""


def released_site_keys(request: SentRequest) -> set[str]:
    """Return the keys that the call sites of a request had."""
    return {*request.earlier_keys, *released_place_keys(request), *released_keys_after_commit(request)}


def released_place_keys(request: SentRequest) -> Iterator[str]:
    """Yield the key of the place that sends a request, and of the driver's requests that were sites there."""
    if request.site is None or request.place_key is None:
        return
    yield request.place_key
    yield _place_key(request.site.server, request.record.label, request.stack)
    if request.is_in_process and request.has_socket:
        yield _place_key(request.site.server, request.record.label, (_DRIVER, *request.stack))
    if request.record.protocol in SQL_PROTOCOLS:
        prepared = f"PREPARE {request.record.label.partition(' ')[2]}".rstrip()
        for label in _LABELS_IN_TEST_TRANSACTION if request.is_commit else (prepared,):
            yield _place_key(request.site.server, label, request.stack)


def _place_key(server: Server, label: str, stack: Sequence[Location]) -> str:
    """Without a frame of the project, the place was the client's caller, even if that was a test."""
    skipped = (f"{client_library(stack)}/", *DATA_LAYERS)
    own = (location.frame for location in stack if location.owner is not Owner.STANDARD_LIBRARY)
    caller = next((frame for frame in own if not frame.path.startswith(skipped)), None)
    if caller is None or project_callers(stack):
        return call_site(server, label, stack).key
    statement = statement_of(server.protocol, label)
    return stable_key(server.protocol, statement, caller.path, caller.function, length=SITE_KEY_LENGTH)


def released_keys_after_commit(request: SentRequest) -> Iterator[str]:
    """Yield the keys that a request had if it was an endpoint's first write after a commit."""
    if not _is_sql_write(request):
        return
    operation = request.operation
    earlier = filter(_is_sql_write, operation.requests[: operation.requests.index(request)])
    labels = dict.fromkeys(
        command.label
        for other in earlier
        if not (other.record.reply and (other.record.reply.is_error or other.record.reply.is_empty))
        for command in other.record.commands
        if command.effect is CommandEffect.WRITE
    )
    for length in range(1, len(labels) + 1):
        for name in operation.aliases:
            committed = list(labels)[:length]
            yield stable_key("after commit", request.place_key, name, *committed, length=SITE_KEY_LENGTH)


def _is_sql_write(request: SentRequest) -> bool:
    is_sql = request.record.protocol in SQL_PROTOCOLS
    return is_sql and request.site is not None and request.effect is CommandEffect.WRITE


def released_causes(request: SentRequest, cause: Location | None, *, is_partial: bool) -> set[str]:
    """Return the functions that release 0.9 may have taken for the cause of a finding.

    It blamed any `suppress` block, saw no frame of an asynchronous Django view, and for the partial write of
    a direct call, counted every write.
    """
    callers = project_callers(request.stack)
    blamed = [caller for caller in callers if is_partial or _is_in_suppress(caller)]
    names = {f"{item.frame.path}::{item.frame.function}" for item in filter(None, [cause, *blamed])}
    is_async_view = any(location.frame.path.startswith("asgiref/") for location in request.stack)
    return names | {""} if cause is None or is_async_view else names


def _is_in_suppress(location: Location) -> bool:
    return any(guard.is_suppress for guard in guards_at(location.filename, location.frame.line))
