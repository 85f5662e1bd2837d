"""One web request or direct call in one run: what it has reported, and its effect."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property

from cutheal.harness.network.protocols.commands import (
    KEY_PROTOCOLS,
    SQL_PROTOCOLS,
    CommandEffect,
    WireProtocol,
)
from cutheal.harness.sweep.effects.changes import Action, Change, Effect, Store
from cutheal.harness.sweep.effects.comparison import select
from cutheal.harness.sweep.effects.exemptions import (
    BY_BACKGROUND_TASK,
    BY_MIDDLEWARE,
    BY_PROJECT,
    Exemptions,
    store_of,
)
from cutheal.harness.sweep.effects.statements import Ledger, Write, ledger_of, writes_of
from cutheal.harness.sweep.recording.runs import Operation, Reading, Run, SentRequest
from cutheal.harness.sweep.workers.messages import BODY, CallResult, Phase, Response

_MESSAGE_VERBS = ("PUBLISH", "SPUBLISH")
_FLUSH = "sqlalchemy/orm/unitofwork.py"


@dataclass(frozen=True)
class Execution:
    """A web request, or one direct call if there is a `call`. The whole body of a test has neither result."""

    run: Run
    operation: Operation
    exemptions: Exemptions
    call: CallResult | None = None

    @cached_property
    def requests(self) -> list[SentRequest]:
        """What it has sent to servers."""
        call, requests = self.call, self.operation.requests
        return [request for request in requests if call is None or request.call_id == call.call_id]

    @property
    def name(self) -> str:
        """Its route, the function that was called, or the test."""
        return self.call.name if self.call else self.operation.endpoint or self.run.test

    @property
    def response(self) -> Response | None:
        """The response of a web request, or of a view that a test has called."""
        return self.call.response if self.call else self.operation.response

    @property
    def has_safe_method(self) -> bool:
        """Whether it serves a request that is not meant to change anything."""
        return self.call.has_safe_method if self.call else self.operation.has_safe_method

    @property
    def has_failed(self) -> bool:
        """Whether it has passed an error on, as a 5xx status or as an exception."""
        if self.response is not None:
            return self.response.status >= 500
        return self.call is not None and self.call.exception is not None

    @cached_property
    def writes(self) -> list[Write]:
        """The commands that may have changed data."""
        return [write for request in self.requests for write in writes_of(request)]

    def exemption_of(self, write: Write) -> str | None:
        """Return why a write does not count toward a lost or a partial write, or None if it does."""
        request = write.request
        if self.exemptions.names_write(write):
            return BY_PROJECT
        if store := store_of(request):
            return store
        if request.phase is Phase.BACKGROUND:
            return BY_BACKGROUND_TASK
        return None if request.phase is Phase.VIEW or self._finishes_view(request) else BY_MIDDLEWARE

    def _finishes_view(self, request: SentRequest) -> bool:
        """Some applications flush their view's objects in a middleware, or only after the response."""
        is_flush = request.phase is Phase.AFTER_VIEW and any(
            item.frame.path == _FLUSH for item in request.stack
        )
        return is_flush and not any(other.is_commit and other.phase is Phase.VIEW for other in self.requests)

    @cached_property
    def _counted(self) -> set[Write]:
        return {write for write in self.writes if self.exemption_of(write) is None}

    @cached_property
    def _ledger(self) -> Ledger:
        ledger = ledger_of(self.requests)
        if self.has_failed and self.call is not None and self.call.is_atomic:
            return Ledger([write for write in ledger.committed if not _is_sql(write)], [])
        return Ledger(ledger.committed, []) if self.has_failed else ledger

    @cached_property
    def applied_writes(self) -> list[Write]:
        """The writes that count and have taken effect. Success may leave the commit to the caller."""
        return [write for writes in self._ledger for write in writes if write in self._counted]

    @cached_property
    def readings(self) -> list[Reading]:
        """What the servers have shown."""
        call, readings = self.call, self.operation.readings
        return [reading for reading in readings if call is None or reading.call_id == call.call_id]

    @property
    def has_read_tables(self) -> bool:
        """Whether the SQL databases were read just before and after it."""
        call = self.call
        is_rolled_back = call is not None and call.is_atomic and self.has_failed
        return self.operation.has_read_tables.get(call.call_id if call else 0, False) and not is_rolled_back

    def unread_tables(self) -> set[str]:
        """Return the tables whose values may not show all that it has written."""
        shown = {change.table for reading in self.readings for change in reading.changes}
        hidden = {
            write.table for write in self._ledger.uncommitted if write.table and write.table not in shown
        }
        return hidden | self.operation.large_tables

    def stored_effect(self) -> Effect:
        """Return what the writes that count have changed in the servers' values."""
        effect: Effect = Counter()
        for reading in self.readings:
            if reading.key is None:
                effect += self._counted_rows(reading)
            elif self._counted.intersection(self.writers_of(reading.key)) and not self._is_declared(reading):
                effect += reading.changes if reading.phase is Phase.VIEW else Counter()
        return effect

    def _counted_rows(self, reading: Reading) -> Effect:
        """A trigger changes tables that no statement names. A middleware may commit for a view."""
        counted = {write.table for write in self._counted if _is_sql(write)}
        exempt = {write.table for write in self.writes} - counted
        is_all_exempt = (
            self.writes and not self._counted and not any(item.called_functions for item in self.requests)
        )
        if is_all_exempt or reading.phase is Phase.BEFORE_VIEW:
            return Counter()
        return select(
            reading.changes,
            lambda change: (
                not self.exemptions.names_change(change)
                and change.table not in exempt
                and (reading.phase is Phase.VIEW or change.table in self._committed_after_view)
            ),
        )

    @cached_property
    def _committed_after_view(self) -> set[str | None]:
        in_view = ledger_of([request for request in self.requests if request.phase is Phase.VIEW])
        flushed = [write for write in self._counted if write.request.phase is not Phase.VIEW]
        return {write.table for write in (*in_view.uncommitted, *flushed)}

    def writers_of(self, key: bytes) -> list[Write]:
        """Return the writes that name a key, or else the scripts, which can make one up."""
        writes = [write for write in self.writes if write.request.record.protocol in KEY_PROTOCOLS]
        named = [write for write in writes if key in write.command.arguments]
        return named or [write for write in writes if write.command.effect is CommandEffect.UNKNOWN] or writes

    def _is_declared(self, reading: Reading) -> bool:
        return reading.key is not None and self.exemptions.names_key(reading.key)

    def whole_effect(self) -> Effect:
        """Return all that it has changed, except for what the project has exempted."""
        declared = {write for write in self.writes if self.exemptions.names_write(write)}
        if declared and len(declared) == len(self.writes):
            return Counter()
        effect = _messages(write for write in self._ledger.committed if write not in declared)
        for reading in self.readings:
            if not self._is_declared(reading):
                effect += select(reading.changes, lambda change: not self.exemptions.names_change(change))
        return effect


