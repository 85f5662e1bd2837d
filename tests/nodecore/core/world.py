"""A discrete-event simulation of a cluster of node state machines, with links that can be cut.

Time jumps from one event to the next, and the same seed produces the same run. Every peer call ends in
exactly one `CallReturned` or `CallFailed`, unless its caller dies first.
"""

import heapq
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial

from cutheal.nodecore.config import NodeConfig, Profile, Timings
from cutheal.nodecore.core.model.answers import Answer, StateAnswer
from cutheal.nodecore.core.model.events import (
    CallFailed,
    CallPeer,
    CallReturned,
    ClientRequest,
    Forwarder,
    LogEvent,
    MembersChanged,
    NodeEffect,
    NodeEvent,
    Notify,
    PeerReply,
    PeerRequest,
    Reply,
    Tick,
)
from cutheal.nodecore.core.model.messages import CallFailure, Forward, ForwardAnswer, PeerAnswer, PeerMessage
from cutheal.nodecore.core.model.operations import ClientOperation, ReadState
from cutheal.nodecore.core.node import Node

Edge = tuple[str, str]


class Condition(StrEnum):
    """The state of a simulated process."""

    ALIVE = "alive"
    PAUSED = "paused"
    DEAD = "dead"


@dataclass(slots=True)
class Process:
    """A node and the state of its simulated process."""

    node: Node
    condition: Condition = Condition.ALIVE
    incarnation: int = 0
    queued: list[NodeEvent] = field(default_factory=list)
    """The events that have arrived while the process was paused."""
    tick_at: float | None = None


@dataclass(slots=True)
class SimulatedCall:
    """A peer call that has been started."""

    source: str
    target: str
    incarnation: int
    call_id: int
    done: bool = False
    lost: bool = False
    """Whether a cut has dropped the request or the response. The call ends at a heal or its timeout."""
    loses_response: bool = False
    """Whether the response will be lost."""


@dataclass(slots=True)
class PendingRequest:
    """A client request that is waiting for its answer."""

    on_answer: Callable[[Answer], None]
    source: str


@dataclass(slots=True)
class Network:
    """The directed edges that drop messages, refuse connections or hold messages back."""

    blackholed: set[Edge] = field(default_factory=set)
    refused: set[Edge] = field(default_factory=set)
    held: set[Edge] = field(default_factory=set)

    def cuts(self, edge: Edge) -> bool:
        return edge in self.blackholed or edge in self.refused or edge in self.held


ANSWERED_WITHIN_S = 5.0
STARTS_AT = 1000.0
"""The initial time. A real monotonic clock does not start at 0 either."""


