"""What one run of one test did: its operations, their requests, and its outcome."""

import re
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cached_property
from itertools import chain
from typing import Literal, NamedTuple

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import CommandEffect, WireProtocol
from cutheal.harness.sweep.effects.changes import Effect
from cutheal.harness.sweep.interception.records import Request
from cutheal.harness.sweep.recording.call_sites import (
    Location,
    is_background_stack,
    is_called_by_test,
    position_of_call,
)
from cutheal.harness.sweep.results import CallSite
from cutheal.harness.sweep.workers.messages import (
    BODY,
    Background,
    CallResult,
    Circumstance,
    Failure,
    Phase,
    PytestOutcome,
    Response,
    UnseenWrite,
)

SAFE_METHODS = ("GET ", "HEAD ", "OPTIONS ")
_COMMIT_VERBS = ("COMMIT", "EXEC")
_TAKES_FROM_QUEUE = re.compile(r"^B?[LRZ]M?(POP|MOVE)|^XREADGROUP$")


class Reading(NamedTuple):
    """What has changed on the servers during one phase of a web request, or one direct call.

    Attributes:
        key: The key in Redis or memcached that has changed, or None for SQL tables.
        call_id: The call, as in `SentRequest`, or 0.

    """

    changes: Effect
    phase: Phase
    call_id: int = 0
    key: bytes | None = None


@dataclass(eq=False)
class Operation:
    """One request to a web application, or the body of a test.

    Attributes:
        number: Its position among the test's web requests, or `BODY`.
        endpoint: The method and the route of a web request, such as `POST /orders`.
        aliases: Every name by which a mark can select it.
        response: None for a body, and for a request that overlapped with another or never ended.
        requests: What it has sent to servers. Those of a body include those of its web requests.
        readings: For a watched operation, what it has changed on the servers that can be read.
        has_read_tables: Whether the SQL databases could be read, by `Reading.call_id`.
        has_read_keys: Whether Redis and memcached could.
        large_tables: As in `TablesRead`.
        unseen_writes: What it has written besides its requests.

    """

    number: int = BODY
    endpoint: str | None = None
    aliases: set[str] = field(default_factory=set)
    phase: Phase = Phase.VIEW
    response: Response | None = None
    requests: list[SentRequest] = field(default_factory=list)
    readings: list[Reading] = field(default_factory=list)
    has_read_tables: dict[int, bool] = field(default_factory=dict)
    has_read_keys: bool = True
    large_tables: set[str] = field(default_factory=set)
    unseen_writes: list[UnseenWrite] = field(default_factory=list)

    @property
    def has_safe_method(self) -> bool:
        """Whether it is a web request that is not meant to change anything."""
        return self.endpoint is not None and self.endpoint.startswith(SAFE_METHODS)


class KeyState(Enum):
    """What has become of a key by the end of an operation."""

    GONE = auto()
    EXPIRING = auto()
    PERMANENT = auto()


@dataclass(eq=False)
class SentRequest:
    """A request that was sent while the body of a test ran.

    Attributes:
        record: The proxy's record, or one like it, which gets the reply later.
        effect: What it is meant to do, according to the server where that can be asked.
        stack: The sender's frames, innermost first.
        operation: The innermost operation that sent it.
        is_in_process: Whether its fault is injected inside the process, and not by the proxy.
        has_socket: Whether it goes to a real server.
        is_forkable: Whether a fork of the worker gets a copy of all that it can change.
        site: Its call site, or None for a handshake and for a request of the test itself.
        place_key: Identifies the code that sent it, whichever operation has called that.
        fault_key: The start of the ID of a fault at this site in this operation of the test.
        guards: Identifies the project's `try` and `with` blocks that its error would pass.
        is_handled: Whether one of those may do anything other than pass the error on.
        is_skipped: Whether it gets no fault, because too many before it look the same.
        claimed_key: If it has set a Redis key that did not exist, as a lock does, the state of that key.
        precedes_rollback: Whether its transaction was rolled back next, by a call that is not a request.
        earlier_keys: The fault keys that it had in earlier releases, where its stack does not tell them.

    """

    record: Request
    effect: CommandEffect
    stack: tuple[Location, ...]
    operation: Operation
    phase: Phase
    is_in_process: bool = False
    has_socket: bool = True
    is_forkable: bool = False
    site: CallSite | None = None
    place_key: str | None = None
    fault_key: str | None = None
    guards: str = ""
    is_handled: bool = False
    is_skipped: bool = False
    claimed_key: KeyState | None = None
    precedes_rollback: bool = False
    earlier_keys: tuple[str, ...] = ()

    @cached_property
    def call_id(self) -> int:
        """Identifies the test's call into the project that has sent it, or is 0 if that is not known."""
        position, call_ids = position_of_call(self.stack), self.record.call_ids
        is_known = position is not None and position < len(call_ids) and is_called_by_test(self.stack)
        return call_ids[position or 0] if is_known else 0

    @cached_property
    def is_in_background(self) -> bool:
        """Whether a thread or a task of the project has sent it, outside of a web request."""
        return self.operation.number == BODY and is_background_stack(self.stack)

    @property
    def is_in_middleware(self) -> bool:
        """Whether a layer that all routes share has sent it."""
        return self.phase in (Phase.BEFORE_VIEW, Phase.AFTER_VIEW)

    def may_be_repeated_by(self, other: SentRequest) -> bool:
        """Return whether another request of the project has the same label or comes from the same place."""
        return other.site is not None and (
            other.record.label == self.record.label or other.place_key == self.place_key
        )

    @property
    def is_accepted(self) -> bool:
        """Whether the server has received it, and has not rejected it."""
        return self.record.is_delivered and not (self.record.reply and self.record.reply.is_error)

    @property
    def is_commit(self) -> bool:
        """Whether it ends a transaction, and does nothing else."""
        is_control = self.effect is CommandEffect.CONTROL
        return is_control and any(command.verb in _COMMIT_VERBS for command in self.record.commands)

    @property
    def begins_transaction(self) -> bool:
        """Whether it begins an SQL transaction or a savepoint, and does nothing else."""
        verbs = {command.verb for command in self.record.commands}
        return bool(verbs) and verbs <= {"BEGIN", "SAVEPOINT"}

    @property
    def may_change_data(self) -> bool:
        """Whether it can matter to the server if it is executed."""
        return self.effect > CommandEffect.READ or self.is_commit

    @property
    def takes_from_queue(self) -> bool:
        """Whether it takes the next element of a list, a sorted set or a stream in Redis."""
        return any(_TAKES_FROM_QUEUE.search(command.verb) for command in self.record.commands)

    @property
    def called_functions(self) -> tuple[bytes, ...]:
        """The functions that it calls, if it is a query to an SQL server. Only their effect shows a write."""
        if self.record.protocol not in (WireProtocol.POSTGRESQL, WireProtocol.MYSQL):
            return ()
        return tuple(name for command in self.record.commands for name in command.arguments)

    @property
    def may_be_unsafe_to_repeat(self) -> bool:
        """Whether it is worth finding out what a lost reply does."""
        return self.may_change_data or bool(self.called_functions)


