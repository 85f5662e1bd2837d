"""Decides which requests of a run share a call site, and which of those share a fault.

A sweep tries faults at every call site, so requests should share a site only if a fault does the same to
each. For example, a test posts three items to this view, whose database is in autocommit mode:

    def place_order(request):  # POST /orders
        customer = load_customer(request)  # SELECT customers
        prices = load_prices()  # SELECT prices
        for item in request.items:
            add_line(customer, item, prices)

    def add_line(customer, item, prices):
        try:
            insert_line(customer, item, prices[item])
        except OperationalError:
            log.warning("a line was lost")

    def insert_line(*row):
        cursor.execute("INSERT INTO lines VALUES (%s, %s, %s)", row)

The web request is the *operation*, and `POST /orders` is its *endpoint*. The three INSERTs have the same
stack and the same *label*, `INSERT lines`, so they share an *origin*, which consists of:

- The *callers*, which are the project's frames: `insert_line`, `add_line` and `place_order`. The outermost
  caller, `place_order`, is the *entry point*.
- The *base site*, which is the label and the innermost two callers (four for HTTP). This origin is *deep*,
  because the base site leaves a caller out. The *place* is the base site together with all callers.
- The *guards*, which are the `try` and `with` blocks that an error would reach: the `try` in `add_line`.
- The *handler callers*, which go on running after a guard has handled the error: `place_order`.
- The *senders*, which are the library's functions that run inside `cursor.execute`.

A request's *identity* combines parts of its origin with the operation's progress, and requests with the same
identity share a site. The view's five requests have three sites:

1. Both SELECTs. SQL reads with the same guards and the same number of earlier writes fail in the same way.
2. The first INSERT, before which nothing has been written.
3. The second and third INSERTs, which are *repeated*: their place has already sent a write.

Another endpoint that calls `add_line` gets its own sites, because it may handle errors differently. Outside
of a web request, the entry point and the guards tell deep origins apart instead. A line also has one site
when a test calls it, and another site when a worker's loop does.

If a test calls `add_line` directly from two of its lines, both INSERTs have one site, but they are two
*visits* to that site. Each visit has its own *fault key*, so that a fault can select either call.

In a protocol that cannot be read, such as TLS, one call may make several round trips, or one thread may send
for all callers. Such a request is known only by its *look*: the base site, the senders and any readable
arguments. Each round trip with the same look is a *turn*, and each of the first `TURNS_MAX` turns is a site.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import dropwhile, takewhile
from typing import Literal, NamedTuple

from cutheal.harness.network.protocols.commands import OPAQUE_PROTOCOLS, SQL_PROTOCOLS, CommandEffect
from cutheal.harness.sweep.interception.records import CONNECT_LABEL
from cutheal.harness.sweep.recording.call_sites import (
    SITE_KEY_LENGTH,
    Location,
    Owner,
    call_site,
    callers_that_see_error,
    is_preparation,
    is_sent_by_test,
    project_callers,
    server_of,
    stable_key,
    statement_of_test,
)
from cutheal.harness.sweep.recording.error_handlers import guards_at, may_handle_error
from cutheal.harness.sweep.recording.runs import Operation, SentRequest
from cutheal.harness.sweep.results import CallSite
from cutheal.harness.sweep.workers.messages import BODY, Phase

NO_GUARDS = stable_key()
"""`SentRequest.guards`, if the project has none."""

TURNS_MAX = 8
"""How many round trips that look the same, or calls from one line of a test, get a fault each."""


@dataclass(frozen=True)
class _Origin:
    """What is the same for all requests with one stack and one label.

    Attributes:
        site: The base site.
        callers: Identifies all of the project's frames.
        guards: Identifies the `try` and `with` blocks around those frames.
        entry_point: The file and the function of the outermost caller.
        senders: Identifies the library functions between the innermost caller and the request.
        handler_callers: Identifies the callers outside the innermost handler, or is None without a handler.
        is_deep: Whether there are more callers than the base site includes.

    """

    site: CallSite
    callers: str
    guards: str
    entry_point: str
    senders: str
    handler_callers: str | None
    is_deep: bool

    @property
    def place(self) -> str:
        return f"{self.site.key} {self.callers}"


class _Identity(NamedTuple):
    """What distinguishes a site. Fields that do not apply are None. Stored keys depend on the field order."""

    kind: Literal["read"] | None = None
    endpoint: str | None = None
    callers: str | None = None
    place: str | None = None
    phase: Phase | None = None
    entry_point: str | None = None
    guards: str | None = None
    follows_write: bool | None = None
    earlier_writes: int | None = None
    is_repeated: bool | None = None
    look: str | None = None
    turn: int | None = None
    functions: tuple[bytes, ...] = ()

    def key(self, protocol: str) -> str:
        parts = [part for part in self[:-1] if part is not None]
        return stable_key(protocol, *parts, *self.functions, length=SITE_KEY_LENGTH)


class _Visit(NamedTuple):
    """One way in which an operation reaches a site. The same fault may have another outcome in each visit."""

    statement: tuple[Location, ...]
    call_number: int
    earlier_writes: int
    handler_callers: str | None


class _Progress:
    """What an operation has sent so far.

    Attributes:
        writes: For each place that has sent a write, the test's frames at its latest write.
        turns: The number of round trips with each look.

    """

    def __init__(self) -> None:
        self.writes: dict[str, tuple[Location, ...]] = {}
        self.turns: Counter[str] = Counter()
        self._has_uncommitted_write = False
        self._sql_writes_by_call: dict[int, set[str]] = defaultdict(set)
        self._call_numbers: dict[tuple[Location, ...], dict[int, int]] = defaultdict(dict)
        self._visit_numbers: dict[str, dict[_Visit, int]] = defaultdict(dict)

    def is_write(self, request: SentRequest) -> bool:
        is_sql_commit = request.is_commit and request.record.protocol in SQL_PROTOCOLS
        return self._has_uncommitted_write if is_sql_commit else request.may_change_data

    def add_visit(self, request: SentRequest, origin: _Origin, site_key: str) -> int:
        """Note how a request reaches its site, and return the number of that visit, from 0."""
        if request.is_in_background or request.record.protocol in OPAQUE_PROTOCOLS:
            return 0
        visit = _Visit((), 0, 0, origin.handler_callers)
        if request.operation.number == BODY:
            statement = statement_of_test(request.stack)
            calls = self._call_numbers[statement]
            call_number = calls.setdefault(request.call_id, len(calls) + 1)
            request.is_skipped = call_number > TURNS_MAX and request.is_handled
            earlier_writes = len(self._sql_writes_by_call[request.call_id])
            visit = _Visit(statement, min(call_number, TURNS_MAX), earlier_writes, origin.handler_callers)
        visits = self._visit_numbers[site_key]
        return visits.setdefault(visit, len(visits))

    def advance(self, request: SentRequest, origin: _Origin) -> None:
        """Count a request that has been given its site."""
        if request.record.protocol in OPAQUE_PROTOCOLS:
            look = _look_of(request, origin)
            self.turns[look] += 1
            request.is_skipped = self.turns[look] > TURNS_MAX
        elif self.is_write(request) and not request.is_in_middleware:
            self.writes[origin.place] = statement_of_test(request.stack)
            if request.record.protocol in SQL_PROTOCOLS:
                self._has_uncommitted_write = not request.is_commit
                self._sql_writes_by_call[request.call_id].add(origin.place)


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
        request.is_handled = origin.handler_callers is not None
        base, progress, visit = origin.site, self._progress[operation], 0
        if record.label == CONNECT_LABEL:  # The protocol is not known before the first connection.
            site_key = stable_key(CONNECT_LABEL, origin.callers, length=SITE_KEY_LENGTH)
        else:
            identity = _identity_of(request, origin, progress)
            site_key = identity.key(base.server.protocol) if identity else base.key
            if request.begins_transaction:  # A site is named after its query, and its fault hits that.
                request.earlier_keys += (_fault_key(site_key, operation),)
                site_key = stable_key(site_key, record.label, length=SITE_KEY_LENGTH)
            visit = progress.add_visit(request, origin, site_key)
            progress.advance(request, origin)
        request.site = CallSite(site_key, base.server, base.label, base.frames, operation.endpoint)
        request.place_key, request.guards = base.key, origin.guards
        request.fault_key = _fault_key(site_key, operation, visit)


def _identity_of(request: SentRequest, origin: _Origin, progress: _Progress) -> _Identity | None:
    """Return what identifies a request's site, or None if the base site is enough."""
    endpoint = None if request.is_in_middleware else request.operation.endpoint
    if request.record.protocol in OPAQUE_PROTOCOLS:
        look = _look_of(request, origin)
        identity = _Identity(look=look, turn=min(progress.turns[look] + 1, TURNS_MAX))
        return identity._replace(endpoint=endpoint, callers=origin.callers) if endpoint else identity
    if request.is_in_middleware:
        return None
    if request.record.protocol in SQL_PROTOCOLS and not progress.is_write(request):
        read = _Identity("read", endpoint, guards=origin.guards, functions=request.called_functions)
        if endpoint:
            phase = Phase.VIEW if request.phase is Phase.VIEW_HOOK else request.phase
            return read._replace(phase=phase, earlier_writes=len(progress.writes))
        if origin.entry_point:
            return read._replace(entry_point=origin.entry_point, follows_write=bool(progress.writes))
    return _identity_by_place(request, origin, progress)


