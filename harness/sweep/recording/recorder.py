"""Records one run, from the proxy's requests and the worker's events, and fires its fault."""

import threading
from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import count

from cutheal.execution.clock import monotonic, monotonic_ns
from cutheal.harness.faults.sweep_faults import IN_PROCESS_FAULTS, SweepFault
from cutheal.harness.network.protocols.commands import OPAQUE_PROTOCOLS, WireProtocol
from cutheal.harness.network.protocols.exchange import Exchange
from cutheal.harness.sweep.effects.key_value_stores import KeyWatch, RedisCommands
from cutheal.harness.sweep.interception.interceptor import Interceptor
from cutheal.harness.sweep.interception.records import ConnectionRecord, Request
from cutheal.harness.sweep.recording.call_sites import Project, statement_of_test
from cutheal.harness.sweep.recording.connection_faults import ConnectionFaults
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.injection import Injection
from cutheal.harness.sweep.recording.runs import KeyState, Operation, Reading, Run, SentRequest
from cutheal.harness.sweep.recording.site_finder import SiteFinder
from cutheal.harness.sweep.workers import messages
from cutheal.harness.sweep.workers.messages import BODY, Phase

AWAITED_REQUESTS_MAX = 20
"""How far back to look for the request that a server inside the worker is responding to."""


@dataclass(frozen=True)
class Recording:
    """What the recorders of one worker share."""

    project: Project
    interceptor: Interceptor
    sites: SiteFinder = field(default_factory=SiteFinder)
    redis_commands: RedisCommands = field(default_factory=RedisCommands)


