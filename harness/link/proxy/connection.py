"""One connection through a link: records its requests and replies, and applies faults to them."""

import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random

from cutheal.execution.clock import monotonic_ns
from cutheal.harness.faults.cut import CutKind
from cutheal.harness.faults.effects import NO_EFFECTS, EffectKind, Effects, Stream, combine_effects, on_stream
from cutheal.harness.link.proxy.active_rule import ActiveRule
from cutheal.harness.link.proxy.commands import Fate, Message
from cutheal.harness.link.proxy.held_request import CONTINUE, HeldRequest
from cutheal.harness.link.proxy.request_matcher import RequestMatcher
from cutheal.harness.link.proxy.transcript import HEAD_BYTES, Transcript
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.network.forwarding.closing import LingeringClose
from cutheal.harness.network.forwarding.packet_drop import PacketSilence, Silence
from cutheal.harness.network.forwarding.pipe import End, Pipe
from cutheal.harness.network.forwarding.relay import Relay, Side, SocketAddress

VANISHED_PEER_POLL_S = 0.02
"""How often a connection whose other end is gone is checked for a packet that deserves a reset."""

_FATES = {
    EffectKind.LOST: Fate.LOST,
    EffectKind.RESET: Fate.RESET,
    EffectKind.CUT_AFTER: Fate.TRUNCATED,
    EffectKind.HELD: Fate.DELAYED,
    EffectKind.SLOW: Fate.DELAYED,
    EffectKind.RATE: Fate.DELAYED,
    EffectKind.SLICE: Fate.DELAYED,
}


@dataclass(kw_only=True)
class LinkState:
    """What the connections of one link share."""

    loop: EventLoop
    server: SocketAddress
    can_drop_packets: bool
    effects: Effects = NO_EFFECTS
    """What the rules for the whole link do to every connection."""
    stream_rules: dict[Stream, list[ActiveRule]] = field(default_factory=dict)
    """Those rules, by the stream that they act on."""
    request_rules: list[ActiveRule] = field(default_factory=list)
    """The rules that select single requests."""
    connections: set[Connection] = field(default_factory=set)
    lingering: set[LingeringClose] = field(default_factory=set)
    transcript: Transcript = field(default_factory=Transcript)
    random: Random = field(default_factory=lambda: Random(0))