def execution_with(run: Run, request: SentRequest, exemptions: Exemptions) -> Execution | None:
    """Return the operation that has sent a request, or None if it has reported no result."""
    if request.operation.number != BODY:
        return Execution(run, request.operation, exemptions) if request.operation.response else None
    call = run.call_of(request)
    return Execution(run, request.operation, exemptions, call) if call else None


def counterpart_in(other: Run, execution: Execution, request: SentRequest) -> Execution | None:
    """Return another run's version of the operation that has sent a request."""
    if execution.call is not None:
        same = other.first_with(request.fault_key or "")
        return execution_with(other, same, execution.exemptions) if same else None
    operation = other.counterpart(execution.operation)
    return Execution(other, operation, execution.exemptions) if operation and operation.response else None


def effects_of(executions: Sequence[Execution]) -> list[Effect]:
    """Return effects that can be compared. Where one lacks the values, statements are the evidence in all."""
    unread = set().union(*(execution.unread_tables() for execution in executions))
    if not all(execution.has_read_tables for execution in executions):
        unread |= {write.table for execution in executions for write in execution.writes if write.table}
    return [
        _effect_of(
            execution,
            unread,
            has_tables=all(other.has_read_tables for other in executions),
            has_keys=all(other.operation.has_read_keys for other in executions),
        )
        for execution in executions
    ]


def _effect_of(execution: Execution, unread: Collection[str], *, has_tables: bool, has_keys: bool) -> Effect:
    effect = select(
        execution.stored_effect(),
        lambda change: (has_tables and change.table not in unread) if change.table else has_keys,
    )
    for write in execution.applied_writes:
        protocol = write.request.record.protocol
        if write.table and write.table in unread:
            effect[Change(Store.SQL, write.table, Action.COMMIT)] += 1
        elif protocol in KEY_PROTOCOLS and not has_keys and write.request.effect is CommandEffect.WRITE:
            effect[Change(Store(protocol), write.label, Action.SEND)] += 1
    return effect + _messages(execution.applied_writes)


def is_message(write: Write) -> bool:
    """Return whether a write leaves no state to read, so that the server is taken at its word."""
    protocol, command = write.request.record.protocol, write.command
    if protocol is WireProtocol.REDIS:
        return command.verb in _MESSAGE_VERBS
    return protocol is WireProtocol.HTTP and command.effect is CommandEffect.WRITE


def _messages(writes: Iterable[Write]) -> Effect:
    """A server applies only one of the requests that have the same idempotency key, or are equal PUTs."""
    distinct: dict[object, Write] = {}
    for write in filter(is_message, writes):
        command, identity = write.command, object()
        if write.request.record.protocol is WireProtocol.HTTP and command.arguments:
            identity = command.label, command.arguments
        elif command.verb in ("PUT", "DELETE"):
            identity = command.digest
        distinct[identity] = write
    return Counter(
        Change(Store(write.request.record.protocol), write.label, Action.SEND) for write in distinct.values()
    )


def _is_sql(write: Write) -> bool:
    return write.request.record.protocol in SQL_PROTOCOLS
