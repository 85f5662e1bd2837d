"""One link in the proxy: turns its rules on and off, and finds out whether they affected any traffic.

Most rules shape the bytes that the proxy reads, so it sees what they affect. Rules that drop packets make a
connection *silent* instead, and their effect is measured from the kernel's counters.
"""

import socket
from collections.abc import Collection
from functools import partial

from cutheal.harness.faults.cut import CutKind
from cutheal.harness.faults.effects import NO_EFFECTS, Effect, EffectKind, Stream, combine_effects
from cutheal.harness.link.proxy.active_rule import DROPPING_KINDS, ActiveRule
from cutheal.harness.link.proxy.commands import LinkRule, Message, RuleCounts
from cutheal.harness.link.proxy.connection import Connection, LinkState
from cutheal.harness.link.proxy.listeners import Listeners
from cutheal.harness.link.proxy.refusals import RefusalWatch
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.network.forwarding.relay import SocketAddress

_REQUESTS_RESET = Effect(EffectKind.RESET, Stream.UPSTREAM)


class ProxiedLink:
    """The listeners, connections and rules of one link.

    Before the rules change, everything that has already arrived is processed under the old ones. A request
    that a test sends just before a cut therefore passes, and one that it sends just before the heal does not.
    """

    def __init__(self, loop: EventLoop, server: SocketAddress, *, can_drop_packets: bool) -> None:
        self._loop = loop
        self._state = LinkState(loop=loop, server=server, can_drop_packets=can_drop_packets)
        self._listeners = Listeners(loop, server, self._accept, can_drop_packets=can_drop_packets)
        self._rules: dict[int, ActiveRule] = {}
        self._removed_rules: dict[int, ActiveRule] = {}
        """Those that may still affect a client."""
        self._last_connection = 0
        self._syns_before: dict[ActiveRule, int] = {}
        self._refusal_watches: dict[ActiveRule, RefusalWatch] = {}

    def listen(self, address: SocketAddress) -> SocketAddress:
        """Accept connections on another address, and return it with its port."""
        return self._listeners.add(address)

    def count_pending_connects(self) -> int:
        """Return how many connections the server has neither accepted nor refused."""
        self._drain()
        return sum(connection.is_connecting for connection in self._state.connections)

    def add_rule(self, rule_id: int, rule: LinkRule) -> None:
        """Apply a rule."""
        self._rules[rule_id] = ActiveRule(rule_id, rule)
        self._toggle(self._rules[rule_id])

    def measure_rule(self, rule_id: int) -> RuleCounts | None:
        """Return what a rule has done so far, or None if there is no such rule."""
        rule = self._rules.get(rule_id) or self._removed_rules.get(rule_id)
        if rule is None:
            return None
        self._measure(rule)
        return rule.outcome()

    def remove_rule(self, rule_id: int) -> RuleCounts | None:
        """Remove a rule and return what it did, or None if there is no such rule."""
        rule = self._rules.get(rule_id)
        if rule is None:
            return None
        if rule.is_on:
            self._turn_off(rule)
        del self._rules[rule_id]
        if rule.may_affect_later:
            self._removed_rules[rule_id] = rule
        return rule.outcome()

    def forget_rules(self, rule_ids: Collection[int]) -> None:
        """Reset the connections that these rules left half-open, and those whose other end has vanished."""
        for rule_id in rule_ids:
            self._removed_rules.pop(rule_id, None)
        for connection in list(self._state.connections):
            is_orphan = connection.has_vanished_peer and not connection.silenced_by
            if is_orphan or any(rule.id in rule_ids for rule in connection.silenced_by):
                connection.reset()

    def messages_since(self, time_ns: int) -> list[Message]:
        """Return the recorded messages, and what active rules are dropping, oldest first."""
        messages = self._state.transcript.since(time_ns)
        for rule in self._active(*DROPPING_KINDS):
            messages += self._collect_dropped_messages(rule)
        return sorted(messages, key=lambda message: message.time_ns)

    def close(self) -> None:
        """Close every socket of the link."""
        for rule_id in list(self._rules):
            self.remove_rule(rule_id)
        self._listeners.close()
        for connection in list(self._state.connections):
            connection.close_gracefully()
        for lingering in list(self._state.lingering):
            lingering.finish()

    def _active(self, *kinds: CutKind) -> list[ActiveRule]:
        """Return the rules of these kinds that are on and apply to the whole link."""
        rules = self._rules.values()
        return [rule for rule in rules if rule.is_on and rule.kind in kinds and rule.rule.selector is None]

    def _accept(self, client: socket.socket) -> None:
        self._last_connection += 1
        connection = Connection(self._state, self._last_connection, client)
        for rule in self._active(CutKind.BLACKHOLE, CutKind.DROP):
            rule.record_impact(True)
            connection.silence(rule)
        connection.apply_rules()

    def _drain(self) -> None:
        self._listeners.accept_pending()
        for connection in list(self._state.connections):
            connection.drain()
        for lingering in list(self._state.lingering):
            lingering.read()

    def _toggle(self, rule: ActiveRule) -> None:
        if self._rules.get(rule.id) is not rule:
            return  # it was removed while the timer of its flapping was pending
        if rule.is_on:
            self._turn_off(rule)
        else:
            self._turn_on(rule)
        if flapping := rule.rule.flapping:
            duration_s = flapping.down_s if rule.is_on else flapping.up_s
            self._loop.call_at(self._loop.now() + duration_s, partial(self._toggle, rule))

    def _turn_on(self, rule: ActiveRule) -> None:
        self._measure(rule)  # a client may have reconnected while a flapping link was up
        self._state.transcript.keep_surrounding_messages()
        rule.is_on = True
        rule.last_connection_before_cut = self._last_connection
        if rule.kind in DROPPING_KINDS:
            for connection in self._state.connections:
                connection.silence(rule)
                rule.has_left_half_open = rule.kind is CutKind.HALF_OPEN
        if rule.kind is CutKind.DROP:
            self._syns_before[rule] = self._listeners.dropped_syns()
        if rule.kind is CutKind.REFUSE and self._listeners.port is not None:
            self._refusal_watches[rule] = RefusalWatch(self._loop, self._listeners.port)
        self._apply_rules()

    def _turn_off(self, rule: ActiveRule) -> None:
        dropped_messages = self._measure(rule)
        self._state.transcript.keep_surrounding_messages()
        for dropped in dropped_messages:
            self._state.transcript.add(dropped)
        self._syns_before.pop(rule, None)
        rule.record_impact(None if rule.may_have_refused else False)
        if watch := self._refusal_watches.pop(rule, None):
            watch.close()
        rule.is_on = False
        self._update_state()
        for connection in list(self._state.connections):
            connection.forget_rule(rule)
            if rule.kind is not CutKind.HALF_OPEN:
                connection.end_silence(rule)
        self._apply_rules()

    def _measure(self, rule: ActiveRule) -> list[Message]:
        """Tell a rule about the traffic that never reaches the proxy, and return what it has dropped."""
        self._drain()
        if rule.disconnected and self._has_client_noticed(rule):
            rule.record_impact(True)
        if rule.is_on and rule.kind is CutKind.DROP:
            rule.record_impact(self._listeners.dropped_syns() > self._syns_before[rule])
        if rule.is_on and rule.kind is CutKind.REFUSE:
            watch = self._refusal_watches.get(rule)
            has_refused = watch.has_refused() if watch else None
            rule.may_have_refused = has_refused is None
            rule.record_impact(bool(has_refused))
        return self._collect_dropped_messages(rule)

    def _has_client_noticed(self, rule: ActiveRule) -> bool:
        """A close counts only during the cut, because every client closes its connection in the end."""
        has_reconnected = self._last_connection > rule.last_connection_before_cut
        return has_reconnected or any(
            client.has_peer_read_end() or (rule.is_on and client.is_finished) for client in rule.disconnected
        )

    def _collect_dropped_messages(self, rule: ActiveRule) -> list[Message]:
        connections = self._state.connections
        return [message for connection in connections for message in connection.measure_silence(rule)]

    def _update_state(self) -> None:
        whole_link = self._active(*CutKind)
        self._state.effects = combine_effects(NO_EFFECTS.union(*(rule.rule.effects for rule in whole_link)))
        self._state.stream_rules = {
            stream: [
                rule for rule in whole_link if any(effect.stream is stream for effect in rule.rule.effects)
            ]
            for stream in Stream
        }
        self._state.request_rules = [
            rule for rule in self._rules.values() if rule.is_on and rule.rule.selector
        ]

    def _apply_rules(self) -> None:
        self._update_state()
        is_dropping = bool(self._active(CutKind.DROP))
        # A firewall that drops packets hides a closed port behind it.
        is_refusing = bool(self._active(CutKind.REFUSE)) and not is_dropping
        self._listeners.configure(is_refusing=is_refusing, is_dropping=is_dropping)
        closing_rules = self._active(CutKind.REFUSE)
        if _REQUESTS_RESET in self._state.effects:
            closing_rules += self._active(CutKind.RESET)
        for connection in list(self._state.connections):
            closing = [rule for rule in closing_rules if connection.number <= rule.last_connection_before_cut]
            if closing and not connection.is_silent:
                rule = closing[0]
                rule.record_impact(connection.is_busy)
                client = connection.close_gracefully(on_client_data=partial(rule.record_impact, True))
                if not rule.affected_traffic:
                    rule.disconnected.append(client)
            else:
                connection.apply_rules()
