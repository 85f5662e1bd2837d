"""Splits TLS and unknown protocols by turn: a request is what the client sends until the server responds."""

import re

from cutheal.harness.network.forwarding.tls_handshake import TlsHandshake
from cutheal.harness.network.protocols.commands import Command, CommandEffect, WireProtocol
from cutheal.harness.network.protocols.exchange import Exchange, new_hasher
from cutheal.harness.network.protocols.parser import Parser

_TLS_ALERT = 21
_TLS_1_3_ALERT_HEADER = b"\x17\x03\x03\x00\x13"
"""TLS 1.3 disguises an alert, such as close_notify, as application data. Only its length gives it away."""
_FIRST_WORDS = re.compile(rb"[A-Za-z]{2,16}(?: [A-Za-z][A-Za-z._-]{0,40})?(?=\s|\Z)")
"""In a protocol of text, these usually say what a request is, as `PUB orders.created` does."""


class TurnParser(Parser):
    """Follows a connection whose messages it cannot read."""

    may_await_server = True

    def __init__(self, protocol: WireProtocol) -> None:
        self.protocol = protocol
        self._handshake = TlsHandshake() if protocol is WireProtocol.TLS else None
        self._exchange: Exchange | None = None
        self._hasher = new_hasher()

    def feed_request(self, data: bytes, exchange: Exchange) -> bytes:
        """Add the client's next bytes to an exchange, and return any that follow a TLS handshake."""
        if exchange is not self._exchange:
            self._start_turn(data, exchange)
        if self._handshake is None:
            self._hasher.update(data)
            return b""
        handshake_bytes = self._handshake.consume(data)
        if self._handshake.is_done:
            self._handshake = None
            exchange.expects_reply = False
            self._end_turn()
        return data[handshake_bytes:]

    def feed_reply(self, data: bytes) -> None:  # noqa: ARG002 - any data ends the client's turn
        """End the client's turn."""
        self._end_turn()

    def end_replies(self) -> None:
        """Note that the server has closed the connection without a reply."""

    def _start_turn(self, data: bytes, exchange: Exchange) -> None:
        self._exchange = exchange
        self._hasher = new_hasher()
        self.is_request_complete = False
        verb, effect = self._classify(data)
        words = _FIRST_WORDS.match(data) if self.protocol is WireProtocol.UNKNOWN else None
        exchange.add(Command(verb, None, effect, b"", (words[0],) if words else ()))
        exchange.expects_reply = effect is not CommandEffect.GOODBYE
        exchange.owed_replies = 1

    def _classify(self, data: bytes) -> tuple[str, CommandEffect]:
        if self.protocol is not WireProtocol.TLS:
            return "bytes", CommandEffect.UNKNOWN
        if self._handshake is not None:
            return "TLS handshake", CommandEffect.HANDSHAKE
        if data[0] == _TLS_ALERT or data.startswith(_TLS_1_3_ALERT_HEADER):
            return "TLS alert", CommandEffect.GOODBYE
        return "TLS", CommandEffect.UNKNOWN

    def _end_turn(self) -> None:
        if self._exchange is not None:
            self._exchange.set_last_digest(self._hasher.digest())
            self._exchange.owed_replies = 0
            self._exchange = None
        self.is_request_complete = True
