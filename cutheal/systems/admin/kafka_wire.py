"""A client for three requests of Kafka, whose own tools take seconds to start."""

import struct
from collections.abc import Callable, Mapping
from io import BytesIO
from typing import Any, NamedTuple, TypeVar

from cutheal import NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.transport import connection, receive, send

T = TypeVar("T")

PRODUCE, METADATA, CREATE_TOPICS = (0, 7), (3, 7), (19, 4)
"""The key and the version of each request. These versions are in every release from 2.4 to 4."""

ALL_REPLICAS = -1
TOPIC_ALREADY_EXISTS = 36
WITHIN_MS = 5000
CRC32C_POLYNOMIAL = 0x82F63B78


class Partition(NamedTuple):
    """The IDs of the brokers that have a partition."""

    leader: int
    replicas: list[int]
    in_sync: list[int]


class Metadata(NamedTuple):
    """What one broker knows: the ID at each address, and the partitions of each topic by their numbers."""

    brokers: dict[str, int]
    topics: dict[str, dict[int, Partition]]


class Reader(BytesIO):
    """The fields of a response."""

    def numbers(self, layout: str) -> tuple[Any, ...]:
        """Read some numbers, in the notation of `struct`."""
        return struct.unpack(f">{layout}", self.read(struct.calcsize(f">{layout}")))

    def text(self) -> str:
        """Read a string, which is empty if it is null."""
        return self.read(max(0, self.numbers("h")[0])).decode()

    def array(self, read_element: Callable[[], T]) -> list[T]:
        """Read an array."""
        return [read_element() for _ in range(self.numbers("i")[0])]


class KafkaWire:
    """The `node.api` of `Kafka`.

    Example:
        node.api.create_topic("orders", replicas=3)
        assert len(node.api.metadata().topics["orders"][0].in_sync) == 3
    """

    def __init__(self, node: NodePlan) -> None:
        self._node = node
        self.address = str(node.address)

    def metadata(self) -> Metadata:
        """Return the brokers and all topics."""
        response = self._request(METADATA, struct.pack(">i?", -1, False))

        def broker() -> tuple[str, int]:
            (number,), host, (port,), _rack = (
                response.numbers("i"),
                response.text(),
                response.numbers("i"),
                response.text(),
            )
            return f"{host}:{port}", number

        def partition() -> tuple[int, Partition]:
            _error, number, leader, _epoch = response.numbers("hiii")
            replicas, in_sync, _offline = (response.array(lambda: response.numbers("i")[0]) for _ in range(3))
            return number, Partition(leader, replicas, in_sync)

        def topic() -> tuple[str, dict[int, Partition]]:
            _error, name, _is_internal = response.numbers("h"), response.text(), response.numbers("?")
            return name, dict(response.array(partition))

        _throttle, brokers = response.numbers("i"), dict(response.array(broker))
        _cluster, _controller = response.text(), response.numbers("i")
        return Metadata(brokers, dict(response.array(topic)))

    def create_topic(self, name: str, replicas: int, settings: Mapping[str, object] | None = None) -> None:
        """Create a topic with one partition, unless it exists."""
        pairs = [_text(key) + _text(str(value)) for key, value in (settings or {}).items()]
        topic = _text(name) + struct.pack(">ihii", 1, replicas, 0, len(pairs)) + b"".join(pairs)
        response = self._request(
            CREATE_TOPICS, struct.pack(">i", 1) + topic + struct.pack(">i?", WITHIN_MS, False)
        )
        _counts, _name, (error,), message = (
            response.numbers("ii"),
            response.text(),
            response.numbers("h"),
            response.text(),
        )
        if error not in (0, TOPIC_ALREADY_EXISTS):
            raise ServerError(f"{self.address}: {message or f'error {error}'}")

    def produce(self, topic: str) -> None:
        """Append an empty record to the first partition of a topic, and wait until its replicas have it."""
        record = bytes([12, 0, 0, 0, 1, 0, 0])  # Its length, no key, an empty value, and no headers.
        checked = struct.pack(">hiqqqhii", 0, 0, -1, -1, -1, -1, -1, 1) + record
        content = struct.pack(">ibI", -1, 2, _crc32c(checked)) + checked
        batch = struct.pack(">qi", 0, len(content)) + content
        header = struct.pack(">hhii", -1, ALL_REPLICAS, WITHIN_MS, 1) + _text(topic)
        response = self._request(PRODUCE, header + struct.pack(">iii", 1, 0, len(batch)) + batch)
        _count, _name, (_partitions, _number, error) = (
            response.numbers("i"),
            response.text(),
            response.numbers("iih"),
        )
        if error:
            raise ServerError(f"{self.address}: the write failed with the error {error}")

    def _request(self, kind: tuple[int, int], body: bytes) -> Reader:
        request = struct.pack(">hhi", *kind, 1) + _text("cutheal") + body
        with connection(self._node.host, self._node.port) as stream:
            send(stream, struct.pack(">i", len(request)) + request)
            return Reader(receive(stream, int.from_bytes(receive(stream, 4)))[4:])


def _text(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def _crc32c(data: bytes) -> int:
    remainder = 0xFFFFFFFF
    for byte in data:
        remainder ^= byte
        for _ in range(8):
            remainder = remainder >> 1 ^ (CRC32C_POLYNOMIAL if remainder & 1 else 0)
    return remainder ^ 0xFFFFFFFF
