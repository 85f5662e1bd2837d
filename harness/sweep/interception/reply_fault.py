"""A fault that loses or holds the reply to one request, with the effects of `link`'s pipes."""

from collections.abc import Callable

from cutheal.harness.faults.effects import Effect, EffectKind
from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.network.forwarding.relay import Relay
from cutheal.harness.network.protocols.commands import CommandEffect, WireProtocol
from cutheal.harness.sweep.interception.records import ClientReaction, Request

_REPLY_S_MAX = 10.0
_REPLY_S_MAX_BY_PROTOCOL = {
    WireProtocol.HTTP: 1.0,
    WireProtocol.HTTP2: 1.0,
    WireProtocol.TLS: 0.1,
    WireProtocol.UNKNOWN: 0.1,
}
"""An HTTP response may be an endless stream, and in the other two, the end of a reply cannot be seen."""
_FIRST_TLS_REPLY_S_MAX = 1.0
"""What looks like the start of this reply is often a session ticket, sent before the request has run."""


def reply_s_max(protocol: WireProtocol, *, follows_handshake: bool) -> float:
    """Return how long after its first bytes a lost reply turns into a reset, if it has not ended by then."""
    if protocol is WireProtocol.TLS and follows_handshake:
        return _FIRST_TLS_REPLY_S_MAX
    return _REPLY_S_MAX_BY_PROTOCOL.get(protocol, _REPLY_S_MAX)


class ReplyFault:
    """`LOSE_REPLY`, `HALF_OPEN` or `LATE_REPLY`, from the moment at which its request is forwarded.

    Args:
        request: The request, whose `fault` says which of the three this is.
        loop: The proxy's event loop.
        relay: The relay of the request's connection.
        delay_s: The time from the reply's first bytes until `on_due` is called. `HALF_OPEN` never calls it.
        on_due: Resets the client after a lost reply, or releases a late one.
    """

    def __init__(
        self, request: Request, loop: EventLoop, relay: Relay, delay_s: float, on_due: Callable[[], None]
    ) -> None:
        self.request = request
        self._loop = loop
        self._relay = relay
        self._delay_s = delay_s
        self._on_due = on_due
        self._has_started = False
        self._is_cancelled = False

    @property
    def loses_reply(self) -> bool:
        """Whether the client is to get a reset as soon as the reply is complete."""
        return self.request.fault is SweepFault.LOSE_REPLY

    def start(self) -> None:
        """Keep the server's bytes from the client from now on."""
        if self._has_started:
            return
        self._has_started = True
        kind = EffectKind.HELD if self.request.fault is SweepFault.LATE_REPLY else EffectKind.LOST
        self._relay.server.pipe.set_effects({kind: Effect(kind)})
        if self.request.fault is not SweepFault.HALF_OPEN:
            self._schedule()

    def cancel(self) -> None:
        """End the fault. A held reply is delivered when the relay runs next."""
        self._is_cancelled = True
        self._relay.server.pipe.set_effects({})

    def note_close(self) -> None:
        """Note that the client has closed the connection."""
        self.request.reaction = self.request.reaction or ClientReaction.CLOSED

    def note_next_request(self, next_request: Request) -> None:
        """Note that the client has sent another request on the connection, and decide about its delivery."""
        if self.loses_reply:
            return
        if next_request.effect is CommandEffect.GOODBYE:
            self.note_close()
        self.request.reaction = self.request.reaction or ClientReaction.SENT_AGAIN
        if self.request.fault is SweepFault.HALF_OPEN:
            next_request.is_delivered = False
        else:
            self._on_due()

    def _schedule(self) -> None:
        self._loop.call_at(self._loop.now() + self._delay_s, self._on_timer)

    def _on_timer(self) -> None:
        if self._is_cancelled:
            return
        if self._relay.client.pipe.is_empty:
            self._on_due()
        else:  # The server must get all of the request first.
            self._schedule()
