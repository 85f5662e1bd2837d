"""A client for a few requests of Kafka, whose own tools take seconds to start."""

from collections.abc import Mapping
from typing import NamedTuple

from cutheal import NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.fields import (
    Reader,
    array,
    exchange,
    fields,
    int8,
    int16,
    int32,
    int64,
    sized,
    string,
)
from cutheal.systems.admin.transport import connection

# These versions are in every release from 2.4 to 4.
PRODUCE = fields(api_key=int16(0), api_version=int16(7))
LIST_OFFSETS = fields(api_key=int16(2), api_version=int16(1))
METADATA = fields(api_key=int16(3), api_version=int16(7))
CREATE_TOPICS = fields(api_key=int16(19), api_version=int16(4))
DESCRIBE_CONFIGS = fields(api_key=int16(32), api_version=int16(2))

ALL_REPLICAS = ALL_TOPICS = LATEST = ABSENT = -1
DEBUGGING_REPLICA = -2
"""Followers respond to this sender too, and include the records that are not yet committed."""
TOPIC_RESOURCE = 2
WITHIN_MS = 5000
CRC32C_POLYNOMIAL = 0x82F63B78

TOPIC_ALREADY_EXISTS = 36
ERROR_NAMES = {
    3: "UNKNOWN_TOPIC_OR_PARTITION",
    6: "NOT_LEADER_OR_FOLLOWER",
    7: "REQUEST_TIMED_OUT",
    10: "MESSAGE_TOO_LARGE",
    19: "NOT_ENOUGH_REPLICAS",
    32: "INVALID_TIMESTAMP",
    87: "INVALID_RECORD",
}


class Partition(NamedTuple):
    """The IDs of the brokers that have a partition."""

    leader: int
    replicas: list[int]
    in_sync: list[int]


class Metadata(NamedTuple):
    """What one broker knows: the ID at each address, and the partitions of each topic by their numbers."""

    brokers: dict[str, int]
    topics: dict[str, dict[int, Partition]]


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
        request = fields(topics=int32(ALL_TOPICS), allow_auto_topic_creation=int8(False))
        response = self._request(METADATA, request)

        def broker() -> tuple[str, int]:
            number, host, port = response.int32(), response.string(), response.int32()
            _rack = response.string()
            return f"{host}:{port}", number

        def partition() -> tuple[int, Partition]:
            _error, number = response.int16(), response.int32()
            leader, _leader_epoch = response.int32(), response.int32()
            replicas, in_sync, _offline = (response.array(response.int32) for _ in range(3))
            return number, Partition(leader, replicas, in_sync)

        def topic() -> tuple[str, dict[int, Partition]]:
            _error, name, _is_internal = response.int16(), response.string(), response.int8()
            return name, dict(response.array(partition))

        _throttle_ms, brokers = response.int32(), dict(response.array(broker))
        _cluster_id, _controller_id = response.string(), response.int32()
        return Metadata(brokers, dict(response.array(topic)))

    def create_topic(self, name: str, replicas: int, settings: Mapping[str, object] | None = None) -> None:
        """Create a topic with one partition, unless it exists."""
        configs = [
            fields(name=string(key), value=string(str(value))) for key, value in (settings or {}).items()
        ]
        topic = fields(
            name=string(name),
            num_partitions=int32(1),
            replication_factor=int16(replicas),
            assignments=array(),
            configs=array(*configs),
        )
        request = fields(topics=array(topic), timeout_ms=int32(WITHIN_MS), validate_only=int8(False))
        response = self._request(CREATE_TOPICS, request)
        _throttle_ms, _topic_count, _name = response.int32(), response.int32(), response.string()
        error, message = response.int16(), response.string()
        if error != TOPIC_ALREADY_EXISTS:
            self._check(error, message)

    def topic_setting(self, topic: str, name: str) -> str:
        """Return the value that a setting has for a topic, which may be the broker's default."""
        resource = fields(type=int8(TOPIC_RESOURCE), name=string(topic), keys=array(string(name)))
        request = fields(resources=array(resource), include_synonyms=int8(False))
        response = self._request(DESCRIBE_CONFIGS, request)
        _throttle_ms, _result_count = response.int32(), response.int32()
        self._check(error=response.int16(), message=response.string())
        _type, _topic, config_count = response.int8(), response.string(), response.int32()
        if not config_count:
            raise ServerError(f"{self.address}: a topic has no setting {name}")
        _name, value = response.string(), response.string()
        return value

    def produce(self, topic: str) -> None:
        """Append an empty record to the first partition of a topic, and wait until its replicas have it."""
        partition = fields(index=int32(0), records=sized(_batch_of_one_empty_record()))
        request = fields(
            transactional_id=string(None),
            acks=int16(ALL_REPLICAS),
            timeout_ms=int32(WITHIN_MS),
            topic_data=array(fields(name=string(topic), partition_data=array(partition))),
        )
        self._check_only_partition(self._request(PRODUCE, request))

    def end_offset(self, topic: str, number: int) -> int:
        """Return the offset at which this broker's own replica of a partition ends."""
        partition = fields(index=int32(number), timestamp=int64(LATEST))
        topics = array(fields(name=string(topic), partitions=array(partition)))
        response = self._request(LIST_OFFSETS, fields(replica_id=int32(DEBUGGING_REPLICA), topics=topics))
        self._check_only_partition(response)
        _timestamp, offset = response.int64(), response.int64()
        return offset

    def _check_only_partition(self, response: Reader) -> None:
        _topic_count, _name = response.int32(), response.string()
        _partition_count, _index = response.int32(), response.int32()
        self._check(error=response.int16())

    def _request(self, api: bytes, body: bytes) -> Reader:
        header = fields(api=api, correlation_id=int32(1), client_id=string("cutheal"))
        with connection(self._node.host, self._node.port) as stream:
            response = exchange(stream, header + body)
        _correlation_id = response.int32()
        return response

    def _check(self, error: int, message: str = "") -> None:
        if error:
            raise ServerError(f"{self.address}: {message or ERROR_NAMES.get(error, f'error {error}')}")


def _batch_of_one_empty_record() -> bytes:
    record = fields(
        attributes=int8(0),
        timestamp_delta=_varint(0),
        offset_delta=_varint(0),
        key_length=_varint(ABSENT),
        value_length=_varint(0),
        header_count=_varint(0),
    )
    checked = fields(
        attributes=int16(0),
        last_offset_delta=int32(0),
        base_timestamp=int64(ABSENT),
        max_timestamp=int64(ABSENT),
        producer_id=int64(ABSENT),
        producer_epoch=int16(ABSENT),
        base_sequence=int32(ABSENT),
        records=array(_varint(len(record)) + record),
    )
    header = fields(partition_leader_epoch=int32(ABSENT), magic=int8(2), crc=_crc32c(checked).to_bytes(4))
    return fields(base_offset=int64(0), batch=sized(header + checked))


def _varint(number: int) -> bytes:
    """Encode a number from -64 to 63, which takes one byte in the zigzag encoding."""
    return int8(2 * number if number >= 0 else -2 * number - 1)


def _crc32c(data: bytes) -> int:
    remainder = 0xFFFFFFFF
    for byte in data:
        remainder ^= byte
        for _ in range(8):
            remainder = remainder >> 1 ^ (CRC32C_POLYNOMIAL if remainder & 1 else 0)
    return remainder ^ 0xFFFFFFFF