class Connection:
    """A client's connection to the link, together with the proxy's connection to the server."""

    def __init__(self, link: LinkState, number: int, client: socket.socket) -> None:
        self._link = link
        self.number = number
        self._relay = Relay(
            link.loop, client, link.server, link.random, self._on_data, self._on_end, self._on_eof
        )
        self._sides = (self._relay.client, self._relay.server)
        self._message: Message | None = None
        self._matcher = RequestMatcher()
        self._held: HeldRequest | None = None
        self._hit_by: list[ActiveRule] = []
        """The rules that selected the current request."""
        self.silenced_by: dict[ActiveRule, dict[Side, Silence]] = {}
        """The rules that drop this connection's packets, each with its measurements."""
        self._silent_since_ns = 0
        self.has_vanished_peer = False
        link.connections.add(self)

    @property
    def is_silent(self) -> bool:
        """Whether packets are being dropped."""
        return bool(self.silenced_by) or self.has_vanished_peer

    @property
    def is_connecting(self) -> bool:
        """Whether the server has neither accepted nor refused the connection yet."""
        return self._relay.is_connecting

    @property
    def is_busy(self) -> bool:
        """Whether a request awaits its reply, or data is on its way."""
        awaits_reply = self._message is not None and self._message.is_request
        return awaits_reply or not all(side.pipe.is_empty for side in self._sides)

    def drain(self) -> None:
        """Forward what has already arrived, under the rules as they are."""
        self._relay.drain()

    def apply_rules(self) -> None:
        """Bring the connection in line with the link's rules, after they have changed."""
        if self.is_silent or self not in self._link.connections:
            return
        self._update_effects()
        if not self._matcher.may_intercept(self._link.request_rules):
            self._release_request()
        if any(side.pipe.has_lost_data and not side.pipe.has(EffectKind.LOST) for side in self._sides):
            # The proxy has acknowledged the lost bytes, so TCP will not retransmit them.
            self._reset_client()
        else:
            self._relay.run()

    def forget_rule(self, rule: ActiveRule) -> None:
        """Release what a rule that is now off has delayed."""
        if rule in self._hit_by:
            self._hit_by.remove(rule)
        if rule.kind in (CutKind.SLOW, CutKind.SLOW_CLOSE):
            self._update_effects()
            for side in self._sides:
                side.pipe.cancel_delays()

    # ---- dropping packets ----

    def silence(self, rule: ActiveRule) -> None:
        """Drop this connection's packets in both directions."""
        if not self.is_silent:
            self._silent_since_ns = monotonic_ns()
        self._relay.stop()
        self.silenced_by[rule] = {side: self._silence_side(side) for side in self._sides}

    def measure_silence(self, rule: ActiveRule) -> list[Message]:
        """Tell a rule whether it has dropped any traffic here, and return what it has dropped."""
        dropped = []
        for side, silence in self.silenced_by.get(rule, {}).items():
            rule.record_impact(silence.affected_traffic())
            if size_bytes := silence.blocked_bytes():
                is_request = side is self._relay.client
                dropped.append(
                    Message(self._silent_since_ns, self.number, is_request, b"", size_bytes, Fate.DROPPED)
                )
        return dropped

    def end_silence(self, rule: ActiveRule) -> None:
        """Stop dropping packets for this rule. TCP then retransmits what was dropped."""
        silences = self.silenced_by.pop(rule, None)
        if silences is None:
            return
        client, server = self._sides
        if rule.kind is CutKind.BLACKHOLE and silences[client].is_peer_closed():
            # The kernel would still deliver the request of a client that has given up. Tests rely on a
            # request that timed out during a blackhole staying lost.
            client.pipe.discard_data()
            if not (server.is_connected or self.is_connecting):
                self._close(End.FIN)
                return
        vanished = [side for side, silence in silences.items() if silence.has_peer_vanished()]
        if len(vanished) == len(self._sides):
            self.reset()
        elif vanished and not self.has_vanished_peer:
            self.has_vanished_peer = True
            survivor = server if client in vanished else client
            self._reset_at_next_packet(survivor)
        elif not self.is_silent:
            for silence in silences.values():
                silence.end()

    def _silence_side(self, side: Side) -> Silence:
        if self._link.can_drop_packets and side.socket.family != socket.AF_UNIX:
            return PacketSilence(side.socket)
        return Silence(side.socket)

    def _reset_at_next_packet(self, survivor: Side) -> None:
        """Behave like a host that has forgotten the connection: stay silent, and reset any packet.

        The proxy's own socket still exists and would answer keepalive probes, so it keeps dropping.
        """
        loop = self._link.loop
        silence = self._silence_side(survivor)

        def check() -> None:
            nonlocal silence
            if self not in self._link.connections:
                return
            if self.silenced_by:
                silence = self._silence_side(survivor)  # what another cut drops must not count
            elif silence.has_peer_sent_anything():
                self.reset()
                return
            loop.call_at(loop.now() + VANISHED_PEER_POLL_S, check)

        check()

    # ---- closing ----

    def reset(self) -> None:
        """Reset both the client and the server."""
        self._close(End.RESET)

    def close_gracefully(self, on_client_data: Callable[[], None] | None = None) -> LingeringClose:
        """Send a FIN to both ends. `on_client_data` is called if the client still uses the connection."""
        self._detach()
        self._linger(self._relay.server)
        return self._linger(self._relay.client, on_client_data)

    def _reset_client(self) -> None:
        """Reset the client. The server gets a FIN, so that it can finish a request that it has received."""
        self._detach()
        self._relay.reset(self._relay.client)
        self._linger(self._relay.server)

    def _respond(self, response: bytes) -> None:
        with suppress(OSError):
            self._relay.client.socket.send(response)
        self.close_gracefully()

    def _on_end(self, end: End) -> None:
        if end is End.TRUNCATED:
            self.close_gracefully()
        else:
            self._close(end)

    def _close(self, end: End) -> None:
        self._detach()
        for side in self._sides:
            if end is End.RESET:
                self._relay.reset(side)
            else:
                side.socket.close()

    def _linger(self, side: Side, on_data: Callable[[], None] | None = None) -> LingeringClose:
        return LingeringClose(self._link.loop, side.socket, self._link.lingering, on_data)

    def _detach(self) -> None:
        self._relay.stop()
        self._link.connections.discard(self)

    # ---- requests and replies ----

    def _on_data(self, sender: Side, data: memoryview) -> bool:
        """Return whether the bytes are held, so that the relay must not forward them."""
        is_request = sender is self._relay.client
        message = self._message
        if message is None or message.is_request is not is_request:
            message = self._start_message(is_request, data)
        message.size_bytes += len(data)
        rules = self._link.request_rules
        if rules or self._matcher.is_following:
            examine = self._matcher.rules_hit_by_request if is_request else self._matcher.rules_hit_by_reply
            self._start_faults(examine(data, rules), message)
        if not sender.pipe.is_clear and self in self._link.connections:
            self._apply_effects(sender.pipe, message)
        if is_request and (rules or self._held) and self in self._link.connections:
            return self._hold_if_undecided(data)
        return False

    def _start_message(self, is_request: bool, data: memoryview) -> Message:
        self._message = Message(monotonic_ns(), self.number, is_request, bytes(data[:HEAD_BYTES]))
        self._link.transcript.add(self._message)
        if is_request and self._matcher.start_turn(self._message, self._link.request_rules) and self._hit_by:
            self._end_exchange()
        return self._message

    def _end_exchange(self) -> None:
        """Spare the next request. Lost or held data is the exception, because nothing can overtake it."""
        blocking = (EffectKind.LOST, EffectKind.HELD)
        self._hit_by = [
            rule for rule in self._hit_by if any(effect.kind in blocking for effect in rule.rule.effects)
        ]
        self._update_effects()

    def _start_faults(self, rules: list[ActiveRule], message: Message) -> None:
        for rule in rules:
            self._link.transcript.keep_surrounding_messages()
            if rule.rule.response is not None:
                message.fate = Fate.INTERCEPTED
                self._respond(rule.rule.response)
                return
            self._hit_by.append(rule)
            self._update_effects()
            if self._relay.server.pipe.has(EffectKind.LOST):
                # The reply is lost even if it arrives only after the heal.
                self._relay.server.pipe.has_lost_data = True

    def _hold_if_undecided(self, data: memoryview) -> bool:
        is_lost = self._relay.client.pipe.has(EffectKind.LOST)
        if is_lost or not self._matcher.may_intercept(self._link.request_rules):
            self._release_request()
            return False
        self._held = self._held or HeldRequest()
        if self._held.add(data):
            self._relay.forward(self._relay.server, CONTINUE)
            self._link.loop.call_at(self._link.loop.now(), self.apply_rules)  # a fault may have queued it
        if self._held.is_full:
            self._matcher.stop_parsing()
            self._release_request()
        return True

    def _release_request(self) -> None:
        held, self._held = self._held, None
        if held is not None:
            self._relay.forward(self._relay.client, bytes(held.data))

    def _on_eof(self, side: Side) -> None:
        if side is self._relay.client:
            self._release_request()

    def _apply_effects(self, pipe: Pipe, message: Message) -> None:
        stream = Stream.UPSTREAM if message.is_request else Stream.DOWNSTREAM
        for rule in self._link.stream_rules.get(stream, ()):
            rule.record_impact(True)
        message.fate = next((fate for effect, fate in _FATES.items() if pipe.has(effect)), message.fate)
        if pipe.has(EffectKind.RESET):
            self._reset_client()

    def _update_effects(self) -> None:
        effects = combine_effects(self._link.effects.union(*(rule.rule.effects for rule in self._hit_by)))
        self._relay.client.pipe.set_effects(on_stream(effects, Stream.UPSTREAM))
        self._relay.server.pipe.set_effects(on_stream(effects, Stream.DOWNSTREAM))
