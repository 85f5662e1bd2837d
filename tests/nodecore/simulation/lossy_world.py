"""A simulated registry cluster whose links can hold, lose and duplicate messages.

The links do only what real ones can do. A request can arrive after its caller has timed out, and after later
requests. A forwarded client write is never duplicated, because no node retries it.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Protocol

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.core.model.answers import Answer
from cutheal.nodecore.core.model.events import LogEvent, NodeEvent, Notify, PeerReply
from cutheal.nodecore.core.model.messages import Forward, PeerMessage
from cutheal.nodecore.core.model.operations import ClientOperation
from cutheal.nodecore.core.model.records import Instance, Instances
from tests.nodecore.core.world import Condition, Edge, Network, SimulatedCall, World
from tests.nodecore.simulation.schedule import Schedule

BOOT_S = 12.0
MAX_MEMBER_LIST_DELAY_S = 2.0
"""How long nodes can have different member lists after a change."""


class CpLayer(Protocol):
    """The Raft members that share processes and faults with the nodes. See `cp_layer`."""

    def start(self, address: str) -> None: ...
    def kill(self, address: str) -> None: ...
    def pause(self, address: str) -> None: ...
    def resume(self, address: str) -> None: ...
    def release_held_messages(self) -> None: ...
    def set_members(self, address: str, members: tuple[str, ...]) -> None: ...


class SimulatedWorld(World):
    """The cluster of a schedule. Its nodes start at random times, so their timers are out of phase."""

    def __init__(self, schedule: Schedule) -> None:
        super().__init__(schedule.nodes, seed=schedule.seed, profile=schedule.profile, boot=False)
        self._has_cp = schedule.has_cp
        self.cp: CpLayer | None = None
        self.loss = schedule.loss
        self.max_duplicate_delay_s = schedule.max_duplicate_delay_s
        self.latency_s = (0.001, schedule.max_latency_s)
        self.skew_s = schedule.skew_s
        self._views: dict[str, dict[str, dict[str, Instance]]] = {}
        self._loading: dict[str, dict[str, dict[str, Instance]]] = {}
        self._held_calls: list[tuple[SimulatedCall, PeerMessage]] = []
        self.removed: dict[str, None] = {}
        """The nodes that the others have removed from their member lists."""
        for address in self.addresses:
            self.clock_offsets_s[address] = round(self.random.random()) * schedule.skew_s
            self.start(address)
            self.run(self.random.uniform(0.0, 5.0))
        self.run(BOOT_S)

    @property
    def is_fault_free(self) -> bool:
        """Whether every node is a running member and every message gets through."""
        alive = all(process.condition is Condition.ALIVE for process in self.processes.values())
        return alive and not self.removed and self.network == Network()

    def are_connected(self, node: str, other: str) -> bool:
        """Return whether two nodes are serving and can exchange messages."""
        both = self._is_serving(node) and self._is_serving(other)
        return both and not (self.network.cuts((node, other)) or self.network.cuts((other, node)))

    def _is_serving(self, node: str) -> bool:
        return self.processes[node].condition is Condition.ALIVE and node not in self.removed

    def config(self, address: str) -> NodeConfig:
        """Return a node's configuration, with its current member list."""
        port = 7848 if self._has_cp else None
        return replace(super().config(address), members=self.members_of(address), raft_port=port)

    def leave(self, address: str) -> None:
        """Remove a node from the member lists of all other nodes."""
        self.removed[address] = None
        self._publish_member_list()

    def rejoin(self, address: str) -> None:
        """Add a removed node to all member lists again."""
        self.removed.pop(address, None)
        self._publish_member_list()

    def _publish_member_list(self) -> None:
        """Make each node reload its member list after a random delay."""
        for node in self.addresses:
            self._later(
                self.random.uniform(0.0, MAX_MEMBER_LIST_DELAY_S), partial(self._reload_member_list, node)
            )

    def _reload_member_list(self, node: str) -> None:
        """Give a node the current list. A paused node reloads it when it resumes."""
        if self.processes[node].condition is Condition.ALIVE:
            self.change_members(node, self.members_of(node))
            if self.cp:
                self.cp.set_members(node, self.members_of(node))

    def members_of(self, address: str) -> tuple[str, ...]:
        """Return the member list of a node. A removed node still lists all nodes."""
        if address in self.removed:
            return self.addresses
        return tuple(node for node in self.addresses if node not in self.removed)

    def hold(self, edges: list[Edge]) -> None:
        """Hold the messages on these edges until they heal."""
        self.network.held.update(edges)

    def heal(self) -> None:
        """Heal all cuts. The held messages arrive in random order."""
        super().heal()
        self._release(self._held_calls)
        if self.cp:
            self.cp.release_held_messages()

    def heal_pair(self, node: str, other: str) -> None:
        super().heal_pair(node, other)
        both = ((node, other), (other, node))
        self._release([held for held in self._held_calls if (held[0].source, held[0].target) in both])

    def resume(self, address: str) -> None:
        """Resume a process. Its waiting messages used many connections, so their order is random."""
        self.random.shuffle(self.processes[address].queued)
        super().resume(address)
        if self.cp:
            self.cp.resume(address)
        self._reload_member_list(address)

    def submit(
        self,
        address: str,
        operation: ClientOperation,
        on_answer: Callable[[Answer], None],
        source: str = "observer",
    ) -> None:
        """Send a client's request to a node. Clients do not contact removed nodes."""
        if address not in self.removed:
            super().submit(address, operation, on_answer, source)

    def listed(self, address: str) -> dict[str, dict[str, Instance]] | None:
        """Return a node's instances by service and IP address, or None if the node is not serving."""
        return self._views.get(address) if self._is_serving(address) else None

    def start(self, address: str, config: NodeConfig | None = None) -> None:
        """Start a node's process, which serves nothing until it has loaded its data."""
        self._views.pop(address, None)
        super().start(address, config)
        if self.cp:
            self.cp.start(address)

    def kill(self, address: str) -> None:
        """Kill a node's process, including its Raft member."""
        super().kill(address)
        if self.cp:
            self.cp.kill(address)

    def pause(self, address: str) -> None:
        """Pause a node's process, including its Raft member."""
        super().pause(address)
        if self.cp:
            self.cp.pause(address)

    def feed(self, address: str, event: NodeEvent) -> None:
        """Notify a node of a change that its Raft member has applied."""
        self._feed(address, event)

    def _observe(self, address: str, effect: Notify | LogEvent) -> None:
        """Mirror each node's instances from its notifications, which is much faster than polling."""
        if isinstance(effect, LogEvent):
            if effect.event == "loaded":
                self._views[address] = self._loading.pop(address, {})
            return
        view = self._views.get(address)
        view = self._loading.setdefault(address, {}) if view is None else view
        service = effect.key.partition("##")[2]
        view.pop(service, None)
        if isinstance(effect.value, Instances):
            view[service] = {entry.ip: entry for entry in effect.value.instances}

    def _release(self, held: list[tuple[SimulatedCall, PeerMessage]]) -> None:
        self._held_calls = [other for other in self._held_calls if other not in held]
        for flight, message in held:
            self._later(self.random.uniform(0.0, 0.5), partial(self._arrive, flight, message))

    def _arrive(self, flight: SimulatedCall, message: PeerMessage) -> None:
        if (flight.source, flight.target) in self.network.held:
            self._held_calls.append((flight, message))
            return
        # A sample below 1 selects one of three faults: a lost request, a lost response, or a duplicate.
        sample = self.random.random() / self.loss if self.loss else 1.0
        if sample < 1 / 3:
            flight.lost = True
            return
        flight.loses_response = sample < 2 / 3
        super()._arrive(flight, message)
        if 2 / 3 <= sample < 1.0 and not isinstance(message, Forward):
            self._later(
                self.random.uniform(0.0, self.max_duplicate_delay_s), lambda: self._arrive(flight, message)
            )

    def _peer_replied(self, reply: PeerReply) -> None:
        flight = self._peer_requests[reply.request_id]
        if flight.loses_response or (flight.target, flight.source) in self.network.held:
            del self._peer_requests[reply.request_id]
            flight.lost = True
            return
        super()._peer_replied(reply)
