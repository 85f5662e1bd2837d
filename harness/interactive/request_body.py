"""Reads the body of an HTTP/1.1 request, which `http.server` leaves to its handlers (RFC 9112, 6 and 7.1)."""

import re
from email.message import Message
from io import BufferedIOBase

from cutheal.outcomes.errors import CuthealError

BODY_BYTES_MAX = 2**20
LINE_BYTES_MAX = 4096
TRAILERS_MAX = 100

_CHUNK_HEADER = re.compile(rb"([0-9A-Fa-f]{1,16})[ \t]*(?:;[^\r\n]*)?\r\n")


class BadBody(CuthealError):
    """The body of a request is malformed, incomplete or too large."""


def read_body(headers: Message, stream: BufferedIOBase) -> bytes:
    """Return a body that is framed by `Content-Length` or by chunked transfer encoding.

    Raises:
        BadBody: The connection must then be closed, because the start of the next request is unknown.

    """
    encoding = ", ".join(headers.get_all("Transfer-Encoding", ()))
    length = headers.get("Content-Length")
    if encoding and length is not None:
        raise BadBody("expected either Content-Length or Transfer-Encoding, got both")
    if encoding.strip().lower() == "chunked":
        return _read_chunks(stream)
    if encoding:
        raise BadBody(f"Transfer-Encoding: expected chunked, got {encoding}")
    if length is None or not re.fullmatch(r"[0-9]{1,20}", length.strip()):
        raise BadBody("expected a Content-Length, or Transfer-Encoding: chunked")
    _check_size(int(length))
    return _read_exactly(stream, int(length))


def _read_chunks(stream: BufferedIOBase) -> bytes:
    body = bytearray()
    while size := _read_chunk_size(stream):
        _check_size(len(body) + size)
        body += _read_exactly(stream, size)
        if _read_exactly(stream, 2) != b"\r\n":
            raise BadBody("a chunk is longer than its stated size")
    for _ in range(TRAILERS_MAX):
        if stream.readline(LINE_BYTES_MAX) == b"\r\n":
            return bytes(body)
    raise BadBody("expected an empty line after the last chunk")


def _read_chunk_size(stream: BufferedIOBase) -> int:
    line = stream.readline(LINE_BYTES_MAX)
    header = _CHUNK_HEADER.fullmatch(line)
    if header is None:
        raise BadBody(f"expected the size of a chunk, got {line[:40]!r}")
    return int(header[1], 16)


def _read_exactly(stream: BufferedIOBase, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise BadBody("the connection was closed before the end of the body")
    return data


def _check_size(size: int) -> None:
    if size > BODY_BYTES_MAX:
        raise BadBody(f"the body is larger than the limit of {BODY_BYTES_MAX} bytes")