class World:
    """The nodes, clients and links of a simulation. The time scale is 1."""

    def __init__(
        self,
        count: int = 3,
        *,
        seed: int = 0,
        timings: Timings | None = None,
        boot: bool = True,
        profile: Profile = Profile.DOCUMENTED,
    ) -> None:
        self.profile = profile
        self.random = random.Random(seed)
        self.now = STARTS_AT
        self.timings = timings or Timings()
        self.addresses = tuple(f"10.0.0.{number + 1}:8848" for number in range(count))
        self.network = Network()
        self.processes: dict[str, Process] = {}
        self.logs: list[tuple[float, str, LogEvent]] = []
        self.calls: list[tuple[float, str, CallPeer]] = []
        self.latency_s = (0.001, 0.02)
        self.clock_offsets_s: dict[str, float] = {}
        """How far ahead each node's wall clock is."""
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence = 0
        self._requests: dict[int, PendingRequest] = {}
        self._peer_requests: dict[int, SimulatedCall] = {}
        self._open: list[SimulatedCall] = []
        if boot:
            for address in self.addresses:
                self.start(address)
            self.run(1.0)

    def config(self, address: str) -> NodeConfig:
        name = f"s{self.addresses.index(address) + 1}" if address in self.addresses else address
        return NodeConfig(
            name=name, address=address, members=self.addresses, timings=self.timings, profile=self.profile
        )

    def start(self, address: str, config: NodeConfig | None = None) -> None:
        before = self.processes.get(address)
        incarnation = before.incarnation + 1 if before else 0
        offset_s = self.clock_offsets_s.get(address, 0.0)
        node = Node(config or self.config(address), clock_offset_s=offset_s)
        self.processes[address] = Process(node=node, incarnation=incarnation)
        self._feed(address, Tick())

    def kill(self, address: str) -> None:
        """Kill a process. Its data is lost, and connections to it are closed."""
        process = self.processes[address]
        process.condition = Condition.DEAD
        process.queued.clear()
        self._close([flight for flight in self._open if flight.target == address])

    def pause(self, address: str) -> None:
        self.processes[address].condition = Condition.PAUSED

    def resume(self, address: str) -> None:
        """Resume a process, which then receives everything that arrived during the pause, in order."""
        process = self.processes[address]
        process.condition = Condition.ALIVE
        queued, process.queued = process.queued, []
        for event in queued:
            self._feed(address, event)
        self._feed(address, Tick())

    def cut(self, edges: Iterable[Edge]) -> None:
        self.network.blackholed.update(edges)

    def refuse(self, edges: Iterable[Edge]) -> None:
        """Refuse new connections on these edges, and close the open ones."""
        for edge in edges:
            self.network.refused.add(edge)
            self._close([flight for flight in self._open if (flight.source, flight.target) == edge])

    def heal(self) -> None:
        """Remove all cuts. Calls that were stuck in a black hole are closed, as Toxiproxy does."""
        self.network = Network()
        self._close([flight for flight in self._open if flight.lost])

    def heal_pair(self, node: str, other: str) -> None:
        for edge in ((node, other), (other, node)):
            for cut in (self.network.blackholed, self.network.refused, self.network.held):
                cut.discard(edge)
            self._close(
                [flight for flight in self._open if flight.lost and (flight.source, flight.target) == edge]
            )

    def submit(
        self,
        address: str,
        operation: ClientOperation,
        on_answer: Callable[[Answer], None],
        source: str = "observer",
    ) -> None:
        """Send a client request. `answered` is called if the answer reaches the client."""
        edge = (source, address)
        if edge in self.network.blackholed or edge in self.network.refused or not self._is_running(address):
            return
        self._sequence += 1
        request_id = self._sequence
        self._requests[request_id] = PendingRequest(on_answer, source)
        request = ClientRequest(request_id=request_id, operation=operation)
        self._later(0.0, lambda: self._feed(address, request))

    def attempt(self, address: str, operation: ClientOperation) -> Answer | None:
        """Send a request that no cut affects, and wait for its answer. Return None after a timeout."""
        answers: list[Answer] = []
        self.submit(address, operation, answers.append)
        until = self.now + ANSWERED_WITHIN_S
        while not answers and self._events and self._events[0][0] <= until:
            self._step()
        return answers[0] if answers else None

    def ask(self, address: str, operation: ClientOperation) -> Answer:
        """Send a request, and fail the test if there is no answer."""
        answer = self.attempt(address, operation)
        assert answer is not None, f"{address} did not answer {operation}"
        return answer

    def state(self, address: str) -> StateAnswer:
        """Return a node's state without advancing the time."""
        answers: list[Answer] = []
        self._sequence += 1
        self._requests[self._sequence] = PendingRequest(answers.append, "observer")
        self._perform(
            address,
            self.processes[address].node.handle(
                ClientRequest(request_id=self._sequence, operation=ReadState()), self.now
            ),
        )
        (state,) = answers
        assert isinstance(state, StateAnswer)
        return state

    def change_members(self, address: str, members: tuple[str, ...]) -> None:
        self._feed(address, MembersChanged(members))

    def run(self, seconds: float) -> None:
        until = self.now + seconds
        while self._events and self._events[0][0] <= until:
            self._step()
        self.now = until

    def run_until(self, name: str, condition: Callable[[], bool], within_s: float) -> float:
        """Process events until a condition holds, and return how long that took."""
        started_at = self.now
        while not condition():
            assert self._events, f"the simulation ran out of events before: {name}"
            assert self._events[0][0] <= started_at + within_s, f"not within {within_s} s: {name}"
            self._step()
        return self.now - started_at

    def later(self, delay_s: float, action: Callable[[], None]) -> None:
        self._later(delay_s, action)

    def _step(self) -> None:
        at, _, action = heapq.heappop(self._events)
        self.now = max(self.now, at)
        action()

    def _later(self, delay_s: float, action: Callable[[], None]) -> None:
        self._sequence += 1
        heapq.heappush(self._events, (self.now + delay_s, self._sequence, action))

    def _latency(self) -> float:
        return self.random.uniform(*self.latency_s)

    def _is_running(self, address: str) -> bool:
        return address in self.processes and self.processes[address].condition is not Condition.DEAD

    def _feed(self, address: str, event: NodeEvent) -> None:
        process = self.processes[address]
        if process.condition is Condition.PAUSED:
            process.queued.append(event)
        elif process.condition is Condition.ALIVE:
            self._perform(address, process.node.handle(event, self.now))

    def _perform(self, address: str, effects: list[NodeEffect]) -> None:
        for effect in effects:
            match effect:
                case CallPeer():
                    self._call(address, effect)
                case PeerReply():
                    self._peer_replied(effect)
                case Reply():
                    self._replied(address, effect)
                case Notify() | LogEvent():
                    self._observe(address, effect)
        self._schedule_tick(address)

    def _observe(self, address: str, effect: Notify | LogEvent) -> None:
        if isinstance(effect, LogEvent):
            self.logs.append((self.now, address, effect))

    def _schedule_tick(self, address: str) -> None:
        process = self.processes[address]
        due = process.node.next_deadline()
        assert due is None or due > self.now, f"{address} has a deadline in the past, so it would spin"
        if due is not None and due != process.tick_at:
            process.tick_at = due
            incarnation = process.incarnation
            self._later(due - self.now, lambda: self._tick(address, incarnation, due))

    def _tick(self, address: str, incarnation: int, due: float) -> None:
        process = self.processes[address]
        if process.incarnation == incarnation and process.tick_at == due:
            process.tick_at = None
            if process.condition is Condition.ALIVE:
                self._feed(address, Tick())

    def _call(self, source: str, call: CallPeer) -> None:
        self.calls.append((self.now, source, call))
        flight = SimulatedCall(source, call.target, self.processes[source].incarnation, call.call_id)
        self._open = [flight for flight in self._open if not flight.done]
        self._open.append(flight)
        self._later(call.timeout_s, lambda: self._fail(flight, CallFailure.TIMEOUT))
        edge = (source, call.target)
        if edge in self.network.blackholed:
            flight.lost = True
        elif edge in self.network.refused or not self._is_running(call.target):
            self._later(self._latency(), lambda: self._fail(flight, CallFailure.REFUSED))
        else:
            self._later(self._latency(), lambda: self._arrive(flight, call.message))

    def _arrive(self, flight: SimulatedCall, message: PeerMessage) -> None:
        edge = (flight.source, flight.target)
        if edge in self.network.blackholed:
            flight.lost = True
        elif edge in self.network.refused or not self._is_running(flight.target):
            self._fail(flight, CallFailure.CLOSED)
        else:
            self._sequence += 1
            request_id = self._sequence
            self._peer_requests[request_id] = flight
            self._feed(flight.target, _request(request_id, flight.source, message))

    def _peer_replied(self, reply: PeerReply) -> None:
        flight = self._peer_requests.pop(reply.request_id)
        if (flight.target, flight.source) in self.network.blackholed:
            flight.lost = True
            return
        self._later(self._latency(), lambda: self._return(flight, reply.answer))

    def _replied(self, address: str, reply: Reply) -> None:
        flight = self._peer_requests.get(reply.request_id)
        if flight is not None:
            answer = ForwardAnswer(reply.answer, self.processes[address].node.max_version_number)
            self._peer_replied(PeerReply(reply.request_id, answer))
            return
        pending = self._requests.pop(reply.request_id)
        if (address, pending.source) not in self.network.blackholed:
            pending.on_answer(reply.answer)

    def _return(self, flight: SimulatedCall, answer: PeerAnswer) -> None:
        self._end(flight, CallReturned(flight.call_id, answer))

    def _fail(self, flight: SimulatedCall, failure: CallFailure) -> None:
        self._end(flight, CallFailed(flight.call_id, failure))

    def _close(self, flights: list[SimulatedCall]) -> None:
        for flight in flights:
            self._later(self._latency(), partial(self._fail, flight, CallFailure.CLOSED))

    def _end(self, flight: SimulatedCall, event: CallReturned | CallFailed) -> None:
        if flight.done:
            return
        flight.done = True
        process = self.processes[flight.source]
        if process.incarnation == flight.incarnation:
            self._feed(flight.source, event)


def _request(request_id: int, source: str, message: PeerMessage) -> NodeEvent:
    """Return the event for an arriving message. A forwarded write becomes a client request."""
    if isinstance(message, Forward):
        forwarder = Forwarder(source, message.written)
        return ClientRequest(request_id=request_id, operation=message.operation, forwarded_by=forwarder)
    return PeerRequest(request_id=request_id, source=source, message=message)
