"""The rules of the switch, and how they combine for the packets from one host to another.

The result depends only on the set of active rules, never on their order. Among rules of one kind, the
strongest applies. A rule that drops a packet takes precedence over one that would only delay it.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property
from random import Random

from msgspec import Struct

from cutheal.harness.faults.cut import AMOUNTS, PACKET_KINDS, CutKind
from cutheal.harness.faults.topology import Edge

DATA_LOSS_KINDS = frozenset({CutKind.LOSE_REQUESTS, CutKind.LOSE_REPLIES})

DATA_ONLY_KINDS = DATA_LOSS_KINDS | {CutKind.RESET, CutKind.RATE}
"""These kinds have no effect on a packet that carries no data."""

DIRECTIONAL_KINDS = PACKET_KINDS | {CutKind.BLACKHOLE, CutKind.HOLD, CutKind.SLOW}
"""These kinds apply to every packet from source to target, whichever of them opened the connection."""

# The other kinds apply to connections that the source has opened: to their requests, their replies, or both.
_REQUEST_KINDS = frozenset({CutKind.REFUSE, CutKind.RESET, CutKind.LOSE_REQUESTS})
_REPLY_KINDS = frozenset({CutKind.REFUSE, CutKind.LOSE_REPLIES, CutKind.RATE})

_RESETTING_KINDS = frozenset({CutKind.REFUSE, CutKind.RESET})
_SILENT_KINDS = DATA_LOSS_KINDS | {CutKind.BLACKHOLE, CutKind.HOLD}
_PER_PACKET_KINDS = PACKET_KINDS | {CutKind.RATE}


class PacketRule(Struct, frozen=True, array_like=True):
    """A fault between two hosts, such as `PacketRule("s1", "s2", CutKind.SLOW, (200, 0))`."""

    source: str
    target: str
    kind: CutKind
    amounts: tuple[int, ...] = ()
    port: int | None = None
    """If set, the rule applies only to connections to this server port."""
    serial: int = 0
    """Tells `half_open` rules apart, because each silences the connections that are open when it begins."""

    def __post_init__(self) -> None:
        expected = len(AMOUNTS.get(self.kind, ()))
        if len(self.amounts) != expected or min(self.amounts, default=0) < 0:
            raise ValueError(f"{self.kind}: expected {expected} non-negative integers, got {self.amounts!r}")

    def __str__(self) -> str:
        amounts = f"({','.join(map(str, self.amounts))})" if self.amounts else ""
        port = "" if self.port is None else f" on port {self.port}"
        return f"{self.kind}{amounts} {self.source} -> {self.target}{port}"


@dataclass(eq=False)
class ActiveRule:
    """A rule that the switch applies, with its counters and its random generator."""

    rule: PacketRule
    seed: str
    affected: int = 0
    """The number of packets that it has dropped, delayed, duplicated or rejected, and connections reset."""
    traffic: int = 0
    """The number of packets that it matched, even if chance spared them, except for closing handshakes."""

    @cached_property
    def random(self) -> Random:
        """A generator that yields the same sequence each time this rule is activated."""
        return Random(f"{self.seed} {self.rule}")

    def hits_next_packet(self) -> bool:
        """Decide at random whether a rule with a percentage applies to the next packet."""
        return self.random.random() * 100 < self.rule.amounts[0]


RulesByKind = dict[CutKind, list[ActiveRule]]
"""Each list begins with the strongest rule of its kind."""


@dataclass(slots=True)
class RouteRules:
    """The rules for the packets from one host to another.

    Args:
        requests: The rules for connections that the sender has opened.
        replies: The rules for connections that the receiver has opened.
        by_port: The rules that apply instead of those, for each port that some rule names.
    """

    requests: RulesByKind = field(default_factory=dict)
    replies: RulesByKind = field(default_factory=dict)
    by_port: dict[int, RouteRules] = field(default_factory=dict)

    def for_ports(self, ports: Iterable[int]) -> RouteRules:
        """Return the rules of the first of these ports that has its own, or else those for all ports."""
        return next((self.by_port[port] for port in ports if port in self.by_port), self)

    @property
    def kinds(self) -> frozenset[CutKind]:
        """The kinds of all rules for requests and replies."""
        return frozenset((*self.requests, *self.replies))

    @property
    def needs_single_packets(self) -> bool:
        """Whether the sender's segmentation offload must be off, because a rule acts packet by packet."""
        return any(rules.kinds & _PER_PACKET_KINDS for rules in (self, *self.by_port.values()))

    @property
    def resetting_kinds(self) -> frozenset[CutKind]:
        """The kinds that reset open connections. `reset` does not while requests are dropped or held."""
        kinds = _RESETTING_KINDS.intersection(self.requests)
        if _SILENT_KINDS.isdisjoint(self.requests):
            return kinds
        return kinds - {CutKind.RESET}

    @property
    def is_silent(self) -> bool:
        """Whether packets are dropped or held without the sender being notified."""
        return bool(_SILENT_KINDS & self.kinds)


NO_RULES = RouteRules()


def rules_by_route(active_rules: Iterable[ActiveRule]) -> dict[Edge, RouteRules]:
    """Return the rules of every (source, target) pair that has any."""
    rules = list(active_rules)
    by_route = _combine(active for active in rules if active.rule.port is None)
    ports = {active.rule.port for active in rules if active.rule.port is not None}
    for port in ports:
        for_this_port = _combine(active for active in rules if active.rule.port in (None, port))
        for pair, route_rules in for_this_port.items():
            by_route[pair].by_port[port] = route_rules
    return by_route


def _combine(active_rules: Iterable[ActiveRule]) -> defaultdict[Edge, RouteRules]:
    by_route = defaultdict[Edge, RouteRules](RouteRules)
    for active in sorted(active_rules, key=_strength, reverse=True):
        source, target, kind = active.rule.source, active.rule.target, active.rule.kind
        if kind in DIRECTIONAL_KINDS or kind in _REQUEST_KINDS:
            by_route[source, target].requests.setdefault(kind, []).append(active)
        if kind in DIRECTIONAL_KINDS:
            by_route[source, target].replies.setdefault(kind, []).append(active)
        if kind in _REPLY_KINDS:
            by_route[target, source].replies.setdefault(kind, []).append(active)
    return by_route


def _strength(active: ActiveRule) -> tuple[int, ...]:
    """Return a sort key that is larger for the stronger of two rules of one kind."""
    amounts = active.rule.amounts
    return (-amounts[0],) if active.rule.kind is CutKind.RATE else amounts
