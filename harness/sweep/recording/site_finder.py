"""Decides which requests of a run share a call site, and so get one fault between them.

The same line of a shared helper can be handled well by one endpoint and badly by another, so a site in a view
belongs to its endpoint. To make up for that, SQL reads whose errors take the same path are one site.
Outside of a view, a site belongs to the function that the test has called, and to the handlers on the way.
Likewise, a line is one site when a test calls it, and another when a worker's loop does.

One call in a protocol that cannot be read may be several round trips, or one thread may send for all callers.
Each of its first few round trips is therefore a site of its own.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import takewhile

from cutheal.harness.network.protocols.commands import OPAQUE_PROTOCOLS, SQL_PROTOCOLS, CommandEffect
from cutheal.harness.sweep.interception.records import CONNECT_LABEL
from cutheal.harness.sweep.recording.call_sites import (
    SITE_KEY_LENGTH,
    Location,
    Owner,
    call_site,
    is_preparation,
    is_sent_by_test,
    project_callers,
    server_of,
    stable_key,
    statement_of_test,
)
from cutheal.harness.sweep.recording.error_handlers import guards_at
from cutheal.harness.sweep.recording.runs import Operation, SentRequest
from cutheal.harness.sweep.results import CallSite
from cutheal.harness.sweep.workers.messages import BODY, Phase

NO_GUARDS = stable_key()
"""`SentRequest.guards`, if the project has none."""

OPAQUE_TURNS_MAX = 8
"""How many requests that look the same get a site each."""


@dataclass(frozen=True)
class _Origin:
    """What is the same for all requests with one stack and one label.

    Attributes:
        callers: Identifies all of the project's frames.
        guards: Identifies the `try` and `with` blocks around them.
        senders: Identifies the functions inside of the innermost one.
        is_deep: Whether the project has more frames than identify the site.

    """

    site: CallSite
    callers: str
    guards: str
    entry_point: str
    senders: str
    is_deep: bool


@dataclass
class _Progress:
    """How far an operation has got. `writes` has the places that have sent one, each with its last caller."""

    writes: dict[str, object] = field(default_factory=dict)
    has_uncommitted_write: bool = False
    turns: Counter[tuple[object, ...]] = field(default_factory=Counter)


class SiteFinder:
    """Gives each request its call site. It keeps what it has learned about stacks from run to run."""

    def __init__(self) -> None:
        self._origins: dict[object, _Origin | None] = {}
        self._progress: dict[Operation, _Progress] = defaultdict(_Progress)

    def start_run(self) -> None:
        """Forget the operations of the last run."""
        self._progress.clear()

    def assign(self, request: SentRequest) -> None:
        """Set the site and the keys of the next request, unless it gets no faults."""
        record, operation = request.record, request.operation
        is_in_body = operation.number == BODY
        key = (id(request.stack), record.label, request.effect, record.connection.server, is_in_body)
        if key not in self._origins:
            self._origins[key] = _origin_of(request)
        if (origin := self._origins[key]) is None:
            return
        base = origin.site
        if record.label == CONNECT_LABEL:  # The protocol is not known before the first connection.
            site_key = stable_key(CONNECT_LABEL, origin.callers, length=SITE_KEY_LENGTH)
        elif parts := self._identity(request, origin):
            site_key = stable_key(base.server.protocol, *parts, length=SITE_KEY_LENGTH)
        else:
            site_key = base.key
        if request.begins_transaction:  # A site is named after its query, and its fault hits that.
            request.earlier_keys += (_fault_key(site_key, operation),)
            site_key = stable_key(site_key, record.label, length=SITE_KEY_LENGTH)
        request.site = CallSite(site_key, base.server, base.label, base.frames, operation.endpoint)
        request.place_key, request.guards = base.key, origin.guards
        request.fault_key = _fault_key(site_key, operation)

    def _identity(self, request: SentRequest, origin: _Origin) -> tuple[object, ...]:
        """Return what identifies a request's site, or nothing if that is only the place of its call."""
        record, operation = request.record, request.operation
        is_in_body = operation.number == BODY
        is_in_middleware = not is_in_body and request.phase in (Phase.BEFORE_VIEW, Phase.AFTER_VIEW)
        if record.protocol in OPAQUE_PROTOCOLS:
            in_view = () if is_in_body or is_in_middleware else (operation.endpoint, origin.callers)
            return *in_view, *self._turn(request, origin)
        if is_in_middleware:
            return ()
        progress = self._progress[operation]
        is_sql = record.protocol in SQL_PROTOCOLS
        is_write = progress.has_uncommitted_write if request.is_commit and is_sql else request.may_change_data
        if is_sql:
            progress.has_uncommitted_write = not request.is_commit and (
                progress.has_uncommitted_write or is_write
            )
        if is_sql and not is_write and origin.entry_point and is_in_body:
            return "read", origin.entry_point, origin.guards, bool(progress.writes), *request.called_functions
        if is_sql and not is_write and not is_in_body:
            return (
                "read",
                operation.endpoint,
                request.phase,
                origin.guards,
                len(progress.writes),
                *request.called_functions,
            )
        return self._identity_by_place(request, origin, is_write=is_write)

    def _identity_by_place(
        self, request: SentRequest, origin: _Origin, *, is_write: bool
    ) -> tuple[object, ...]:
        operation, progress = request.operation, self._progress[request.operation]
        is_in_body = operation.number == BODY
        place, caller = f"{origin.site.key} {origin.callers}", statement_of_test(request.stack)
        # A fault at the first write of a loop leaves nothing behind, and one at the second does.
        is_repeated = (
            is_write and place in progress.writes and (not is_in_body or progress.writes[place] == caller)
        )
        if is_write:
            progress.writes[place] = caller
        if request.is_in_background:
            return origin.site.key, "background"
        if not is_in_body:
            return operation.endpoint, place, is_repeated
        is_repeated &= request.record.protocol in SQL_PROTOCOLS
        is_shared = origin.is_deep or is_repeated
        return (origin.site.key, origin.entry_point, origin.guards, is_repeated) if is_shared else ()

    def _turn(self, request: SentRequest, origin: _Origin) -> tuple[object, ...]:
        first_words = [command.arguments for command in request.record.commands[:1]]
        look = origin.site.key, origin.senders, str(first_words)
        turns = self._progress[request.operation].turns
        turns[look] += 1
        request.is_skipped = turns[look] > OPAQUE_TURNS_MAX
        return *look, min(turns[look], OPAQUE_TURNS_MAX)


