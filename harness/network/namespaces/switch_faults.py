"""Applies and heals cuts in namespace mode, by translating them into rules for the switch.

The switch always has exactly the rules of the active cuts. No probes are needed to verify them, because the
switch confirms each change, and packets have no other path between hosts.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import count, permutations
from threading import RLock
from time import monotonic

from msgspec import Struct, structs

from cutheal.harness.faults.active import ActiveCut, Explain, no_explanation
from cutheal.harness.faults.cut import STREAM_KINDS, Cut, CutKind
from cutheal.harness.faults.selector import Selector
from cutheal.harness.faults.topology import Edge
from cutheal.harness.network.namespaces.hosts.bypass import Bypass
from cutheal.harness.network.namespaces.hosts.hosts import Hosts
from cutheal.harness.network.namespaces.packet_matrix import PacketMatrix, PairCounts
from cutheal.harness.network.namespaces.selective_cuts import describe_traffic, make_watch, record_counts
from cutheal.harness.network.namespaces.switch.rules import DIRECTIONAL_KINDS, PacketRule
from cutheal.harness.network.namespaces.switch.switch_control import PacketCounts
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.harness.programs.protocol import Unsupported
from cutheal.outcomes.verdicts import Observation
from cutheal.output.excerpt import pluralize

_ALTERNATIVES = {
    CutKind.SLICE: "rate(kb)",
    CutKind.SLOW_CLOSE: "slow(ms)",
    CutKind.CUT_AFTER: "reset",
}
"""The closest alternative to each kind that acts on a byte stream, and therefore needs a proxy."""

_NO_COUNTS = PacketCounts(pairs={}, affected={}, traffic={}, hosts=())


class SwitchCut(Struct, frozen=True):
    """The rules of an active cut, and the state in which it found the network."""

    rules: tuple[PacketRule, ...]
    initial_counts: PacketCounts
    """An overlapping cut may have counted packets for the same rules already."""
    open_bypasses: list[Bypass]

    def had_traffic(self, counts: PacketCounts) -> bool:
        """Whether any of its rules has applied to traffic since the cut began."""
        return any(
            counts.traffic.get(rule, 0) > self.initial_counts.traffic.get(rule, 0) for rule in self.rules
        )

    def summary(self, counts: PacketCounts) -> str:
        """Return a text such as "affected 12 packets; no traffic s2 -> s1"."""
        affected = {
            rule: counts.affected.get(rule, 0) - self.initial_counts.affected.get(rule, 0)
            for rule in self.rules
        }
        unit = "connection" if self.rules[0].kind is CutKind.HALF_OPEN else "packet"
        summary = f"affected {pluralize(sum(affected.values()), unit)}"
        idle_routes = [f"{rule.source} -> {rule.target}" for rule, number in affected.items() if not number]
        if idle_routes:
            summary += f"; no traffic {', '.join(idle_routes)}"
        return summary

    def applies_to(self, bypass: Bypass) -> bool:
        """Whether the cut would have affected this connection, had it left from its host."""
        pair = bypass.host, bypass.connection.target
        for rule in self.rules:
            is_between = (rule.source, rule.target) == pair
            is_reverse = (rule.target, rule.source) == pair and rule.kind in DIRECTIONAL_KINDS
            if (is_between or is_reverse) and rule.port in (None, bypass.connection.port):
                return True
        return False


class SwitchFaults:
    """The active cuts of one cluster. Its methods may be called from any thread."""

    def __init__(self, hosts: Hosts) -> None:
        self.hosts = hosts
        self.may_still_arrive = False
        """Whether data that was sent during a cut may arrive later, because TCP retransmits it."""
        self._lock = RLock()
        self._faults: dict[ActiveCut, SwitchCut] = {}
        self._watch_ids: dict[ActiveCut, int] = {}
        """The cuts that select single requests."""
        self._serials = count(1)
        self._has_half_open = False

    def cut(
        self,
        edges: Sequence[Edge],
        cut: Cut,
        description: str = "",
        explain: Callable[[Exception], str] = no_explanation,
    ) -> ActiveCut:
        """Cut every edge (source, target), and return the active fault.

        Raises:
            Unsupported: The kind of cut needs a proxy, or an edge names a node on another node's host.
            ValueError: An edge names an unknown host.
            LinkServerDied: The switch does not respond. Nothing is cut.
        """
        __tracebackhide__ = True
        self._check_supported(edges, cut)
        with self._lock:
            fault = ActiveCut(cut, edges, frozenset(), self.heal, description, explain)
            open_bypasses = [bypass for bypass in self._bypasses(fault) if bypass.connection.is_open]
            before = self._counts() if self._faults else _NO_COUNTS
            self._faults[fault] = SwitchCut(self._rules_of(fault), before, open_bypasses)
            self._has_half_open |= cut.kind is CutKind.HALF_OPEN
            try:
                self._send_rules()
            except BaseException:
                del self._faults[fault]
                raise
            self.may_still_arrive = True
            fault.active_since = monotonic()
            return fault

    def cut_requests(
        self, edges: Sequence[Edge], cut: Cut, selector: Selector, description: str, explain: Explain
    ) -> ActiveCut:
        """Like `cut`, but only for the selected requests that a source sends to its target.

        Healing the fault raises FaultNotApplied if it has hit no request.
        """
        __tracebackhide__ = True
        self._check_supported(edges, cut)
        with self._lock, switch_must_respond():
            fault = ActiveCut(cut, edges, frozenset(), self._heal_requests, description, explain)
            fault.selector = selector
            watch = make_watch(edges, selector, cut.port, cut=cut)
            self.hosts.switch.add_watch(watch)
            self._watch_ids[fault] = watch.id
            self.may_still_arrive = True
            fault.active_since = monotonic()
            return fault

    def share_side(self, new: str, model: str) -> None:
        """Put a node that has not been started on the side of another, in each active cut."""
        with self._lock:
            for fault, state in self._faults.items():
                fault._share_side(new, model)  # noqa: SLF001 - it is not meant for tests
                added = [rule for rule in self._rules_of(fault) if new in (rule.source, rule.target)]
                self._faults[fault] = structs.replace(state, rules=(*state.rules, *added))
            self._send_rules()

    def _heal_requests(self, fault: ActiveCut) -> None:
        __tracebackhide__ = True
        with self._lock, switch_must_respond():
            if fault not in self._watch_ids:
                return
            healing_began = monotonic()
            counts = self.hosts.switch.remove_watch(self._watch_ids.pop(fault))
        record_counts(fault, counts)
        fault.record_end(healing_began)
        if not counts.hits:
            fault.is_exempt = True  # this error says more
            traffic = describe_traffic(counts, "request")
            raise FaultNotApplied.because(f"{fault.description} affected no request; {traffic}")

    def heal(self, *faults: ActiveCut) -> None:
        """End faults. Healing a fault again has no effect.

        Raises:
            FaultNotApplied: A client inside `host.enter()` bypassed one of them. They are healed regardless.
            LinkServerDied: The switch does not respond.
        """
        __tracebackhide__ = True
        with self._lock:
            ending = {fault: state for fault, state in self._faults.items() if fault in faults}
            if not ending:
                return
            counts = self._counts()
            for fault, state in ending.items():
                fault.impact = state.summary(counts)
                fault.had_no_effect = not state.had_traffic(counts)
                fault.record_end()
            self._faults = {fault: state for fault, state in self._faults.items() if fault not in ending}
            self._send_rules()
            for fault, state in ending.items():
                self._check_not_bypassed(fault, state)

    def heal_all(self) -> None:
        """End every fault. Raises the same errors as `heal`."""
        with self._lock, ExitStack() as steps:
            for fault in self._watch_ids:
                steps.callback(self._heal_requests, fault)
            self.heal(*self._faults)

    def count_traffic(self) -> None:
        """Set `impact` and `had_no_effect` of the cuts that are still active, by the traffic so far."""
        with self._lock, suppress(LinkServerDied):  # the heal reports that
            counts = self._counts() if self._faults else _NO_COUNTS
            for fault, state in self._faults.items():
                fault.had_no_effect = not state.had_traffic(counts)
                fault.impact = state.summary(counts)
            for fault, watch_id in self._watch_ids.items():
                with switch_must_respond():
                    record_counts(fault, self.hosts.switch.watch_counts(watch_id))

    def is_idle(self, fault: ActiveCut) -> bool:
        """Return whether an active cut of all traffic has met none so far."""
        with self._lock:
            return fault in self._faults and not self._faults[fault].had_traffic(self._counts())

    def review_bypasses(self, *, has_passed: bool) -> list[Observation]:
        """Raise FaultNotApplied if a test has passed, and a client has bypassed a cut that is active."""
        with self._lock, suppress(LinkServerDied):  # That fails the test by itself.
            for fault, state in self._faults.items() if has_passed else ():
                self._check_not_bypassed(fault, state)
        return []

    def reset_half_open(self) -> None:
        """Reset the connections that `half_open` has silenced, so that no client waits on them forever."""
        if self._has_half_open:
            self.hosts.switch.reset_half_open()
            self._has_half_open = False

    def describe_cut_links(self) -> tuple[str, ...]:
        """Return one line for each pair that is cut, such as `s1 -> s2: blackhole (12 packets)`.

        The test's clients are never cut off, so its host is described as what a cut does affect.
        """
        labels = {name: name for name in self.hosts.names} | {self.hosts.test_host: "servers in the test"}
        with self._lock:
            selective = tuple(fault.description for fault in self._watch_ids)
            if not self._faults:
                return selective
            return selective + tuple(
                f"{labels[pair.source]} -> {labels[pair.target]}: {cut} ({pluralize(packets, 'packet')})"
                for pair in self.matrix()
                for cut, packets in pair.cuts.items()
            )

    def matrix(self) -> PacketMatrix:
        """Return the active cuts of every pair. Pairs with the test host are listed only if they are cut."""
        with self._lock:
            counts = self._counts()
            pairs = []
            for source, target in permutations(self.hosts.names, 2):
                pair = _pair_counts(source, target, counts)
                if pair.cuts or self.hosts.test_host not in (source, target):
                    pairs.append(pair)
            return PacketMatrix(tuple(pairs))

    def _check_supported(self, edges: Sequence[Edge], cut: Cut) -> None:
        __tracebackhide__ = True
        if cut.kind in STREAM_KINDS:
            raise Unsupported(
                f"{cut} acts on a byte stream, but with netns=True faults act on packets; "
                f"use {_ALTERNATIVES[cut.kind]} instead"
            )
        unknown = sorted({name for edge in edges for name in edge}.difference(self.hosts.names))
        for name in unknown:
            if host := self.hosts.guests.get(name):
                raise Unsupported(f"{cut}: {name} shares the network namespace of {host}; cut {host} instead")
        if unknown or not edges:
            given = ", ".join(unknown) or "none"
            raise ValueError(f"expected two of {', '.join(self.hosts.names)}, got {given}")

    def _check_not_bypassed(self, fault: ActiveCut, state: SwitchCut) -> None:
        __tracebackhide__ = True
        bypasses = list(state.open_bypasses)
        if fault.cut.kind is not CutKind.HALF_OPEN:  # which lets new connections through
            bypasses += [
                new for new in self._bypasses(fault) if new.connection.accepted >= fault.requested_at
            ]
        for host, connection in filter(state.applies_to, bypasses):
            raise FaultNotApplied.because(
                f"{fault.description} did not apply to a connection to {connection.target}:{connection.port} "
                f"that was opened inside cluster.host({host!r}).enter(). enter() moves only Python's own "
                "sockets, not those of a C library or a subprocess; start this client with "
                f"cluster.host({host!r}).run([...])"
            )

    def _bypasses(self, fault: ActiveCut) -> list[Bypass]:
        with switch_must_respond():
            return self.hosts.bypasses.find({host for edge in fault.edges for host in edge})

    def _rules_of(self, fault: ActiveCut) -> tuple[PacketRule, ...]:
        cut = fault.cut
        kind = CutKind.BLACKHOLE if cut.kind is CutKind.DROP else cut.kind
        serial = next(self._serials) if kind is CutKind.HALF_OPEN else 0
        return tuple(PacketRule(*edge, kind, cut.amounts, cut.port, serial) for edge in fault.edges)

    def _send_rules(self) -> None:
        unique_rules = dict.fromkeys(rule for state in self._faults.values() for rule in state.rules)
        with switch_must_respond():
            self.hosts.switch.set_rules(unique_rules)

    def _counts(self) -> PacketCounts:
        with switch_must_respond():
            return self.hosts.switch.counts()


@contextmanager
def switch_must_respond() -> Iterator[None]:
    """Turn an OSError into LinkServerDied."""
    try:
        yield
    except OSError as error:
        raise LinkServerDied(f"the cluster's virtual switch does not respond: {error}") from None


def _pair_counts(source: str, target: str, counts: PacketCounts) -> PairCounts:
    cuts = {
        str(Cut(rule.kind, rule.amounts, rule.port)): affected
        for rule, affected in counts.affected.items()
        if (rule.source, rule.target) == (source, target)
    }
    return PairCounts(source=source, target=target, cuts=cuts)
