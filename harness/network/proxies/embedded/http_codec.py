"""Parses API requests with httptools, and formats responses. This module does no I/O.

Any input results in requests, in waiting for more input, or in an error status that ends the connection. The
memory for an unfinished request is bounded.
"""

import re
from collections import deque
from email.utils import formatdate
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import unquote

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser, parse_url

REQUEST_MAX_BYTES = 8 << 20

TEXT_PLAIN = "text/plain; charset=utf-8"

_STATUS_BY_PARSER_ERROR = {"Invalid HTTP version": 505, "Request has invalid `Transfer-Encoding`": 501}
"""The statuses for particular messages of llhttp. Others get a 400."""

_BAD_ESCAPE = re.compile(rb"%(?![0-9A-Fa-f]{2})")


class ApiRequest(NamedTuple):
    """A complete request, with its path unescaped."""

    method: str
    path: str
    user_agent: str
    body: bytes
    keeps_alive: bool


class ApiResponse(NamedTuple):
    """A response. `content_type` is "" if there is no body."""

    status: int
    body: bytes = b""
    content_type: str = ""
    headers: tuple[tuple[str, str], ...] = ()


class RequestParser:
    """Turns a stream of bytes into requests, which it queues in `complete`.

    After invalid input, `error_status` is the status to send once the queued requests are handled.
    `expects_continue` is true while the client waits for 100 Continue. httptools calls the `on_` methods, and
    an exception in one of them becomes a 400.
    """

    def __init__(self) -> None:
        self.complete: deque[ApiRequest] = deque()
        self.error_status: int | None = None
        self.expects_continue = False
        self.pending_bytes = 0
        """The number of bytes fed since the `feed` that completed the last request."""
        self._parser = HttpRequestParser(self)
        self.on_message_begin()

    def feed(self, data: bytes) -> None:
        """Parse more bytes. After an error, they are ignored."""
        while data and not self.error_status:
            self.pending_bytes += len(data)
            try:
                self._parser.feed_data(data)
                data = b""
            except HttpParserUpgrade as upgrade:  # it is ignored, so the remaining bytes are still HTTP
                data = data[upgrade.args[0] :]
            except HttpParserError as error:
                self.error_status = _STATUS_BY_PARSER_ERROR.get(str(error), 400)
            if self.pending_bytes > REQUEST_MAX_BYTES:
                self.error_status = 413 if self._has_head else 431

    def on_message_begin(self) -> None:
        """Reset the state for a new request."""
        self._url = b""
        self._body = bytearray()
        self._headers: dict[bytes, bytes] = {}
        self._has_head = False

    def on_url(self, part: bytes) -> None:
        """Collect a part of the request's target."""
        self._url += part

    def on_header(self, name: bytes, value: bytes) -> None:
        """Collect a header."""
        if name.lower() == b"host" and b"host" in self._headers:
            raise ValueError("two hosts")
        self._headers[name.lower()] = value

    def on_headers_complete(self) -> None:
        """Validate the head of the request."""
        if self._parser.get_http_version() != "1.0" and b"host" not in self._headers:
            raise ValueError("no host")
        if _BAD_ESCAPE.search(self._url):
            raise ValueError("an invalid escape")
        self._has_head = True
        self.expects_continue = self._headers.get(b"expect", b"").lower() == b"100-continue"

    def on_body(self, part: bytes) -> None:
        """Collect a part of the body."""
        self._body += part

    def on_message_complete(self) -> None:
        """Queue the finished request."""
        method = self._parser.get_method().decode()
        path = unquote(parse_url(self._url).path or b"/", errors="replace")
        user_agent = self._headers.get(b"user-agent", b"").decode("latin-1")
        keeps_alive = self._parser.should_keep_alive()
        self.complete.append(ApiRequest(method, path, user_agent, bytes(self._body), keeps_alive))
        self.pending_bytes = 0
        self.expects_continue = False


def encode_response(response: ApiResponse, *, closes: bool) -> bytes:
    """Return the bytes of a response. `closes` selects its Connection header."""
    lines = [f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}"]
    if response.content_type:
        lines.append(f"Content-Type: {response.content_type}")
    if response.status != HTTPStatus.NO_CONTENT:
        lines.append(f"Content-Length: {len(response.body)}")
    lines += [f"{name}: {value}" for name, value in response.headers]
    lines += [f"Date: {formatdate(usegmt=True)}", f"Connection: {'close' if closes else 'keep-alive'}"]
    return "\r\n".join([*lines, "\r\n"]).encode() + response.body
