"""Records one run, from the proxy's requests and the worker's events, and fires its fault."""

import threading

from cutheal.clock import monotonic, monotonic_ns
from cutheal.harness.sweep import messages
from cutheal.harness.sweep.call_sites import Location, Project, call_site, is_sent_by_test, site_after_commit
from cutheal.harness.sweep.fault_selector import FaultSelector
from cutheal.harness.sweep.interception.interceptor import Interceptor
from cutheal.harness.sweep.interception.records import ClientReaction, Request, RequestFault
from cutheal.harness.sweep.protocols.commands import CommandEffect, WireProtocol
from cutheal.harness.sweep.results import CallSite, FaultKind, Server
from cutheal.harness.sweep.runs import EndpointCall, Run, SentRequest
from cutheal.harness.sweep.transactions import CommitTracker

PATIENCE_REAL_S = 10.0
"""How long a client may wait on a silent connection before the sweep resets it."""

ENDLESS_WAIT_SAMPLES = 6
"""An event loop has no timer between two steps either, so one sample proves nothing."""

WAIT_SLICE_MAX_REAL_S = 1.0
"""A shorter timeout of a system call may be one slice of an endless wait."""


def server_of(protocol: WireProtocol, address: str) -> Server:
    """Return a server as reports show it."""
    return Server("a server" if protocol is WireProtocol.UNKNOWN else protocol.value, address)


