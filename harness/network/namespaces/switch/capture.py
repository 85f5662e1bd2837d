"""The switch's record of recent packets, which is the source of pcapng files and of a report's messages.

The switch only appends packets to a ring buffer, and dumps that unprocessed on request. All analysis happens
in the test's process, so that forwarding pauses for no more than a few milliseconds.
"""

import struct
from collections import deque
from collections.abc import Iterable, Mapping
from itertools import takewhile
from pathlib import Path

from msgspec import Struct, msgpack

from cutheal.harness.network.forwarding.message_log import (
    MESSAGES_MAX,
    SILENCE_NS,
    CapturedMessage,
    preview_text,
)
from cutheal.harness.network.namespaces.switch import packets
from cutheal.harness.network.namespaces.switch.packets import PROTOCOL, SEQUENCE_MASK, TCP, UDP, FlowKey
from cutheal.harness.network.namespaces.switch.route import Route

PACKETS_MAX = 30_000
SNAPSHOT_BYTES = 400
"""Only this many bytes of each packet are kept."""


class PacketFate(Struct, frozen=True, array_like=True, gc=False):
    """What the switch did with a packet. `reason` names the rules or the circumstance, if there was any."""

    is_lost: bool
    reason: str | None


FORWARDED = PacketFate(is_lost=False, reason=None)

CaptureEntry = tuple[int, Route, bytes, int, PacketFate]
"""A `CapturedPacket` in the ring buffer, with a route for its two hosts. A tuple is the cheapest to build."""


class CapturedPacket(Struct, frozen=True, array_like=True, gc=False):
    """The first bytes of a packet that the switch read at `time_ns` of CLOCK_MONOTONIC."""

    time_ns: int
    source: str
    target: str
    head: bytes
    size_bytes: int
    outcome: PacketFate


class Capture(Struct, frozen=True):
    """The internal addresses of each host, and the most recent packets, oldest first."""

    hosts: dict[str, list[bytes]]
    packets: list[CapturedPacket]

    @classmethod
    def read(cls, path: Path) -> Capture:
        """Read a file that `dump` has written."""
        return msgpack.decode(path.read_bytes(), type=cls)

    def messages(self) -> tuple[CapturedMessage, ...]:
        """Group the packets into messages. A message ends when the other side responds, or after a pause."""
        messages: deque[CapturedMessage] = deque(maxlen=MESSAGES_MAX)
        latest_by_connection: dict[FlowKey, CapturedMessage] = {}
        retransmissions = _RetransmissionDetector()
        for packet in self.packets:
            head = packet.head
            if head[PROTOCOL] not in (TCP, UDP) or packets.is_later_fragment(head):
                continue
            key = packets.flow_key(head)
            payload_offset = packets.payload_offset(head)
            payload_bytes = packet.size_bytes - payload_offset
            if payload_bytes <= 0:
                continue
            if head[PROTOCOL] == TCP and not retransmissions.has_new_data(packet, key, payload_bytes):
                continue

            connection = min(key, packets.reverse_key(key))  # the same for both directions
            message = latest_by_connection.get(connection)
            if message is None or not _continues(message, packet):
                message = _new_message(packet, preview_text(head[payload_offset:]))
                latest_by_connection[connection] = message
                messages.append(message)
            message.until_ns = packet.time_ns
            message.size_bytes += payload_bytes
        return tuple(messages)


def dump(
    entries: deque[CaptureEntry], path: Path, hosts: Mapping[str, Iterable[bytes]], since_ns: int
) -> None:
    """Write the packets that arrived after `since_ns` to a file, for `Capture.read`."""
    newest_first = takewhile(lambda entry: entry[0] > since_ns, reversed(entries))
    rows = [
        (time_ns, route.source, route.target, head, size_bytes, outcome)
        for time_ns, route, head, size_bytes, outcome in newest_first
    ]
    rows.reverse()
    path.write_bytes(msgpack.encode({"hosts": hosts, "packets": rows}))


class _RetransmissionDetector:
    """Tracks how far each TCP flow has got. Data is reported once when lost, and once when delivered."""

    def __init__(self) -> None:
        self._sequence_ends: dict[tuple[FlowKey, bool], int] = {}

    def has_new_data(self, packet: CapturedPacket, key: FlowKey, payload_bytes: int) -> bool:
        (sequence,) = struct.unpack_from("!I", packet.head, packets.transport_offset(packet.head) + 4)
        end = (sequence + payload_bytes) & SEQUENCE_MASK
        stream = key, packet.outcome.is_lost
        previous_end = self._sequence_ends.get(stream)
        if previous_end is not None:
            advance = (end - previous_end) & SEQUENCE_MASK  # sequence numbers wrap around
            if not 0 < advance < SEQUENCE_MASK // 2:
                return False
        self._sequence_ends[stream] = end
        return True


def _continues(message: CapturedMessage, packet: CapturedPacket) -> bool:
    return (
        message.source == packet.source
        and message.is_lost == packet.outcome.is_lost
        and packet.time_ns - message.until_ns <= SILENCE_NS
    )


def _new_message(packet: CapturedPacket, text: str) -> CapturedMessage:
    return CapturedMessage(
        time_ns=packet.time_ns,
        until_ns=packet.time_ns,
        source=packet.source,
        target=packet.target,
        text=text,
        size_bytes=0,
        is_lost=packet.outcome.is_lost,
    )
