"""The switch's state for one direction between two hosts: rules, counters and connection tracking.

Connections are tracked from their first packet, even while no fault is active, because a later rule may
depend on which side opened them.
"""

from dataclasses import dataclass, field

from cutheal.harness.network.namespaces.switch import packets
from cutheal.harness.network.namespaces.switch.packets import (
    ICMP,
    PROTOCOL,
    TCP,
    UDP,
    Flag,
    FlowKey,
    flow_key,
    reverse_key,
)
from cutheal.harness.network.namespaces.switch.rules import (
    DIRECTIONAL_KINDS,
    ActiveRule,
    RouteRules,
    RulesByKind,
)

CONNECTIONS_MAX = 50_000
"""When a route tracks more connections than this, it forgets the older half of the closed ones."""

DETACHED = -1
"""Stands for a missing file descriptor. Writing to it fails, which counts the packet as lost."""

# The state of a connection is a bit mask of the sides that have closed it.
_OPEN, _CLOSED_BY_CLIENT, _CLOSED_BY_SERVER = 0, 1, 2
_CLOSED = _CLOSED_BY_CLIENT | _CLOSED_BY_SERVER


@dataclass(slots=True, eq=False)
class Route:
    """The path from `source` to `target`. All of its flow keys are for that direction."""

    source: str
    target: str
    reverse: Route = field(init=False, repr=False)
    target_fd: int = DETACHED
    """The TUN device of the target."""
    passed: int = 0
    lost: int = 0
    connections: dict[FlowKey, int] = field(default_factory=dict)
    """The state of each connection that `source` has opened, oldest first."""

    use_fast_path: bool = True
    """Whether packets skip the filter. Call `update_fast_path` after changing one of the next six fields."""
    rules: RouteRules = field(default_factory=RouteRules)
    pending_resets: int = 0
    """The number of connections that are reset as soon as they send a packet."""
    has_fallbacks: bool = False
    """Whether any connection is delivered to another address than the one that was dialed."""
    half_open: set[FlowKey] = field(default_factory=set)
    """The connections whose packets are all dropped."""
    is_powered: bool = True
    """Whether both hosts have power."""
    is_inspected: bool = False
    """Whether the inspector has to see the packets."""

    delayed_until: dict[ActiveRule, float] = field(default_factory=dict)
    """When the last packet that each `slow` rule has delayed is due, so that no later one overtakes it."""
    busy_until: dict[FlowKey, float] = field(default_factory=dict)
    """When each rate-limited connection has finished transmitting its queue."""
    held_for_reorder: bytes | None = None
    """A packet that waits for the next one to overtake it."""

    def set_rules(self, rules: RouteRules) -> None:
        """Apply other rules from now on."""
        self.rules = rules
        self.delayed_until = {}
        self.busy_until = {}
        self.update_fast_path()

    def update_fast_path(self) -> None:
        """Use the fast path if, and only if, no packet needs any processing."""
        has_rules = self.rules.requests or self.rules.replies or self.rules.by_port
        has_special_connections = self.pending_resets or self.has_fallbacks or self.half_open
        needs_filter = has_rules or has_special_connections or self.is_inspected
        self.use_fast_path = self.is_powered and not needs_filter

    def track(self, packet: bytes) -> bool:
        """Update the state of a packet's connection. Return whether the packet opens a new one."""
        if packet[PROTOCOL] not in (TCP, UDP) or packets.is_later_fragment(packet):
            return False
        key = flow_key(packet)
        if packet[PROTOCOL] == UDP:
            return self._track_datagram(key)
        flags = packets.tcp_flags(packet)
        if packets.is_initial_syn(flags):
            self.reverse.connections.pop(reverse_key(key), None)
            self._add_connection(key, _OPEN)
            return True
        if key in self.connections:
            self.connections[key] |= _closed_sides(flags, _CLOSED_BY_CLIENT)
        elif (client_key := reverse_key(key)) in self.reverse.connections:
            self.reverse.connections[client_key] |= _closed_sides(flags, _CLOSED_BY_SERVER)
        return False

    def rules_for_packet(self, packet: bytes) -> RulesByKind:
        """Return the rules that apply to a packet, which depend on its port and on who opened its flow."""
        if packets.is_later_fragment(packet):
            # Its connection is unknown. The other rules act on the first fragment, which is enough.
            return {kind: rules for kind, rules in self.rules.replies.items() if kind in DIRECTIONAL_KINDS}
        rules = self.rules_for_flow(flow_key(packet))
        return rules.requests if self._is_request(packet) else rules.replies

    def rules_for_flow(self, key: FlowKey) -> RouteRules:
        """Return the rules that apply to the port of a connection."""
        return self.rules.for_ports(self.server_ports(key)) if self.rules.by_port else self.rules

    def server_ports(self, key: FlowKey) -> tuple[int, ...]:
        """Return the ports by which a rule can select a connection: TCP's listening one, or both of UDP."""
        source_port = int.from_bytes(key[packets.KEY_SOURCE_PORT])
        target_port = int.from_bytes(key[packets.KEY_TARGET_PORT])
        protocol = key[0]
        if protocol == TCP:
            is_reply = key not in self.connections and reverse_key(key) in self.reverse.connections
            return (source_port if is_reply else target_port,)
        return (target_port, source_port) if protocol == UDP else ()

    def is_request_flow(self, key: FlowKey) -> bool:
        """Whether `source` is the side that has opened a connection."""
        return key in self.connections or reverse_key(key) not in self.reverse.connections

    def open_connections(self) -> list[FlowKey]:
        """Return the TCP connections that `source` has opened and that are not closed at both ends."""
        return [key for key, state in self.connections.items() if state != _CLOSED]

    def is_closing(self, key: FlowKey) -> bool:
        """Whether a FIN or RST of a connection has passed, whichever end opened it."""
        return self.connections.get(key, self.reverse.connections.get(reverse_key(key), _CLOSED)) != _OPEN

    def is_closed(self, key: FlowKey) -> bool:
        """Whether a connection that `source` has opened is closed, or no longer tracked."""
        return self.connections.get(key, _CLOSED) == _CLOSED

    def make_half_open(self, port: int | None) -> int:
        """Silence both directions of the open connections to a port, or to all. Return their number."""
        keys = [key for key in self.open_connections() if port is None or port in self.server_ports(key)]
        self.half_open.update(keys)
        self.reverse.half_open.update(map(reverse_key, keys))
        self.update_fast_path()
        self.reverse.update_fast_path()
        return len(keys)

    def _track_datagram(self, key: FlowKey) -> bool:
        if key in self.connections:
            return False
        # If both ports are the same, as in gossip protocols, each side's datagrams count as requests.
        is_symmetric = key[packets.KEY_SOURCE_PORT] == key[packets.KEY_TARGET_PORT]
        if not is_symmetric and reverse_key(key) in self.reverse.connections:
            return False
        self._add_connection(key, _CLOSED)  # UDP has nothing to reset, and may be forgotten at any time
        return True

    def _is_request(self, packet: bytes) -> bool:
        if packet[PROTOCOL] == ICMP:
            return packets.is_echo_request(packet)
        return self.is_request_flow(flow_key(packet))

    def _add_connection(self, key: FlowKey, state: int) -> None:
        self.connections[key] = state
        if len(self.connections) > CONNECTIONS_MAX:
            closed = [old_key for old_key, old_state in self.connections.items() if old_state == _CLOSED]
            for old_key in closed[: len(closed) // 2 + 1]:
                del self.connections[old_key]


def _closed_sides(flags: int, sender: int) -> int:
    """Return the sides that a segment closes: both for an RST, and the sender's for a FIN."""
    if flags & Flag.RST:
        return _CLOSED
    return sender if flags & Flag.FIN else _OPEN
