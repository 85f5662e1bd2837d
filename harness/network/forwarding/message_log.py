"""A bounded log of the messages that pass through proxied connections, for reports.

The protocol is unknown, so a message is everything that one side sends until the other side sends, or until
it pauses. The log keeps only the first bytes of each message, and only the most recent messages.
"""

import time
from collections import deque
from dataclasses import astuple, dataclass

from cutheal.harness.network.forwarding.tcp_forwarder import OnData

MESSAGES_MAX = 20_000
TEXT_BYTES_MAX = 80
SILENCE_NS = 20_000_000
"""A pause of this length starts a new message, so that a stream is not logged as a single one."""


@dataclass(slots=True)
class CapturedMessage:
    """One captured message, sent from `time_ns` to `until_ns` on CLOCK_MONOTONIC. `text` is its start."""

    time_ns: int
    until_ns: int
    source: str
    target: str
    text: str
    size_bytes: int
    is_lost: bool
    """Whether a cut kept the message from reaching its target."""


def preview_text(data: bytes | memoryview) -> str:
    """Return the first bytes of a message as one line of text."""
    text = bytes(data[:TEXT_BYTES_MAX]).decode("utf-8", errors="backslashreplace")
    return " ".join(text.split())


class MessageLog:
    """The recent messages on all connections of one cluster.

    Example:
        record = log.recorder("s1", "s2")
        record(True, memoryview(b"PING"))
    """

    def __init__(self) -> None:
        self.lost_edges: set[tuple[str, str]] = set()
        """The pairs (source, target) between which no message arrives."""
        self._recent: deque[CapturedMessage] = deque(maxlen=MESSAGES_MAX)

    def recorder(self, client: str, server: str) -> OnData:
        """Return the callback that records the traffic of one connection."""
        message: CapturedMessage | None = None

        def record(from_client: bool, chunk: memoryview) -> None:
            nonlocal message
            source, target = (client, server) if from_client else (server, client)
            now_ns = time.monotonic_ns()
            if message is None or message.source != source or now_ns - message.until_ns > SILENCE_NS:
                # Replies are recorded after they have crossed the link, so a lost one never gets here.
                is_lost = from_client and (source, target) in self.lost_edges
                message = CapturedMessage(now_ns, now_ns, source, target, preview_text(chunk), 0, is_lost)
                self._recent.append(message)
            message.until_ns = now_ns
            message.size_bytes += len(chunk)

        return record

    def rows_since(self, since_ns: int) -> list[tuple[object, ...]]:
        """Return the fields of each message that ended after this time, oldest first."""
        return [astuple(message) for message in self._recent if message.until_ns > since_ns]
