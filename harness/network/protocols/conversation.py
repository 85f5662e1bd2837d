"""Detects the protocol of a connection, and falls back to turns when its parser cannot go on."""

import re

from cutheal.harness.network.forwarding.tls_handshake import starts_tls
from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.network.protocols.exchange import Exchange
from cutheal.harness.network.protocols.http1 import HttpParser, starts_http
from cutheal.harness.network.protocols.http2 import PREFACE, Http2Parser
from cutheal.harness.network.protocols.memcached import (
    MemcachedBinaryParser,
    MemcachedTextParser,
    starts_memcached_binary,
    starts_memcached_text,
)
from cutheal.harness.network.protocols.mysql import MysqlParser, starts_mysql
from cutheal.harness.network.protocols.parser import Parser
from cutheal.harness.network.protocols.postgresql import PostgresqlParser, starts_postgresql
from cutheal.harness.network.protocols.resp import RespParser
from cutheal.harness.network.protocols.turns import TurnParser

_GREETING_BYTES_MAX = 4096
_RESP_COMMAND = re.compile(rb"\*\d+\r\n\$\d+\r\n")
_PARSERS_BY_FIRST_REQUEST = (
    (_RESP_COMMAND.match, RespParser),
    (starts_postgresql, PostgresqlParser),
    (starts_http, HttpParser),
    (starts_memcached_text, MemcachedTextParser),
    (starts_memcached_binary, MemcachedBinaryParser),
)


class Conversation:
    """Both directions of one connection. Whatever the bytes are, its methods do not raise.

    Attributes:
        parser: The current parser, whose attributes describe the state of the connection.
    """

    def __init__(self) -> None:
        self.parser: Parser = TurnParser(WireProtocol.UNKNOWN)
        self._is_detected = False
        self._has_client_spoken = False
        self._greeting = b""

    def feed_request(self, data: bytes, exchange: Exchange) -> bytes:
        """Add the client's next bytes to an exchange, and return any that must start a new one."""
        if not self._has_client_spoken and data.startswith(PREFACE):  # Its server may have spoken first.
            self.parser = Http2Parser()
            self.parser.feed_reply(self._greeting)
        elif not self._is_detected:
            self.parser = _parser_for_request(data)
        self._is_detected = self._has_client_spoken = True
        try:
            rest = self.parser.feed_request(data, exchange)
        except ValueError, IndexError:
            self.parser = TurnParser(WireProtocol.UNKNOWN)
            return self.parser.feed_request(data, exchange)
        if self.parser.next_protocol is not None:
            self.parser = TurnParser(self.parser.next_protocol)
        return rest

    def feed_reply(self, data: bytes) -> None:
        """Match the server's next bytes with the exchanges that are owed a reply."""
        if not self._has_client_spoken:
            self._greeting = (self._greeting + data)[:_GREETING_BYTES_MAX]
        if not self._is_detected:
            self._is_detected = True
            if starts_mysql(data):
                self.parser = MysqlParser()
        try:
            self.parser.feed_reply(data)
        except ValueError, IndexError:
            self.parser = TurnParser(WireProtocol.UNKNOWN)
        if self.parser.next_protocol is not None:
            self.parser = TurnParser(self.parser.next_protocol)


def _parser_for_request(data: bytes) -> Parser:
    for is_start, parser_type in _PARSERS_BY_FIRST_REQUEST:
        if is_start(data):
            return parser_type()
    return TurnParser(WireProtocol.TLS if starts_tls(data) else WireProtocol.UNKNOWN)
