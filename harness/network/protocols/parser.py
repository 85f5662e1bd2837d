"""The interface of the protocol parsers, and a base class for those that know where messages end."""

from abc import ABC, abstractmethod
from collections import deque

from cutheal.harness.network.protocols.byte_stream import ByteStream, Reading
from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.network.protocols.exchange import Exchange


class Parser(ABC):
    """Follows both directions of one connection. It raises ValueError for bytes that it cannot parse."""

    protocol: WireProtocol

    is_request_complete = True
    """Whether the client's bytes so far end where a request can end."""
    may_await_server = False
    """Whether the client may be waiting for the server although its request is not complete."""
    is_in_transaction = False
    is_subscribed = False
    """Whether the server sends data that no request has asked for."""
    next_protocol: WireProtocol | None = None
    """Set when the rest of the connection is TLS, or something else that this parser cannot follow."""

    @property
    def needs_more_to_execute(self) -> bool:
        """Whether the client's latest commands would have no effect if the connection ended now.

        Any reply at this point is an interim one. An open SQL transaction does not count.
        """
        return not self.is_request_complete

    @abstractmethod
    def feed_request(self, data: bytes, exchange: Exchange) -> bytes:
        """Add the client's next bytes to an exchange, and return any that must start a new one."""

    @abstractmethod
    def feed_reply(self, data: bytes) -> None:
        """Match the server's next bytes with the exchanges that are owed a reply."""

    @abstractmethod
    def end_replies(self) -> None:
        """Note that the server has closed the connection, which is how some replies end."""


class MessageParser[Expectation](Parser):
    """A parser made of two generators, which read one message of the client and one of the server."""

    def __init__(self) -> None:
        self._requests = ByteStream()
        self._replies = ByteStream()
        self._exchange = Exchange()
        self._owed: deque[tuple[Exchange, Expectation]] = deque()
        self._request_reader = self._read_requests()
        self._reply_reader = self._read_replies()

    def feed_request(self, data: bytes, exchange: Exchange) -> bytes:
        """Add the client's next bytes to an exchange, and return any that must start a new one."""
        self._exchange = exchange
        self._requests.push(data)
        next(self._request_reader, None)
        return self._requests.pop_all() if self.next_protocol else b""

    def feed_reply(self, data: bytes) -> None:
        """Match the server's next bytes with the exchanges that are owed a reply."""
        self._replies.push(data)
        next(self._reply_reader, None)

    def end_replies(self) -> None:
        """Note that the server has closed the connection. A reply that is cut short stays incomplete."""

    @abstractmethod
    def _read_request(self) -> Reading[bool]:
        """Read one message of the client, and return whether a request can end with it."""

    @abstractmethod
    def _read_reply(self) -> Reading[None]:
        """Read one message of the server."""

    def _expect(self, expectation: Expectation) -> None:
        self._exchange.expects_reply = True
        self._exchange.owed_replies += 1
        self._owed.append((self._exchange, expectation))

    def _settle_oldest(self) -> None:
        exchange, _ = self._owed.popleft()
        exchange.owed_replies -= 1
        exchange.reply.is_in_transaction = self.is_in_transaction

    def _read_requests(self) -> Reading[None]:
        while self.next_protocol is None:
            yield from self._requests.wait_for_data()
            self.is_request_complete = False
            self.is_request_complete = yield from self._read_request()

    def _read_replies(self) -> Reading[None]:
        while self.next_protocol is None:
            yield from self._replies.wait_for_data()
            yield from self._read_reply()