def _identity_by_place(request: SentRequest, origin: _Origin, progress: _Progress) -> _Identity | None:
    """A fault at the first write of a loop leaves no data behind, but a fault at a later write can."""
    last_caller = progress.writes.get(origin.place) if progress.is_write(request) else None
    if request.is_in_background:
        return _Identity(place=origin.site.key, phase=Phase.BACKGROUND)
    if endpoint := request.operation.endpoint:
        return _Identity(endpoint=endpoint, place=origin.place, is_repeated=last_caller is not None)
    is_repeated = request.record.protocol in SQL_PROTOCOLS and last_caller == statement_of_test(request.stack)
    if not (origin.is_deep or is_repeated):
        return None
    return _Identity(
        place=origin.site.key, entry_point=origin.entry_point, guards=origin.guards, is_repeated=is_repeated
    )


def _look_of(request: SentRequest, origin: _Origin) -> str:
    """Return all that can be seen of a request in a protocol that cannot be read."""
    first_words = [command.arguments for command in request.record.commands[:1]]
    return f"{origin.site.key}\0{origin.senders}\0{first_words}"


def _fault_key(site_key: str, operation: Operation, visit: int = 0) -> str:
    key = stable_key(site_key, "visit", visit, length=SITE_KEY_LENGTH) if visit else site_key
    return key if operation.number == BODY else stable_key(key, operation.number, length=SITE_KEY_LENGTH)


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
    handling = list(dropwhile(lambda caller: not may_handle_error(caller), callers_that_see_error(stack)))
    return _Origin(
        site,
        callers=stable_key(*(caller.identity for caller in callers)),
        guards=stable_key(*filter(None, map(_guard_identity, callers))),
        entry_point=f"{callers[-1].frame.path}::{callers[-1].frame.function}" if callers else "",
        senders=stable_key(*(location.frame.function for location in inner)),
        handler_callers=stable_key(*(caller.identity for caller in handling[1:])) if handling else None,
        is_deep=len(callers) > len(site.frames),
    )


def _guard_identity(location: Location) -> str | None:
    frame, guards = location.frame, guards_at(location.filename, location.frame.line)
    return f"{frame.path}::{frame.function}::{guards[0].position}" if guards else None
