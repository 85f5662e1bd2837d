"""The big-endian fields of which the messages of Kafka and ZooKeeper consist."""

from collections.abc import Callable
from io import BufferedRWPair, BytesIO

from cutheal.systems.admin.transport import receive, send


def fields(**encoded: bytes) -> bytes:
    """Join fields in the order given. Their names are those of the protocol, and are not sent."""
    return b"".join(encoded.values())


def int8(number: int) -> bytes:
    """Encode a signed integer of 8 bits."""
    return number.to_bytes(1, signed=True)


def int16(number: int) -> bytes:
    """Encode a signed integer of 16 bits."""
    return number.to_bytes(2, signed=True)


def int32(number: int) -> bytes:
    """Encode a signed integer of 32 bits."""
    return number.to_bytes(4, signed=True)


def int64(number: int) -> bytes:
    """Encode a signed integer of 64 bits."""
    return number.to_bytes(8, signed=True)


def sized(data: bytes) -> bytes:
    """Encode bytes, with their length in 32 bits."""
    return int32(len(data)) + data


def string(text: str | None) -> bytes:
    """Encode a string or null, with its length in 16 bits."""
    return int16(-1) if text is None else int16(len(text.encode())) + text.encode()


def array(*elements: bytes) -> bytes:
    """Encode an array of encoded elements."""
    return int32(len(elements)) + b"".join(elements)


class Reader(BytesIO):
    """The fields of a response."""

    def int8(self) -> int:
        """Read a signed integer of 8 bits."""
        return int.from_bytes(self.read(1), signed=True)

    def int16(self) -> int:
        """Read a signed integer of 16 bits."""
        return int.from_bytes(self.read(2), signed=True)

    def int32(self) -> int:
        """Read a signed integer of 32 bits."""
        return int.from_bytes(self.read(4), signed=True)

    def int64(self) -> int:
        """Read a signed integer of 64 bits."""
        return int.from_bytes(self.read(8), signed=True)

    def string(self) -> str:
        """Read a string, which is empty if it is null."""
        return self.read(max(0, self.int16())).decode()

    def array[T](self, read_element: Callable[[], T]) -> list[T]:
        """Read an array."""
        return [read_element() for _ in range(self.int32())]


def exchange(stream: BufferedRWPair, request: bytes) -> Reader:
    """Send a request and return its response. Each has its length in front."""
    send(stream, sized(request))
    return Reader(receive(stream, Reader(receive(stream, 4)).int32()))
