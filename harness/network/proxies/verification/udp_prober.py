"""Probes UDP links.

A client echoes a probe back through the relay. It also sends a receipt directly to the prober, which
distinguishes a lost request from a lost reply.
"""

import json
import selectors
import socket
from collections.abc import Collection, Mapping
from contextlib import suppress
from itertools import count
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.faults.node_links import Link, socket_address
from cutheal.harness.machine.sockets.ports import HOST
from cutheal.harness.network.forwarding.udp_sockets import DATAGRAM_BYTES_MAX
from cutheal.harness.network.proxies.verification.matrix import DELIVERED, RoundTrip, StepOutcome
from cutheal.harness.network.proxies.verification.probe_rounds import silence_window_s
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering

PROBE = "cutheal-probe"
"""The `type` of a probe, and of its echo."""

RECEIPT = "cutheal-seen"

REQUEST_LOST = RoundTrip(StepOutcome.OK, StepOutcome.SILENT, StepOutcome.SILENT)
REPLY_LOST = RoundTrip(StepOutcome.OK, StepOutcome.OK, StepOutcome.SILENT)


class _Reply(NamedTuple):
    type: str
    probe_id: str


class UdpProber:
    """Sends probes and receives their echoes and receipts, all on one socket."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((HOST, 0))
        self._socket.setblocking(False)
        self._numbers = count(1)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def probe(self, expected: Mapping[Link, RoundTrip], timeout_s: float) -> dict[Link, RoundTrip]:
        """Probe these links concurrently, and return the trip that was observed on each.

        Raises:
            TargetNotAnswering: a client does not echo the control probe that is sent to it directly.
        """
        if not expected:
            return {}
        clients = {link.upstream: link.target for link in expected}
        control_probes = {self._send(address): client for address, client in clients.items()}
        link_probes = {self._send(link.listen): link for link in expected}

        awaited = {_Reply(PROBE, probe_id) for probe_id in control_probes}
        for probe_id, link in link_probes.items():
            if expected[link] != REQUEST_LOST:
                awaited.add(_Reply(RECEIPT, probe_id))
            if expected[link] == DELIVERED:
                awaited.add(_Reply(PROBE, probe_id))
        expects_silence = any(trip != DELIVERED for trip in expected.values())
        replies = self._collect(awaited, timeout_s, expects_silence=expects_silence)

        silent = [name for probe_id, name in control_probes.items() if _Reply(PROBE, probe_id) not in replies]
        if silent:
            raise TargetNotAnswering(f"no reply to a UDP probe that bypassed the relay: {', '.join(silent)}")
        return {link: _observed_trip(probe_id, replies) for probe_id, link in link_probes.items()}

    def _send(self, address: str) -> str:
        _, port = self._socket.getsockname()
        probe_id = f"{port}-{next(self._numbers)}"
        datagram = json.dumps({"type": PROBE, "id": probe_id, "port": port})
        self._socket.sendto(datagram.encode(), socket_address(address))
        return probe_id

    def _collect(self, awaited: set[_Reply], timeout_s: float, *, expects_silence: bool) -> set[_Reply]:
        """Wait for the awaited replies, and then for the silence window. Return all that have arrived."""
        started_at = last_reply_at = monotonic()
        replies: set[_Reply] = set()
        while not replies >= awaited and (remaining_s := started_at + timeout_s - monotonic()) > 0:
            if new_replies := self._receive(remaining_s):
                replies |= new_replies
                last_reply_at = monotonic()
        deadline = monotonic() + silence_window_s(last_reply_at - started_at)
        while expects_silence and (remaining_s := deadline - monotonic()) > 0:
            replies |= self._receive(remaining_s)
        return replies

    def _receive(self, timeout_s: float) -> set[_Reply]:
        """Wait for a datagram, then read all that have arrived. Stray datagrams are ignored."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._socket, selectors.EVENT_READ)
            selector.select(timeout_s)
        replies = set()
        with suppress(BlockingIOError):
            while True:
                datagram = self._socket.recv(DATAGRAM_BYTES_MAX)
                with suppress(ValueError):
                    message = json.loads(datagram)
                    if isinstance(message, dict):
                        replies.add(_Reply(str(message.get("type")), str(message.get("id"))))
        return replies


def _observed_trip(probe_id: str, replies: Collection[_Reply]) -> RoundTrip:
    if _Reply(PROBE, probe_id) in replies:
        return DELIVERED
    return REPLY_LOST if _Reply(RECEIPT, probe_id) in replies else REQUEST_LOST