@dataclass(eq=False)
class Run:
    """One run of a test.

    Attributes:
        outcome: As in `RunFinished`, or `hung` or `crashed`.
        operations: The operations by number.
        faulted: The request that got the fault first, or None if the fault never fired.
        connects: The project's attempts to connect, if the run had a fault or a watch.
        call_results: How the calls into the project have ended, if the body was watched.
        background: The project's threads and tasks, if the run had a watch.
        has_body: Whether the worker has seen the body of the test begin.
        has_failed_in_project: Whether the test has failed with an error that came through the project.
        endless_wait: How the client waited on a silent connection, if it showed no sign of a timeout.
        kept_silent_connection: Whether the client stopped waiting on it, but did not close it.
        closed_connections: How many idle connections `DEAD_CONNECTION` has closed.
        has_second_attempt: Whether `RunTest.repeat` could be carried out.
        obstacle: Why it could not, if the worker knows.
        missing_hooks: As in `RunFinished`.

    """

    test: str
    fault: SweepFault | None = None
    outcome: PytestOutcome | Literal["hung", "crashed"] = "crashed"
    failures: tuple[Failure, ...] = ()
    reports: tuple[str, ...] = ()
    operations: dict[int, Operation] = field(default_factory=lambda: {BODY: Operation()})
    requests_outside_body: int = 0
    faulted: SentRequest | None = None
    connects: list[SentRequest] = field(default_factory=list)
    call_results: dict[int, CallResult] = field(default_factory=dict)
    background: list[Background] = field(default_factory=list)
    circumstances: set[Circumstance] = field(default_factory=set)
    has_body: bool = False
    has_failed_in_project: bool = False
    endless_wait: str | None = None
    kept_silent_connection: bool = False
    closed_connections: int = 0
    has_second_attempt: bool = False
    obstacle: str | None = None
    missing_hooks: tuple[str, ...] = ()
    body_real_s: float = 0.0
    total_real_s: float = 0.0

    @property
    def requests(self) -> list[SentRequest]:
        """The requests of all operations, in order."""
        return self.operations[BODY].requests

    @property
    def has_passed(self) -> bool:
        """Whether the test's setup and body passed."""
        return self.outcome == "passed"

    @property
    def has_failed(self) -> bool:
        """Whether the test failed, hung or crashed. A skipped test has neither passed nor failed."""
        return self.outcome in ("failed", "hung", "crashed")

    @cached_property
    def after_fault(self) -> list[SentRequest]:
        """The requests that followed the faulted one, once the run has ended."""
        return self.requests[self.requests.index(self.faulted) + 1 :] if self.faulted else []

    def first_with(self, fault_key: str) -> SentRequest | None:
        """Return the request that a fault would hit, or None if the run did not reach its call site."""
        requests = chain(self.requests, self.connects)
        return next((request for request in requests if request.fault_key == fault_key), None)

    def connect_before(self, request: SentRequest) -> SentRequest | None:
        """Return the project's last attempt to connect to the server of a request, before it."""
        record = request.record
        attempts = (item for item in reversed(self.connects) if item.record.time_ns <= record.time_ns)
        return next(
            (item for item in attempts if item.record.connection.server == record.connection.server), None
        )

    def call_of(self, request: SentRequest) -> CallResult | None:
        """Return the call that has waited for a request. One that is sent in the background has none."""
        result = self.call_results.get(request.call_id)
        if result is None or result.time_ns < request.record.time_ns or request.operation.number != BODY:
            return None
        return result

    @property
    def has_faulted_call_raised(self) -> bool:
        """Whether the test's call that got the fault has raised an error."""
        call = self.call_of(self.faulted) if self.faulted else None
        return call is not None and call.exception is not None

    def counterpart(self, operation: Operation) -> Operation | None:
        """Return this run's version of an operation in another run of the same test."""
        own = self.operations.get(operation.number)
        return own if own is not None and own.endpoint == operation.endpoint else None
