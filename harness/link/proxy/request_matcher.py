"""Finds the requests of a connection, and decides which rules select them while their bytes stream by.

Without a parser, a request is everything that the client sends before the server sends anything. With one, a
request continues past interim replies, such as "100 Continue", and preparing an SQL statement is no request.

Parsing is slow, so a request is parsed only while a rule selects requests. SQL is the exception, because a
statement may have been prepared long before.
"""

from collections.abc import Sequence

from cutheal.harness.faults.selector import WINDOW_BYTES
from cutheal.harness.link.proxy.active_rule import ActiveRule
from cutheal.harness.link.proxy.commands import Message
from cutheal.harness.network.forwarding.tls_handshake import TlsHandshake, starts_tls
from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, WireProtocol
from cutheal.harness.network.protocols.conversation import Conversation
from cutheal.harness.network.protocols.exchange import Exchange

_PROTOCOLS_WITH_INTERIM_REPLIES = (WireProtocol.HTTP, WireProtocol.REDIS)


class RequestMatcher:
    """Examines one connection. It keeps only the last few bytes, so a large request costs no memory."""

    def __init__(self) -> None:
        self._conversation: Conversation | None = Conversation()
        self._has_client_spoken = False
        self._handshake: TlsHandshake | None = None
        self._exchange = Exchange()
        self._request: Message | None = None
        """The first message of the current request."""
        self._window = b""
        self._search_from = 0
        self._has_matched: dict[ActiveRule, bool] = {}
        self._uncounted: list[ActiveRule] = []
        """The rules that the request matches, and that wait for more of it."""

    @property
    def is_following(self) -> bool:
        """Whether the matcher needs the connection's bytes even if no rule selects requests."""
        return self._conversation is not None or self._handshake is not None

    def start_turn(self, message: Message, rules: Sequence[ActiveRule]) -> bool:
        """Note that the client begins to send, and return whether that is a new request."""
        if not self._has_client_spoken:
            self._has_client_spoken = True
            self._handshake = TlsHandshake() if starts_tls(message.head) else None
        elif self._needs_more():
            return False
        elif self._protocol() not in SQL_PROTOCOLS:
            self._conversation = Conversation() if rules else None
        self._request = message
        if rules or self._conversation is not None:
            self._exchange = Exchange()
        self._window, self._search_from = b"", 0
        self._has_matched.clear()
        self._uncounted.clear()
        return True

    def rules_hit_by_request(self, data: bytes | memoryview, rules: Sequence[ActiveRule]) -> list[ActiveRule]:
        """Examine the client's next bytes, and return the rules that fault the request from now on."""
        if self._conversation is not None:
            self._conversation.feed_request(bytes(data), self._exchange)
            self._stop_needless_parsing(rules)
        if self._handshake is not None:
            data = data[self._handshake.consume(data) :]
            if self._handshake.is_done:
                self._handshake = None
        if data and rules:
            self._search(data, rules)
        return self._count_matches(rules)

    def rules_hit_by_reply(self, data: bytes | memoryview, rules: Sequence[ActiveRule]) -> list[ActiveRule]:
        """Examine the server's next bytes, which may end a request early, and return the rules it hits."""
        if self._conversation is None:
            return []
        if self._has_client_spoken and self._protocol() not in SQL_PROTOCOLS and not self._needs_more():
            self._conversation = None
        else:
            self._conversation.feed_reply(bytes(data))
            self._stop_needless_parsing(rules)
        return self._count_matches(rules)

    def may_intercept(self, rules: Sequence[ActiveRule]) -> bool:
        """Return whether the rest of an HTTP request may still make a rule keep it from the server."""
        if self._protocol() is not WireProtocol.HTTP or not self._needs_more():
            return False
        undecided = (rule for rule in rules if not self._has_matched.get(rule) and not rule.is_spent)
        return any(rule.acts_on_request for rule in undecided)

    def stop_parsing(self) -> None:
        """Treat the rest of the request as opaque bytes, which no rule answers with an HTTP response."""
        self._conversation = None

    def _protocol(self) -> WireProtocol:
        return WireProtocol.UNKNOWN if self._conversation is None else self._conversation.parser.protocol

    def _needs_more(self) -> bool:
        return self._conversation is not None and self._conversation.parser.needs_more_to_execute

    def _stop_needless_parsing(self, rules: Sequence[ActiveRule]) -> None:
        protocol = self._protocol()
        if protocol not in SQL_PROTOCOLS and not (rules and protocol in _PROTOCOLS_WITH_INTERIM_REPLIES):
            self._conversation = None

    def _search(self, data: bytes | memoryview, rules: Sequence[ActiveRule]) -> None:
        assert self._request is not None
        text = self._window + data
        for rule in rules:
            if rule not in self._has_matched:
                self._has_matched[rule] = False
                rule.note_request(self._request)
            if not self._has_matched[rule] and self._matches(rule, text):
                self._has_matched[rule] = True
                self._uncounted.append(rule)
                rule.uncounted_matches += 1
        self._exchange.prepared_sql.clear()
        if len(text) > WINDOW_BYTES:
            # Keep one extra byte and search behind it, so that `^` matches only at the start of the request.
            text = text[-WINDOW_BYTES - 1 :]
            self._search_from = 1
        self._window = text

    def _matches(self, rule: ActiveRule, text: bytes) -> bool:
        if rule.rule.response is not None and self._protocol() is not WireProtocol.HTTP:
            return False
        assert rule.rule.selector is not None
        pattern = rule.rule.selector.pattern
        if pattern is None or pattern.search(text, self._search_from):
            return True
        return any(map(pattern.search, self._exchange.prepared_sql))

    def _count_matches(self, rules: Sequence[ActiveRule]) -> list[ActiveRule]:
        """A fault on the reply waits for the whole request, or else the server would never execute that."""
        if not self._uncounted or (self._protocol() in SQL_PROTOCOLS and not self._exchange.is_executing):
            return []
        due = [rule for rule in self._uncounted if rule.acts_on_request or not self._needs_more()]
        self._uncounted = [rule for rule in self._uncounted if rule not in due]
        return [rule for rule in due if rule in rules and rule.count_match()]
