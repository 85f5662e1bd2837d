"""The ledger of active cuts, from which the desired state of every link is derived.

An edge (source, target) is a direction of *messages*, not of connections. A message from source to target
travels upstream if source opened the connection, and downstream if target did. A link has an effect for
exactly as long as a fault or a dead target requires it, in whatever order the faults end.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from msgspec import structs

from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.cut import NOT_ON_TOXIPROXY, Cut, CutKind
from cutheal.harness.faults.effects import Effect, Effects, Stream, combine_effects, effect_of
from cutheal.harness.faults.node_links import Channel, Link
from cutheal.harness.faults.topology import Edge

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Wanted = Mapping[str, Effects]
"""The desired effects on each link, by the link's name. Both injection and verification work from this."""

DATAGRAMS_LOST = frozenset({CutKind.BLACKHOLE, CutKind.HOLD, CutKind.REFUSE})
"""Kinds that drop datagrams from source to target.

A datagram that is held for an hour is as good as lost, and a host that refuses connections is as good as
dead. The other kinds affect only connections, so datagrams pass.
"""

_MESSAGE_KINDS = (CutKind.BLACKHOLE, CutKind.HOLD, CutKind.SLOW)
"""Kinds that affect every message from source to target, including responses to the target's requests."""

_HANDSHAKE_BLOCKING_KINDS = (CutKind.BLACKHOLE, CutKind.HOLD)
"""Kinds that would stop a TCP handshake on a real network, in either direction."""


class LossObserver(Protocol):
    """A component that forwards datagrams between endpoints, and must drop them while a cut is active."""

    def on_loss(self, edges_lost: frozenset[Edge]) -> None:
        """From now on, drop the datagrams on exactly these edges.

        This is called at each cut and heal, before verification, while the lock of the links is held. It must
        return at once, must not raise, and must not call a method of the links.
        """


def effects_of(cut: Cut, edge: Edge, links: Mapping[Edge, Sequence[Link]]) -> frozenset[tuple[str, Effect]]:
    """Return (link name, effect) for every link between the two endpoints that the cut affects."""
    source, target = edge
    forward = effect_of(cut)
    effects = {(link.name, _adapt_to_channel(link, forward, cut)) for link in links.get((source, target), ())}
    if cut.kind in _MESSAGE_KINDS:
        on_responses = structs.replace(forward, stream=Stream.DOWNSTREAM)
        reverse_links = links.get((target, source), ())
        effects |= {(link.name, _adapt_to_channel(link, on_responses, cut)) for link in reverse_links}
    return frozenset(effects)


def _adapt_to_channel(link: Link, effect: Effect, cut: Cut) -> Effect:
    """Turn a blackhole or hold into a refusal on a link that carries health checks.

    A proxy accepts connections even if it is cut off from its target, and that alone would pass a TCP check.
    """
    must_refuse = link.channel is Channel.PROBE and cut.kind in _HANDSHAKE_BLOCKING_KINDS
    return Effect.REFUSED if must_refuse else effect


def effects_of_all(cut: Cut, edges: Sequence[Edge], links: Iterable[Link]) -> frozenset[tuple[str, Effect]]:
    """Return (link name, effect) for all of these edges. Raise ValueError if proxies cannot cut them."""
    if cut.kind in NOT_ON_TOXIPROXY:
        raise ValueError(
            f"{cut} acts on packets, but the proxies between these nodes forward streams; "
            "give the program netns=True, or use blackhole"
        )
    if cut.port is not None:
        raise ValueError(
            f"{cut}: only namespace mode can limit a cut to one port; "
            "give the program netns=True, or leave out port="
        )
    links_by_edge = _by_edge(links)
    known = dict.fromkeys(name for edge in links_by_edge for name in edge)
    unknown = dict.fromkeys(name for edge in edges for name in edge if name not in known)
    if unknown:
        choices = f"the endpoints are {', '.join(known)}" if known else "a single node has no links"
        raise ValueError(f"cannot cut off unknown endpoint {', '.join(unknown)}; {choices}")
    effects = frozenset(effect for edge in edges for effect in effects_of(cut, edge, links_by_edge))
    if not effects:
        requested = ", ".join(f"{source}->{target}" for source, target in edges) or "no edge"
        raise ValueError(f"{cut} {requested} acts on no link, so it would cut nothing")
    return effects


def _by_edge(links: Iterable[Link]) -> Mapping[Edge, Sequence[Link]]:
    links_by_edge: defaultdict[Edge, list[Link]] = defaultdict(list)
    for link in links:
        links_by_edge[link.source, link.target].append(link)
    return links_by_edge


class Ledger:
    """The record of which cuts are active and which endpoints are dead."""

    def __init__(self) -> None:
        self.faults: list[ActiveCut] = []
        """The active cuts, oldest first."""
        self.dead: set[str] = set()
        """The endpoints whose process has exited. Links that lead to them refuse connections."""
        self._loss_observers: list[LossObserver] = []

    def desired_effects(self, links: Iterable[Link]) -> dict[str, Effects]:
        """Return the effects that each of these links should have now."""
        requested = {link.name: {Effect.REFUSED} if link.target in self.dead else set() for link in links}
        for fault in self.faults:
            for link_name, effect in fault.effects:
                if link_name in requested:
                    requested[link_name].add(effect)
        return {link_name: combine_effects(frozenset(effects)) for link_name, effects in requested.items()}

    def begin(self, fault: ActiveCut) -> None:
        """Add a cut."""
        self.faults.append(fault)
        self._notify_loss_observers()

    def refresh(self, links: Iterable[Link]) -> None:
        """Add the effects of the edges that the active cuts have gained."""
        links_by_edge = _by_edge(links)
        for fault in self.faults:
            fault.effects = fault.effects.union(
                *(effects_of(fault.cut, edge, links_by_edge) for edge in fault.edges)
            )
        self._notify_loss_observers()

    def end(self, faults: Collection[ActiveCut]) -> None:
        """Remove cuts. Those that have already ended are ignored."""
        self.faults = [fault for fault in self.faults if fault not in faults]
        self._notify_loss_observers()

    def observe_loss(self, observer: LossObserver) -> None:
        """Notify an observer of the edges that drop datagrams, now and after every change."""
        self._loss_observers.append(observer)
        observer.on_loss(self._edges_dropping_datagrams())

    def describe(self, link: Link, effects: Effects) -> str:
        """Describe a faulty link in one line, such as `peer-s1-s2: requests lost, refused (s2 is dead)`."""
        toxics = [effect for effect in effects if effect.stream]
        toxics.sort(key=lambda effect: (effect.stream != Stream.UPSTREAM, effect.kind))
        parts = [str(effect) for effect in toxics]
        if Effect.REFUSED in effects:
            parts.append("refused")
        cause = f" ({link.target} is dead)" if link.target in self.dead else ""
        return f"{link.name}: {', '.join(parts)}{cause}"

    def _notify_loss_observers(self) -> None:
        for observer in self._loss_observers:
            observer.on_loss(self._edges_dropping_datagrams())

    def _edges_dropping_datagrams(self) -> frozenset[Edge]:
        return frozenset(
            edge for fault in self.faults if fault.cut.kind in DATAGRAMS_LOST for edge in fault.edges
        )