class Recorder:
    """Builds a `Run`. With a fault or a watch, the proxy passes each request here before forwarding it."""

    def __init__(
        self, test: str, selector: FaultSelector | None, watch: messages.Watch | None, recording: Recording
    ) -> None:
        self.run = Run(test, selector.kind if selector else None)
        self.connection_faults = ConnectionFaults(self.run, selector, recording.interceptor)
        self._injection = Injection(self.run, selector, recording.interceptor)
        self._selector = selector
        self._watch = watch
        self._recording = recording
        self._interceptor = recording.interceptor
        self._lock = threading.Lock()
        self._started_at = monotonic()
        self._body_started_at: float | None = None
        self._web_request: Operation | None = None
        self._key_watches: dict[Operation, KeyWatch] = {}
        self._test_statement: object = None
        self._call_id = 0
        self._calls: dict[int, Request] = {}
        self._call_connections: dict[tuple[WireProtocol, str], ConnectionRecord] = {}
        self._call_connection_ids = count(-1, -1)
        self._is_armed = (selector or watch) is not None and self.run.fault is not SweepFault.DEAD_CONNECTION
        recording.sites.start_run()
        self._interceptor.take_requests()  # Background threads may have sent some since the last run.
        if self._is_armed:
            self._interceptor.arm(self._choose_fault, self._refuses)

    def handle(self, events: Sequence[messages.Event]) -> messages.Proceed:
        """Note the events of the worker, which is waiting for our response to the last."""
        records = deque(self._take_records())
        response = messages.Proceed()
        with self._lock:
            for event in events:
                if isinstance(event, messages.CallStarted):
                    self._add_records(records, until_ns=event.time_ns)
                elif event is events[-1]:
                    self._add_records(records)
                response = self._apply(event, is_last=event is events[-1])
            self._add_records(records)
        last = events[-1]
        if isinstance(last, messages.RequestStarted) or last == messages.BodyChanged(is_running=True):
            self.connection_faults.close_pooled_connections()
        elif last == messages.BodyChanged(is_running=False):
            self.connection_faults.end_silence(has_body_ended=True)
        return response

    def finish(self) -> Run:
        """Stop recording, and return the run."""
        records = deque(self._take_records())
        self._interceptor.disarm()
        with self._lock:
            self._add_records(records)
            self._end_body()
        self.run.total_real_s = monotonic() - self._started_at
        faulted = self.run.faulted
        if self._is_armed and faulted and faulted.record.fault is None:
            self.run.faulted = None  # The request expects no reply, so there was none to lose.
        return self.run

    @property
    def is_in_body(self) -> bool:
        """Whether the body of the test is running."""
        return self._body_started_at is not None

    def _apply(self, event: messages.Event, *, is_last: bool) -> messages.Proceed:
        match event:
            case messages.BodyChanged(is_running=True):
                self._body_started_at, self.run.has_body = monotonic(), True
                self._start_watch(self.run.operations[BODY])
            case messages.BodyChanged():
                self._end_body()
            case messages.RequestStarted():
                return messages.Proceed(is_ignored=not self._start_request(event))
            case messages.CallStarted():
                return messages.Proceed(self._add_call(event, can_fault=is_last))
            case messages.CallEnded():
                if (record := self._calls.pop(event.call, None)) is not None:
                    record.reply = event.reply
            case messages.PhaseChanged() | messages.RequestFinished():
                self._advance_request(event)
            case _:
                self._note(event)
        return messages.Proceed()

    def _note(self, event: messages.Event) -> None:
        run = self.run
        match event:
            case messages.TablesRead():
                self._add_tables(run.operations[event.operation], event)
            case messages.RolledBack():
                connection = self._call_connections.get((event.protocol, event.address))
                sent = (
                    request for request in reversed(run.requests) if request.record.connection is connection
                )
                if last := next(sent, None):
                    last.precedes_rollback = True
            case messages.Repeated():
                run.has_second_attempt |= event.obstacle is None
                run.obstacle = event.obstacle
            case messages.CallResult():
                run.call_results[event.call_id] = event
            case messages.Background():
                run.background.append(event)
            case messages.UnseenWrite():
                (self._web_request or run.operations[BODY]).unseen_writes.append(event)
            case messages.Circumstance():
                run.circumstances.add(event)
            case _:
                raise AssertionError(event)

    # ---- operations ----

    def _start_request(self, event: messages.RequestStarted) -> bool:
        """Return False if the project is the caller, so that the application stands in for a service."""
        if any(_awaits_server(request) for request in self.run.requests[-AWAITED_REQUESTS_MAX:]):
            return False
        if self._web_request is None:
            operation = Operation(event.number, event.names[0], set(event.names))
            self._web_request = self.run.operations[event.number] = operation
            self._start_watch(operation)
        return True

    def _advance_request(self, event: messages.PhaseChanged | messages.RequestFinished) -> None:
        if (operation := self._web_request) is None:
            return
        if isinstance(event, messages.RequestFinished):
            self._end_watch(operation)
            operation.response, self._web_request = event.response, None
            return
        if event.phase is Phase.BEFORE_VIEW and not self.run.has_second_attempt:
            # What came before the framework was middleware too.
            for request in operation.requests:
                request.phase = event.phase
        else:
            self._read_keys(operation)
        operation.phase = event.phase
        if event.name is not None:
            operation.endpoint = event.name
            operation.aliases.add(event.name)

    def _end_body(self) -> None:
        if self._body_started_at is not None:
            self.run.body_real_s += monotonic() - self._body_started_at
            self._end_watch(self.run.operations[BODY])
        self._body_started_at, self._web_request, self._key_watches = None, None, {}

    def _add_tables(self, operation: Operation, event: messages.TablesRead) -> None:
        operation.readings.append(Reading(Counter(dict(event.changes)), operation.phase, event.call_id))
        operation.has_read_tables[event.call_id] = event.is_complete
        operation.large_tables.update(event.large_tables)

    def _start_watch(self, operation: Operation) -> None:
        if self._watch is not None and self._watch.covers(operation.number):
            self._key_watches[operation] = KeyWatch()

    def _end_watch(self, operation: Operation) -> None:
        self._read_keys(operation)
        if (watch := self._key_watches.pop(operation, None)) is None:
            return
        for request in operation.requests:
            if request.site and (value := watch.claimed_value(request.record)):
                lasting = KeyState.EXPIRING if value.expires else KeyState.PERMANENT
                request.claimed_key = KeyState.GONE if value.type == "none" else lasting

    def _read_keys(self, operation: Operation) -> None:
        if (watch := self._key_watches.get(operation)) is not None:
            operation.readings += [
                Reading(changes, operation.phase, self._call_id, key) for key, changes in watch.take_changes()
            ]
            operation.has_read_keys &= watch.is_readable

    def _watch_keys(self, request: SentRequest) -> None:
        """A body is read after each of the test's calls, because a later one may consume a duplicate."""
        statement = statement_of_test(request.stack)
        if statement and (statement, request.call_id) != (self._test_statement, self._call_id):
            self._read_keys(self.run.operations[BODY])
            self._test_statement, self._call_id = statement, request.call_id
        for watch in self._key_watches.values():
            watch.note(request.record, request.effect)

    # ---- requests ----

    def _take_records(self) -> list[Request]:
        records = self._interceptor.take_requests()
        return [] if self._is_armed else records

    def _add_records(self, records: deque[Request], until_ns: int | None = None) -> None:
        while records and (until_ns is None or records[0].time_ns <= until_ns):
            request = self._add(records.popleft())
            if request and request.site and request.record.found_connection_closed and self._selector:
                self.run.faulted = self.run.faulted or request

    def _choose_fault(self, record: Request) -> SweepFault | None:
        with self._lock:
            request = self._add(record)
            if request is None:
                return None
            self._watch_keys(request)
            return self._injection.fault_for(request)

    def _refuses(self, record: Request) -> bool:
        with self._lock:
            if record.scope != messages.BODY_SCOPE or not self.is_in_body:
                return False
            attempt = self._describe(record)
            if attempt.site is None:
                return False
            if self._injection.refuses(attempt):
                record.fault, record.is_delivered = SweepFault.LOSE_REQUEST, False
            self.run.connects.append(attempt)
            if attempt is self.run.faulted:
                self._append(attempt)
            return not record.is_delivered

    def _add_call(self, call: messages.CallStarted, *, can_fault: bool) -> SweepFault | None:
        record = self._calls[call.call] = self._record_of(call)
        request = self._add(record, call)
        if request is None or not can_fault or self.run.fault not in IN_PROCESS_FAULTS:
            return None
        if fault := self._injection.fault_for(request):
            record.fault, record.is_delivered = fault, fault is SweepFault.LOSE_REPLY
        return fault

    def _record_of(self, call: messages.CallStarted) -> Request:
        key = call.protocol, call.address
        if key not in self._call_connections:
            number = next(self._call_connection_ids)
            self._call_connections[key] = ConnectionRecord(
                number, call.address, 0, monotonic_ns(), call.protocol
            )
        exchange = Exchange()
        for command in call.commands:
            exchange.add(command)
        return Request(
            self._call_connections[key],
            call.time_ns,
            scope="",
            stack=self._interceptor.stack(call.stack_id),
            call_ids=call.call_ids,
            protocol=call.protocol,
            label=exchange.label,
            commands=call.commands,
            effect=exchange.effect,
            digest=exchange.digest,
            expects_reply=True,
            preview=call.preview,
        )

    def _add(self, record: Request, call: messages.CallStarted | None = None) -> SentRequest | None:
        if _is_hidden(record):
            return None
        if self._body_started_at is None or record.scope == messages.FIXTURE_SCOPE:
            self.run.requests_outside_body += 1
            return None
        request = self._describe(record)
        if call is not None:
            request.is_in_process, request.has_socket = True, call.has_socket
            request.is_forkable = call.is_forkable
        self._append(request)
        return request

    def _describe(self, record: Request) -> SentRequest:
        """A program that is not Python acts for the code that has started it."""
        recording = self._recording
        operation = self._web_request or self.run.operations[BODY]
        stack = recording.project.locate_stack(record.stack or record.connection.started_by)
        effect = recording.redis_commands.effect_of(record)
        request = SentRequest(record, effect, stack, operation, operation.phase)
        recording.sites.assign(request)
        return request

    def _append(self, request: SentRequest) -> None:
        self.run.requests.append(request)
        if self._web_request is not None:
            self._web_request.requests.append(request)


def _awaits_server(request: SentRequest) -> bool:
    record = request.record
    is_http = record.protocol in (WireProtocol.HTTP, WireProtocol.TLS) and not request.is_in_process
    is_unanswered = record.expects_reply and record.is_delivered and record.reply is None
    return is_http and is_unanswered and request.site is not None and bool(request.site.frames)


def _is_hidden(record: Request) -> bool:
    """Return whether the worker has sent a request for itself, or has reported it as a call already."""
    marker, *protocols = record.scope.split(" ")
    is_its_protocol = record.protocol in protocols or record.protocol in OPAQUE_PROTOCOLS
    return marker == messages.HIDDEN_SCOPE and is_its_protocol