def _fault_key(site_key: str, operation: Operation) -> str:
    is_in_body = operation.number == BODY
    return site_key if is_in_body else stable_key(site_key, operation.number, length=SITE_KEY_LENGTH)


def _origin_of(request: SentRequest) -> _Origin | None:
    record, stack = request.record, request.stack
    is_in_body = request.operation.number == BODY
    is_handshake = request.effect <= CommandEffect.HANDSHAKE and record.label != CONNECT_LABEL
    if is_handshake or (is_in_body and is_sent_by_test(stack)):
        return None
    if is_preparation(stack, record.commands, is_in_body=is_in_body):
        return None
    site = call_site(server_of(record.protocol, record.connection.server), record.label, stack)
    callers = project_callers(stack)
    inner = takewhile(lambda location: location.owner not in (Owner.PROJECT, Owner.TESTS), stack)
    return _Origin(
        site,
        callers=stable_key(*(caller.identity for caller in callers)),
        guards=stable_key(*map(_guard_identity, filter(_is_guarded, callers))),
        entry_point=f"{callers[-1].frame.path}::{callers[-1].frame.function}" if callers else "",
        senders=stable_key(*(location.frame.function for location in inner)),
        is_deep=len(callers) > len(site.frames),
    )


def _is_guarded(location: Location) -> bool:
    return bool(guards_at(location.filename, location.frame.line))


def _guard_identity(location: Location) -> str:
    frame = location.frame
    return f"{frame.path}::{frame.function}::{guards_at(location.filename, frame.line)[0].position}"
