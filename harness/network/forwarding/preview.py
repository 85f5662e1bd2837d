"""Describes a request or reply in one line, for error messages and reports, without its credentials.

Only the start of a message in a recognized protocol is shown. Anything else is described by its size,
because a binary protocol can carry a password anywhere.
"""

import re
from typing import Protocol

from cutheal.output.excerpt import pluralize, printable

PREVIEW_CHARS_MAX = 80
REDACTED = "[redacted]"

_SECRET_FOLLOWS = re.compile(
    r"(?:auth|pass|pwd|secret|token|credential|login|identified|sasl|api.?key|setuser|migrate)[a-z]*|://",
    re.IGNORECASE,
)
_HTTP_REQUEST = re.compile(rb"([A-Z]{3,16} [/*][^ ?\r\n]*)(\?)?")
_HTTP_STATUS = re.compile(rb"HTTP/1\.[01] \d{3}[^\r\n]*")
_RESP_AGGREGATE = re.compile(rb"[*$%>~=]\d+\r\n")
_RESP_SCALAR = re.compile(rb"[+\-:_#,$*][ -~]*(?=\r\n)")
_POSTGRESQL_QUERY = re.compile(rb"Q\0...([^\0]*)|P\0...[^\0]*\0([^\0]*)", re.DOTALL)
_POSTGRESQL_COMPLETE = re.compile(rb"C\0\0\0.([A-Z][A-Z0-9 ]+)\0", re.DOTALL)
_MYSQL_QUERY = re.compile(rb"...\0[\x03\x16](?:\0\x01)?([A-Za-z/][ -~\s]*)", re.DOTALL)
_TEXT_COMMAND = re.compile(rb"(?:[A-Za-z_]{2,20} [ -~]*|[A-Z_]{2,12})(?=\r?\n|\Z)")
_TLS_RECORD = re.compile(rb"[\x14-\x17]\x03[\x00-\x04]")


class Message(Protocol):
    """The first bytes of a request or reply, and its size."""

    head: bytes
    size_bytes: int


def preview(message: Message) -> str:
    """Return a line such as `INCRBY visits 1`, `POST /orders` or `52 bytes of TLS`."""
    size = pluralize(message.size_bytes, "byte")
    if is_tls(message):
        return f"{size} of TLS"
    content = _readable_start(message.head)
    if content is None:
        return size
    text = printable(" ".join(content.decode(errors="backslashreplace").split()))
    secret = _SECRET_FOLLOWS.search(text)
    if secret is not None and secret.end() < len(text):
        text = f"{text[: secret.end()]} {REDACTED}"
    return text if len(text) <= PREVIEW_CHARS_MAX else f"{text[:PREVIEW_CHARS_MAX]}..."


def is_tls(message: Message) -> bool:
    """Return whether a message starts with a TLS record."""
    return _TLS_RECORD.match(message.head) is not None


def _readable_start(head: bytes) -> bytes | None:
    if request := _HTTP_REQUEST.match(head):
        path, query = request.groups()
        return path + b"?..." if query else path
    if _RESP_AGGREGATE.match(head):
        lines = (line for line in head.splitlines(keepends=True) if not _RESP_AGGREGATE.fullmatch(line))
        return b"".join(lines) or None
    for pattern in (_HTTP_STATUS, _RESP_SCALAR, _POSTGRESQL_QUERY, _MYSQL_QUERY, _TEXT_COMMAND):
        if match := pattern.match(head):
            return match[match.lastindex or 0]
    complete = _POSTGRESQL_COMPLETE.search(head)
    return complete[1] if complete else None
