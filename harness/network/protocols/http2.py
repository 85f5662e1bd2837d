"""Parses HTTP/2 without TLS, far enough to name each request and to see its response end. gRPC uses it."""

import re

from cutheal.harness.network.protocols.byte_stream import ByteStream, Reading
from cutheal.harness.network.protocols.commands import Command, CommandEffect, WireProtocol
from cutheal.harness.network.protocols.exchange import Exchange, new_hasher
from cutheal.harness.network.protocols.http1 import http_command
from cutheal.harness.network.protocols.parser import MessageParser

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

_DATA, _HEADERS, _RST_STREAM, _CONTINUATION = 0, 1, 3, 9
_END_STREAM, _END_HEADERS, _PADDED, _PRIORITY = 0x1, 0x4, 0x8, 0x20
_PRIORITY_BYTES = 5
_TABLE_BYTES_MAX = 1024 * 1024
_GRPC_METHOD = re.compile(r"/[\w.]+/\w+")
_BOOKKEEPING = Command("SETTINGS", None, CommandEffect.HANDSHAKE, b"")
"""Stands for the frames that concern the connection. When a client sends them depends on timing."""


class Http2Parser(MessageParser[int]):
    """Follows an HTTP/2 connection. Each owed response is remembered with the number of its stream."""

    protocol = WireProtocol.HTTP2

    def __init__(self) -> None:
        import hpack  # noqa: PLC0415 - few connections need it, and every proxy would wait for the import

        super().__init__()
        self._decoder, self._decoding_error = hpack.Decoder(), hpack.HPACKError
        self._decoder.max_allowed_table_size = _TABLE_BYTES_MAX
        self._has_preface = False
        self._open_streams: dict[int, Command] = {}
        self._streams_without_data: set[int] = set()

    def feed_request(self, data: bytes, exchange: Exchange) -> bytes:
        """Add the client's next bytes to an exchange."""
        rest = super().feed_request(data, exchange)
        if self.is_request_complete and not exchange.commands:
            exchange.add(_BOOKKEEPING, is_executing=False)
        return rest

    def _read_request(self) -> Reading[bool]:
        if not self._has_preface:
            yield from self._requests.exactly(len(PREFACE))
            self._has_preface = True
            return True
        size_bytes, kind, flags, stream = yield from _read_frame_header(self._requests)
        if kind == _HEADERS:
            self._open_stream(stream, flags, (yield from self._read_header_block(size_bytes, flags)))
        else:
            hasher = new_hasher()
            yield from self._requests.payload(size_bytes, 0, hasher)
            if kind == _DATA:
                self._add_data(stream, size_bytes, hasher.digest())
        if kind == _RST_STREAM or (kind in (_DATA, _HEADERS) and flags & _END_STREAM):
            self._open_streams.pop(stream, None)
            self._streams_without_data.discard(stream)
        return not self._streams_without_data

    def _read_header_block(self, size_bytes: int, flags: int) -> Reading[dict[bytes, bytes]]:
        block = yield from self._requests.exactly(size_bytes)
        if flags & _PADDED:
            block = block[1 : size_bytes - block[0]]
        if flags & _PRIORITY:
            block = block[_PRIORITY_BYTES:]
        while not flags & _END_HEADERS:
            size_bytes, kind, flags, _ = yield from _read_frame_header(self._requests)
            if kind != _CONTINUATION:
                raise ValueError("a header block is interrupted")
            block += yield from self._requests.exactly(size_bytes)
        try:
            return {bytes(name): bytes(value) for name, value in self._decoder.decode(block, raw=True)}
        except self._decoding_error as error:
            raise ValueError("malformed header block") from error

    def _open_stream(self, stream: int, flags: int, headers: dict[bytes, bytes]) -> None:
        if b":path" not in headers:  # Trailers
            return
        path = headers[b":path"].decode("latin-1")
        if headers.get(b"content-type", b"").startswith(b"application/grpc") and _GRPC_METHOD.fullmatch(path):
            command = Command("gRPC", path, CommandEffect.UNKNOWN, b"")
        else:
            command = http_command(headers.get(b":method", b"?").decode("latin-1"), path, headers)
        self._open_streams[stream] = command
        self._exchange.add(command)
        self._expect(stream)
        if flags & _END_STREAM:
            self._exchange.set_last_digest(new_hasher(headers[b":path"]).digest())
        else:
            self._streams_without_data.add(stream)

    def _add_data(self, stream: int, size_bytes: int, digest: bytes) -> None:
        if (command := self._open_streams.get(stream)) is None:
            return
        digest = new_hasher(command.label.encode() + digest).digest()
        if stream in self._streams_without_data:
            self._streams_without_data.discard(stream)
            self._exchange.set_last_digest(digest)
        elif size_bytes and not self._exchange.commands:
            self._exchange.add(command._replace(verb="DATA", digest=digest))
            self._expect(stream)

    def _read_reply(self) -> Reading[None]:
        size_bytes, kind, flags, stream = yield from _read_frame_header(self._replies)
        yield from self._replies.payload(size_bytes)
        # A stream may go on for as long as the test, so its first message counts as the response.
        if kind in (_DATA, _RST_STREAM) or (kind == _HEADERS and flags & _END_STREAM):
            for owed in [owed for owed in self._owed if owed[1] == stream]:
                self._owed.remove(owed)
                owed[0].owed_replies -= 1


def _read_frame_header(stream: ByteStream) -> Reading[tuple[int, int, int, int]]:
    """Return the size of a frame's payload, its type, its flags, and the number of its stream."""
    header = yield from stream.exactly(9)
    return int.from_bytes(header[:3]), header[3], header[4], int.from_bytes(header[5:]) & 0x7FFFFFFF