class Recorder:
    """Builds a `Run`. With a selector, the proxy's thread passes each request here before forwarding it."""

    def __init__(
        self, test: str, selector: FaultSelector | None, project: Project, interceptor: Interceptor
    ) -> None:
        self.run = Run(test, selector.kind if selector else None)
        self._selector = selector
        self._project = project
        self._interceptor = interceptor
        self._lock = threading.Lock()
        self._started_ns = monotonic_ns()
        self._body_started_at: float | None = None
        self._endpoint: tuple[EndpointCall, CommitTracker] | None = None
        self._origins: dict[object, tuple[tuple[Location, ...], CallSite | None]] = {}
        self._matches = 0
        self._endless_samples = 0
        self._is_released = False
        self._pooled_connections: set[int] = set()
        self._is_armed = selector is not None and selector.kind is not FaultKind.DEAD_CONNECTION
        interceptor.take_requests()  # Background threads may have sent some since the last run.
        if self._is_armed:
            interceptor.arm(self._choose_fault)

    def handle(self, event: messages.Event) -> None:
        """Note an event of the worker, which is waiting for our response."""
        self._catch_up()
        with self._lock:
            match event:
                case messages.BodyChanged(is_running=True):
                    self._body_started_at = monotonic()
                case messages.BodyChanged():
                    self._end_body()
                case messages.EndpointStarted():
                    call = EndpointCall(event.name, event.is_django)
                    self.run.endpoints.append(call)
                    self._endpoint = call, CommitTracker(call)
                case messages.EndpointFinished() if self._endpoint:
                    (call, tracker), self._endpoint = self._endpoint, None
                    tracker.settle()
                    call.status = event.status
                case messages.AtomicChanged() if self._endpoint:
                    self._endpoint[1].change_atomic(event.event)
                case _:
                    pass
        if isinstance(event, messages.EndpointStarted) or event == messages.BodyChanged(is_running=True):
            self._close_pooled_connections()
        elif event == messages.BodyChanged(is_running=False):
            self._release()

    def finish(self) -> Run:
        """Stop recording, and return the run."""
        self._catch_up()
        self._interceptor.disarm()
        with self._lock:
            self._end_body()
        self.run.total_real_s = (monotonic_ns() - self._started_ns) / 1e9
        faulted = self.run.faulted
        if self._is_armed and faulted and faulted.record.fault is None:
            self.run.faulted = None  # The request expects no reply, so there was none to lose.
        return self.run

    def _end_body(self) -> None:
        if self._body_started_at is not None:
            self.run.body_real_s += monotonic() - self._body_started_at
        self._body_started_at, self._endpoint = None, None

    def _catch_up(self) -> None:
        records = self._interceptor.take_requests()
        if self._is_armed:
            return
        with self._lock:
            for record in records:
                request = self._add(record)
                if request and request.site and record.found_connection_closed and not self.run.faulted:
                    self.run.faulted = request if self._selector else None

    def _choose_fault(self, record: Request) -> RequestFault | None:
        assert self._selector is not None
        with self._lock:
            request = self._add(record)
            if request is None or self.run.faulted or not self._selector.matches(request):
                return None
            self._matches += 1
            if self._matches < self._selector.occurrence:
                return None
            self.run.faulted = request
            return RequestFault(self._selector.kind.value)

    def _add(self, record: Request) -> SentRequest | None:
        if self._body_started_at is None:
            self.run.requests_outside_body += 1
            return None
        request = SentRequest(record, *self._origin_of(record))
        self.run.requests.append(request)
        if request.site is None or self._endpoint is None:
            return request
        call, tracker = self._endpoint
        self._pooled_connections.add(record.connection.id)
        request.endpoint = call
        if tracker.add(record):
            writes = dict.fromkeys(write for commit in call.commits for write in commit)
            request.after_commit = site_after_commit(request.site, call.name, list(writes))
        request.commits_before = len(call.commits)
        return request

    def _origin_of(self, record: Request) -> tuple[tuple[Location, ...], CallSite | None]:
        """Return a request's stack and site. Loops send thousands of requests from the same place."""
        endpoint = self._endpoint[0].name if self._endpoint else None
        key = (record.stack, record.label, record.effect, record.connection.server, endpoint)
        if key not in self._origins:
            stack = tuple(self._project.locate(*frame) for frame in record.stack)
            site = None
            if record.effect > CommandEffect.HANDSHAKE and (endpoint or not is_sent_by_test(stack)):
                site = call_site(
                    server_of(record.protocol, record.connection.server), record.label, stack, endpoint
                )
            self._origins[key] = stack, site
        return self._origins[key]

    def _close_pooled_connections(self) -> None:
        """Close the idle connections that have outlived a test or an endpoint call, as a server would."""
        if self._selector is None or self._is_armed or self.run.faulted:
            return
        for connection in self._interceptor.open_connections():
            is_pooled = connection.opened_ns < self._started_ns or connection.id in self._pooled_connections
            is_idle = connection.is_idle and not connection.is_in_transaction
            if connection.server == self._selector.server and is_pooled and is_idle:
                self._interceptor.close_connection(connection.id)
                self.run.closed_connections += 1

    def watch_silent_connection(self) -> None:
        """Sample how the client waits for a withheld reply, and end the wait once that is clear."""
        record = self._withheld()
        if record is None or self._selector is None or self._body_started_at is None:
            return
        wait = self._interceptor.blocked_wait(record)
        if wait is None:
            self._endless_samples = 0
            return
        self._endless_samples = self._endless_samples + 1 if wait.timeout_s is None else 0
        is_sliced = wait.timeout_s is not None and wait.timeout_s <= WAIT_SLICE_MAX_REAL_S
        if self._endless_samples >= ENDLESS_WAIT_SAMPLES:
            self.run.endless_wait = "waits for a reply without any timeout"
            self._release()
        elif monotonic_ns() - record.time_ns > PATIENCE_REAL_S * 1e9:
            if is_sliced:
                self.run.endless_wait = f"was still waiting for a reply after {PATIENCE_REAL_S:g} s"
            self._release()
        elif not is_sliced and wait.system_call != "epoll" and wait.timeout_s is not None:
            longest_real_s = PATIENCE_REAL_S if self._selector.awaits_timeout else 0
            if wait.timeout_s > longest_real_s:
                self._release()

    def _withheld(self) -> Request | None:
        faulted = self.run.faulted
        if faulted is None or faulted.record.fault is not RequestFault.HALF_OPEN or self._is_released:
            return None
        return faulted.record

    def _release(self) -> None:
        """Reset the silent connection, so that neither the test nor its teardown waits on it forever."""
        if (record := self._withheld()) is None:
            return
        self._is_released = True
        has_stopped_waiting = self._body_started_at is None and record.reaction is None
        self.run.kept_silent_connection = has_stopped_waiting or record.reaction is ClientReaction.SENT_AGAIN
        self._interceptor.close_connection(record.connection.id, reset=True)
