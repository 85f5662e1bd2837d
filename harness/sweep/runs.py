"""What one run of one test did: its operations, their requests, and its outcome."""

from collections import Counter, defaultdict
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import cached_property
from typing import Literal

from cutheal.harness.protocols.commands import Command, CommandEffect, WireProtocol
from cutheal.harness.sweep.call_sites import Location
from cutheal.harness.sweep.effects.changes import Action, Change, Effect, Store
from cutheal.harness.sweep.interception.records import Request
from cutheal.harness.sweep.messages import BODY, Failure, Outcome, Phase, Response
from cutheal.harness.sweep.results import CallSite, FaultKind

SAFE_METHODS = ("GET ", "HEAD ", "OPTIONS ")
_COMMIT_VERBS = ("COMMIT", "EXEC")
_MESSAGE_VERBS = ("PUBLISH", "SPUBLISH")


@dataclass(eq=False)
class Operation:
    """One request to a web application, or the body of a test.

    Attributes:
        number: Its position among the test's web requests, or `BODY`.
        endpoint: The method and the route of a web request, such as `POST /orders`.
        aliases: Every name by which a mark can select it.
        response: None for a body, and for a request that overlapped with another or never ended.
        requests: What it has sent to servers. Those of a body include those of its web requests.
        stored: For a watched operation, what each phase has changed on the servers that can be read.
        problems: Why some of them could not be read.

    """

    number: int = BODY
    endpoint: str | None = None
    aliases: set[str] = field(default_factory=set)
    phase: Phase = Phase.VIEW
    response: Response | None = None
    requests: list["SentRequest"] = field(default_factory=list)
    stored: dict[Phase, Effect] = field(default_factory=lambda: defaultdict(Counter))
    problems: set[str] = field(default_factory=set)

    @property
    def has_safe_method(self) -> bool:
        """Whether it is a web request that is not meant to change anything."""
        return self.endpoint is not None and self.endpoint.startswith(SAFE_METHODS)

    def writes(self, phases: Collection[Phase] = tuple(Phase)) -> list["SentRequest"]:
        """Return the requests that may have changed data."""
        return [request for request in self.requests if request.may_change_data and request.phase in phases]

    def effect(self, phases: Collection[Phase] = tuple(Phase)) -> Effect:
        """Return what it has changed. A server without state to read is taken at its word."""
        effect: Effect = sum((self.stored[phase] for phase in phases), Counter())
        seen = set()
        for request in self.writes(phases):
            record = request.record
            if not record.is_delivered or (record.reply and record.reply.is_error):
                continue
            for command in record.commands:
                identity = _identity_of_message(record.protocol, command)
                if identity is not None and identity not in seen:
                    seen.add(identity)
                    is_http = record.protocol is WireProtocol.HTTP
                    effect[
                        Change(Store(record.protocol), command.label, Action.SEND, is_dispensable=not is_http)
                    ] += 1
        return effect


def _identity_of_message(protocol: WireProtocol, command: Command) -> object:
    """Return a value that is equal for messages of which a server applies only one, or None for others."""
    if protocol is WireProtocol.REDIS and command.verb in _MESSAGE_VERBS:
        return object()
    if protocol is not WireProtocol.HTTP or command.effect is not CommandEffect.WRITE:
        return None
    if command.arguments:
        return command.label, command.arguments
    return command.digest if command.verb in ("PUT", "DELETE") else object()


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

    @property
    def is_commit(self) -> bool:
        """Whether it ends a transaction, and does nothing else."""
        is_control = self.effect is CommandEffect.CONTROL
        return is_control and any(command.verb in _COMMIT_VERBS for command in self.record.commands)

    @property
    def may_change_data(self) -> bool:
        """Whether it can matter to the server if it is executed."""
        return self.effect > CommandEffect.READ or self.is_commit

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
        faulted: The request that got the fault, or None if the fault never fired.
        endless_wait: How the client waited on a silent connection, if it showed no sign of a timeout.
        kept_silent_connection: Whether the client stopped waiting on it, but did not close it.
        closed_connections: How many idle connections `DEAD_CONNECTION` has closed.
        has_hidden_transaction: Whether the test's transaction was hidden from Django.
        defers_commit_hooks: As in `RunTest`.
        has_deferred_hook: Whether an `on_commit` hook did not run because of that.

    """

    test: str
    fault: FaultKind | None = None
    outcome: Outcome | Literal["hung", "crashed"] = "crashed"
    failures: tuple[Failure, ...] = ()
    reports: tuple[str, ...] = ()
    operations: dict[int, Operation] = field(default_factory=lambda: {BODY: Operation()})
    requests_outside_body: int = 0
    faulted: SentRequest | None = None
    endless_wait: str | None = None
    kept_silent_connection: bool = False
    closed_connections: int = 0
    has_hidden_transaction: bool = False
    defers_commit_hooks: bool = False
    has_deferred_hook: bool = False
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
        return next((request for request in self.requests if request.fault_key == fault_key), None)

    def counterpart(self, operation: Operation) -> Operation | None:
        """Return this run's version of an operation in another run of the same test."""
        own = self.operations.get(operation.number)
        return own if own is not None and own.endpoint == operation.endpoint else None
