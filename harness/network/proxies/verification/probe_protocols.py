"""The formats of probes: what is sent to each kind of port, and what counts as a reply.

A probe changes nothing at its target, except that the target may record the probe's ID.
"""

import re
from collections.abc import Mapping
from typing import ClassVar

from msgspec import Struct

from cutheal.harness.faults.node_links import Channel
from cutheal.harness.http.wire import http_request
from cutheal.harness.network.proxies.verification.matrix import Evidence

CONTENT_LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*(\d+)", re.IGNORECASE)


class ProbeProtocol:
    """The base class of probe formats. By default, any bytes count as a valid reply."""

    sends_request: ClassVar[bool] = True
    """If this is false, a probe only opens a connection."""
    reports_arrivals: ClassVar[bool] = False
    """Whether the target can be asked which probes it has received."""
    is_reusable: ClassVar[bool] = False
    """Whether a connection can carry another probe after a reply."""
    closes_when_idle: ClassVar[bool] = True
    """Whether the target may close a connection on which it has received nothing for a while."""

    @property
    def evidence(self) -> Evidence:
        """The kind of evidence that these probes provide."""
        if self.reports_arrivals:
            return Evidence.PROBE
        return Evidence.ANSWER if self.sends_request else Evidence.CONNECT

    def make_id(self, name: str) -> str:
        """Turn a unique name into a probe ID that the protocol can carry."""
        return name

    def request(self, probe_id: str) -> bytes:  # noqa: ARG002 - subclasses use it
        """Return the bytes of a probe."""
        return b""

    def is_complete(self, received: bytes) -> bool:
        """Return whether these bytes contain a complete reply."""
        return bool(received)

    def is_success(self, received: bytes) -> bool:  # noqa: ARG002 - subclasses use it
        """Return whether a complete reply shows that the target accepts probes."""
        return True

    def is_reply_to(self, received: bytes, probe_id: str) -> bool:  # noqa: ARG002 - subclasses use them
        """Return whether a complete reply belongs to this probe, as far as the protocol can tell."""
        return True


class HttpProbe(ProbeProtocol):
    """`POST PATH?id=ID`. The target records the ID, and responds with 200 and the ID."""

    reports_arrivals = True
    is_reusable = True
    closes_when_idle = False

    def __init__(self, path: str) -> None:
        self._path = path

    def request(self, probe_id: str) -> bytes:
        """Return the POST request."""
        return http_request("POST", f"{self._path}?id={probe_id}")

    def is_complete(self, received: bytes) -> bool:
        """Return whether the headers have ended, and are followed by the Content-Length that they declare."""
        head, blank_line, body = received.partition(b"\r\n\r\n")
        declared = CONTENT_LENGTH.search(head)
        length = int(declared[1]) if declared else 0
        return bool(blank_line) and len(body) >= length

    def is_success(self, received: bytes) -> bool:
        """Return whether the status is 200."""
        status_line, _, _ = received.partition(b"\r\n")
        words = status_line.split(b" ")
        return len(words) > 1 and words[1] == b"200"

    def is_reply_to(self, received: bytes, probe_id: str) -> bool:
        """Return whether the body contains the ID."""
        _, _, body = received.partition(b"\r\n\r\n")
        return probe_id.encode() in body


class ConnectOnlyProbe(ProbeProtocol):
    """Opens a connection, watches it briefly, and sends nothing. This is for unknown protocols.

    The connection is not kept. A target that streams unsolicited data would fill it and then block, and one
    that serves one connection at a time would serve no other client.
    """

    sends_request = False
    closes_when_idle = False

    def is_complete(self, received: bytes) -> bool:  # noqa: ARG002 - there was no request
        """Return False, because unsolicited data, such as a database's banner, is not a reply."""
        return False


class RecordedProbe(ProbeProtocol, Struct, frozen=True):
    """Replays the request that the user's `probe=` function sent.

    `greeting_bytes` is the length of the greeting that the server sends without being asked.
    """

    recorded_request: bytes
    greeting_bytes: int = 0

    def request(self, probe_id: str) -> bytes:  # noqa: ARG002 - the recorded request has no ID
        """Return the recorded request."""
        return self.recorded_request

    def is_complete(self, received: bytes) -> bool:
        """Return whether more than the greeting has arrived."""
        return len(received) > self.greeting_bytes


def protocols_by_channel(
    probe_path: str | None, own_formats: Mapping[Channel, ProbeProtocol]
) -> dict[Channel, ProbeProtocol]:
    """Return the probe format for each channel of one target, whose program may bring some of its own."""
    protocols: dict[Channel, ProbeProtocol] = dict.fromkeys(Channel, ConnectOnlyProbe())
    if probe_path:  # The arrivals of all probes are read there.
        protocols[Channel.PEER] = protocols[Channel.CLIENT] = HttpProbe(probe_path)
        protocols |= own_formats
    return protocols
