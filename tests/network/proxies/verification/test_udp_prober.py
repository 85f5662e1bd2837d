"""The prober of UDP links reports what became of each datagram, whatever it expected."""

import json
import socket
from contextlib import nullcontext
from selectors import EVENT_READ
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cutheal.harness.faults.node_links import Channel, Link, socket_address
from cutheal.harness.network.proxies.verification import udp_prober
from cutheal.harness.network.proxies.verification.matrix import DELIVERED
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering
from cutheal.harness.network.proxies.verification.udp_prober import (
    PROBE,
    RECEIPT,
    REPLY_LOST,
    REQUEST_LOST,
    UdpProber,
)
from tests.machine.waits.virtual_clock import VirtualClock
from tests.network.proxies.verification.network import NEVER, Selector

LINK = Link(source="s1", target="C1", channel=Channel.PUSH, listen="127.0.0.1:1", upstream="127.0.0.1:2")
TIMEOUT_S = 0.9
REPLIES = {REQUEST_LOST: [], REPLY_LOST: [RECEIPT], DELIVERED: [RECEIPT, PROBE]}


class Datagrams:
    """The prober's socket, which has received some stray datagrams. Each type of reply has a delay."""

    def __init__(self, clock: VirtualClock) -> None:
        self.clock = clock
        self.direct_s = {PROBE: 0.01}
        self.relayed_s: dict[str, float] = {}
        self.bind, self.setblocking, self.getsockname = Mock(), Mock(), lambda: ("127.0.0.1", 3)
        self._incoming = [(0.0, b"not JSON"), (0.0, b"[]"), (NEVER, b"")]

    @property
    def readable_at(self) -> float:
        return self._incoming[0][0]

    def sendto(self, datagram: bytes, address: tuple[str, int]) -> None:
        delays_s = self.relayed_s if address == socket_address(LINK.listen) else self.direct_s
        for kind, delay_s in delays_s.items():
            reply = json.dumps(json.loads(datagram) | {"type": kind}).encode()
            self._incoming.append((self.clock.now() + delay_s, reply))
        self._incoming.sort()

    def recv(self, _size: int) -> bytes:
        if self.readable_at > self.clock.now():
            self.setblocking.assert_called_with(False)
            raise BlockingIOError
        return self._incoming.pop(0)[1]


@pytest.fixture
def datagrams(monkeypatch):
    clock = VirtualClock(monkeypatch, udp_prober)
    datagrams = Datagrams(clock)
    selectors = SimpleNamespace(DefaultSelector=lambda: nullcontext(Selector(clock)), EVENT_READ=EVENT_READ)
    monkeypatch.setattr(udp_prober, "selectors", selectors)
    monkeypatch.setattr(
        udp_prober, "socket", SimpleNamespace(**vars(socket) | {"socket": lambda *_: datagrams})
    )
    return datagrams


@pytest.mark.parametrize("actual", REPLIES, ids=lambda trip: trip.code)
@pytest.mark.parametrize("expected", REPLIES, ids=lambda trip: trip.code)
def test_the_actual_trip_is_seen_although_the_relay_is_slower_than_the_control(datagrams, expected, actual):
    datagrams.relayed_s = dict(zip(REPLIES[actual], (0.03, 0.04), strict=False))
    assert UdpProber().probe({LINK: expected}, TIMEOUT_S) == {LINK: actual}
    lacks_a_reply = len(REPLIES[actual]) < len(REPLIES[expected])
    assert datagrams.clock.elapsed_s == pytest.approx(TIMEOUT_S if lacks_a_reply else 0, abs=0.3)


def test_a_working_link_is_awaited_and_needs_no_silence_window(datagrams):
    datagrams.relayed_s = {RECEIPT: 0.01, PROBE: 0.5}
    assert UdpProber().probe({LINK: DELIVERED}, TIMEOUT_S) == {LINK: DELIVERED}
    assert datagrams.clock.elapsed_s == pytest.approx(0.5)


def test_a_slow_receipt_is_awaited(datagrams):
    datagrams.relayed_s = {RECEIPT: 0.5}
    assert UdpProber().probe({LINK: REPLY_LOST}, TIMEOUT_S) == {LINK: REPLY_LOST}


def test_the_silence_of_a_dead_client_does_not_verify_a_cut(datagrams):
    datagrams.direct_s = {}
    with pytest.raises(TargetNotAnswering, match="C1"):
        UdpProber().probe({LINK: REQUEST_LOST}, TIMEOUT_S)
