"""Parses HTTP/1.0 and HTTP/1.1.

httptools is not used because its response parser cannot be told that a response to HEAD has no body.
"""

import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import NamedTuple

from cutheal.harness.network.protocols.byte_stream import ByteStream, Hasher, Reading
from cutheal.harness.network.protocols.commands import Command, CommandEffect, WireProtocol
from cutheal.harness.network.protocols.exchange import new_hasher
from cutheal.harness.network.protocols.parser import MessageParser

PATH_SEGMENTS_MAX = 8
QUERY_NAMES_MAX = 3

_REQUEST_LINE = re.compile(rb"([A-Z]{3,16}) (\S+) HTTP/1\.[01](?:\r\n|\Z)")
_STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})")
_ORIGIN = re.compile(r"\A[a-z]+://[^/]*")
_PLAIN_SEGMENT = re.compile(
    r"[a-z]?|v\d{1,2}(?:\.\d+)?|(?:(?:[._-]{1,2}|\A|(?=[A-Z]))[A-Za-z][a-z]{1,15}){1,5}+"
)
"""A path segment that is made of words. Any other may be an identifier, which varies, or a secret."""
_RANDOM_LETTERS = re.compile(r"\A[a-f]{8,}\Z|[bcdfghjklmnpqrstvwxz]{7}")
_IDEMPOTENCY_HEADER = re.compile(rb"idempoten|\Aif-match\Z|\Aif-none-match\Z|\Arepeatability-request-id\Z")
_POST_THAT_MAY_BE_HARMLESS = re.compile(
    r"/_?(?:m?search|query|count|mget|refresh|graphql|(?:json)?rpc|token|login|delete|\w*verify|introspect)/?(?:\?|\Z)"
    r"|[?&](?:delete|uploadId)\b"
)
"""POST also serves for searches, logins, checks, deletions, completing an S3 upload, and remote calls."""
_FRAMING_HEADERS = ("content-length", "connection")
_EFFECTS = {
    **dict.fromkeys(("GET", "HEAD", "OPTIONS", "TRACE", "QUERY", "PROPFIND"), CommandEffect.READ),
    **dict.fromkeys(("PUT", "DELETE", "POST", "PATCH"), CommandEffect.WRITE),
    "CONNECT": CommandEffect.HANDSHAKE,
}


class _Head(NamedTuple):
    start_line: bytes
    headers: dict[bytes, bytes]


def starts_http(data: bytes) -> bool:
    """Return whether a client's first bytes are an HTTP/1 request line."""
    return _REQUEST_LINE.match(data) is not None


def path_template(target: str) -> str:
    """Return a request's path without its query, and with `{id}` for each segment that is not plain words."""
    segments = _ORIGIN.sub("", target).partition("?")[0].split("/")[: PATH_SEGMENTS_MAX + 1]
    return "/".join(segment if _is_plain(segment) else "{id}" for segment in segments)


def _is_plain(text: str) -> bool:
    return _PLAIN_SEGMENT.fullmatch(text) is not None and _RANDOM_LETTERS.search(text) is None


def http_command(method: str, target: str, headers: dict[bytes, bytes]) -> Command:
    """Return the command of a request, without its digest. The names of the headers are in lower case."""
    effect, template = _EFFECTS.get(method, CommandEffect.UNKNOWN), path_template(target)
    if effect is CommandEffect.READ:
        return Command(method, template, effect, b"")
    # Some APIs, such as S3's, name the operation in the query.
    names = {parameter.partition("=")[0] for parameter in target.partition("?")[2].split("&")}
    if plain_names := sorted(name for name in names if name and _is_plain(name)):
        template += "?" + "&".join(plain_names[:QUERY_NAMES_MAX])
    keys = tuple(value.strip() for name, value in headers.items() if _IDEMPOTENCY_HEADER.search(name))
    if method == "POST" and (_POST_THAT_MAY_BE_HARMLESS.search(template) or b"x-amz-target" in headers):
        effect = CommandEffect.UNKNOWN
    return Command(method, template, effect, b"", keys)


def encode_response(status: int, headers: Mapping[str, object], body: bytes) -> bytes:
    """Return a response as a server sends it before it closes the connection."""
    reason = HTTPStatus(status).phrase if status in list(HTTPStatus) else "Unknown"
    lines = [f"HTTP/1.1 {status:d} {reason}"]
    lines += [f"{name}: {value}" for name, value in headers.items() if name.lower() not in _FRAMING_HEADERS]
    lines += [f"Content-Length: {len(body)}", "Connection: close", "", ""]
    return "\r\n".join(lines).encode() + body


class HttpParser(MessageParser[str]):
    """Follows an HTTP connection. Each owed response is remembered with the method of its request."""

    protocol = WireProtocol.HTTP

    def __init__(self) -> None:
        super().__init__()
        self._ends_at_close = False

    @property
    def needs_more_to_execute(self) -> bool:
        """Whether the body is incomplete, and the server has not sent its final status all the same."""
        return not self.is_request_complete and self._exchange.reply.status is None

    def end_replies(self) -> None:
        """Complete a response that has neither a length nor chunks."""
        if self._ends_at_close and self._owed:
            self._settle_oldest()

    def _read_request(self) -> Reading[bool]:
        head = yield from _read_head(self._requests)
        request_line = _REQUEST_LINE.match(head.start_line)
        if request_line is None:
            raise ValueError("malformed request line")
        method = request_line[1].decode()
        self._exchange.add(http_command(method, request_line[2].decode("latin-1"), head.headers))
        self._expect(method)
        hasher = new_hasher(head.start_line)
        self.may_await_server = b"expect" in head.headers
        body_bytes = yield from _read_body(self._requests, head, hasher)
        self.may_await_server = False
        self._exchange.set_last_digest(hasher.digest(), body_bytes)
        return True

    def _read_reply(self) -> Reading[None]:
        head = yield from _read_head(self._replies)
        status_line = _STATUS_LINE.match(head.start_line)
        if status_line is None:
            raise ValueError("malformed status line")
        status = int(status_line[1])
        if not self._owed or (status < 200 and status != 101):
            return
        exchange, method = self._owed[0]
        exchange.reply.status = status
        exchange.reply.is_error = status >= 400
        if status == 101 or (method == "CONNECT" and status < 300):
            self.next_protocol = WireProtocol.UNKNOWN
        elif method != "HEAD" and status not in (204, 304):
            self._ends_at_close = not head.headers.keys() & {b"content-length", b"transfer-encoding"}
            while self._ends_at_close:
                self._replies.pop_all()
                yield
            yield from _read_body(self._replies, head)
        self._settle_oldest()


def _read_head(stream: ByteStream) -> Reading[_Head]:
    start_line, *lines = (yield from stream.until(b"\r\n\r\n")).lstrip().split(b"\r\n")
    fields = (line.lower().partition(b":") for line in lines)
    return _Head(start_line, {name: value for name, _, value in fields})


def _read_body(stream: ByteStream, head: _Head, hasher: Hasher | None = None) -> Reading[int]:
    """Read a body, and return its size."""
    if b"chunked" not in head.headers.get(b"transfer-encoding", b""):
        body_bytes = int(head.headers.get(b"content-length", 0))
        yield from stream.payload(body_bytes, 0, hasher)
        return body_bytes
    body_bytes = 0
    while size_bytes := int((yield from stream.until()).partition(b";")[0], 16):
        yield from stream.payload(size_bytes, 0, hasher)
        yield from stream.exactly(2)
        body_bytes += size_bytes
    while (yield from stream.until()):  # Trailers end with an empty line.
        pass
    return body_bytes
