"""Lets a parser be written as a generator that reads lines and fields, and yields when it needs more data."""

from collections.abc import Generator
from typing import Protocol

type Reading[T] = Generator[None, None, T]
"""A step of a parser. It yields whenever the stream has run out of bytes, and returns what it has read."""

LINE_BYTES_MAX = 256 * 1024


class Hasher(Protocol):
    """The part of a `hashlib` object that the parsers use."""

    def update(self, data: bytes, /) -> None:
        """Add bytes."""

    def digest(self) -> bytes:
        """Return the hash of the bytes so far."""


class ByteStream:
    """The unread bytes of one direction of a connection."""

    def __init__(self) -> None:
        self._data = b""
        self._offset = 0

    def push(self, data: bytes) -> None:
        """Append bytes that have arrived."""
        self._data = self._data[self._offset :] + data
        self._offset = 0

    def pop_all(self) -> bytes:
        """Remove and return the unread bytes."""
        rest = self._data[self._offset :]
        self._data, self._offset = b"", 0
        return rest

    def wait_for_data(self) -> Reading[None]:
        """Wait until there is an unread byte. An idle stream does not keep its last chunk in memory."""
        while self._offset == len(self._data):
            self._data, self._offset = b"", 0
            yield

    def until(self, terminator: bytes = b"\r\n") -> Reading[bytes]:
        """Read up to and including a terminator, and return what precedes it.

        Raises:
            ValueError: There is no terminator within `LINE_BYTES_MAX`.
        """
        while (end := self._data.find(terminator, self._offset)) < 0:
            if len(self._data) - self._offset > LINE_BYTES_MAX:
                raise ValueError("the line is too long")
            yield
        line = self._data[self._offset : end]
        self._offset = end + len(terminator)
        return line

    def exactly(self, size_bytes: int) -> Reading[bytes]:
        """Read a short field."""
        while len(self._data) - self._offset < size_bytes:
            yield
        self._offset += size_bytes
        return self._data[self._offset - size_bytes : self._offset]

    def payload(self, size_bytes: int, keep_bytes: int = 0, hasher: Hasher | None = None) -> Reading[bytes]:
        """Read a field of any size without buffering it, and return its first `keep_bytes`.

        Raises:
            ValueError: The size is negative.
        """
        if size_bytes < 0:
            raise ValueError("the length is negative")
        head = b""
        while True:
            piece = self._data[self._offset : self._offset + size_bytes]
            self._offset += len(piece)
            size_bytes -= len(piece)
            if len(head) < keep_bytes:
                head += piece[: keep_bytes - len(head)]
            if hasher is not None:
                hasher.update(piece)
            if not size_bytes:
                return head
            yield
