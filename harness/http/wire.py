"""HTTP/1.1 over a socket that the caller owns, for pipelined requests and probes.

`http.client`, `urllib3` and `requests` allow only one request in flight per connection. So requests are
formatted here, and responses are parsed by `httptools` (llhttp).
"""

import select
import socket
from collections import deque

RECEIVE_BYTES = 65_536
EXCERPT_BYTES = 80
"""How much of an invalid response an error message shows."""


def http_request(
    method: str, path: str, body: bytes = b"", host: str = "localhost", extra_headers: str = ""
) -> bytes:
    """Return the bytes of a request. Each line of `extra_headers` must end with CRLF."""
    head = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\n{extra_headers}Content-Length: {len(body)}\r\n\r\n"
    return head.encode("ascii") + body


def is_idle(connection: socket.socket) -> bool:
    """Return whether a keep-alive connection is still open and has nothing to read."""
    poller = select.poll()  # select() cannot handle descriptors above 1023
    poller.register(connection, select.POLLIN)
    return not poller.poll(0)


class ResponseReader:
    """Reads responses from a blocking socket, in the order of their requests."""

    def __init__(self, connection: socket.socket) -> None:
        import httptools  # noqa: PLC0415 - `link` imports this module, but parses no response

        self.connection = connection
        self._parser = httptools.HttpResponseParser(self)
        self._parser_errors = (httptools.HttpParserError, httptools.HttpParserUpgrade)
        self._responses: deque[tuple[int, bytes]] = deque()
        self._body_parts: list[bytes] = []
        self._error: str | None = None

    def read(self) -> tuple[int, bytes]:
        """Return the status and the body of the next response.

        Raises:
            OSError: the connection failed or timed out.
            ValueError: the response is not valid HTTP, or the connection closed before its end.
        """
        while not self._responses:
            if self._error is not None:
                raise ValueError(self._error)
            data = self.connection.recv(RECEIVE_BYTES)
            if not data:
                raise ValueError("the connection closed before the end of the response")
            try:
                self._parser.feed_data(data)
            except self._parser_errors as error:
                # Complete responses that precede the error are returned first.
                self._error = f"invalid HTTP response {data[:EXCERPT_BYTES]!r}: {error}"
        return self._responses.popleft()

    def drain(self) -> None:
        """Discard all data until the peer closes the connection. Raises OSError."""
        while self.connection.recv(RECEIVE_BYTES):
            pass

    def on_body(self, part: bytes) -> None:
        """Collect a part of the body. The parser calls this."""
        self._body_parts.append(part)

    def on_message_complete(self) -> None:
        """Queue the finished response. The parser calls this."""
        self._responses.append((self._parser.get_status_code(), b"".join(self._body_parts)))
        self._body_parts.clear()
