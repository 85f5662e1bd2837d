"""Fuzzes the embedded backend's data path, with traffic in both directions while toxics come and go.

The suite does not collect this file. Run it with `python -m tests.nodecore.fuzz link_data`.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from tests.network.proxies.contract.backend import Server

ARRIVAL_TIMEOUT_S = 30.0
STREAMS = ("upstream", "downstream")
DELAYING = {
    "latency": {"latency": st.integers(0, 20), "jitter": st.integers(0, 30)},
    "bandwidth": {"rate": st.integers(0, 50)},
    "slicer": {
        "average_size": st.integers(50, 500),
        "size_variation": st.integers(0, 50),
        "delay": st.integers(0, 500),
    },
    "slow_close": {"delay": st.integers(0, 20)},
    "noop": {},
}
"""All data must arrive once these toxics are removed."""

LOSING = {
    "timeout": {"timeout": st.integers(0, 20)},
    "limit_data": {"bytes": st.integers(0, 3000)},
    "reset_peer": {"timeout": st.integers(0, 20)},
}
"""These toxics may lose the remaining data and close the connection."""


@st.composite
def toxics(draw: st.DrawFn) -> dict[str, object]:
    kinds = DELAYING | LOSING if draw(st.booleans()) else DELAYING
    type_ = draw(st.sampled_from(sorted(kinds)))
    return {
        "name": draw(st.sampled_from("abc")),
        "type": type_,
        "stream": draw(st.sampled_from(STREAMS)),
        "toxicity": draw(st.sampled_from([0.0, 0.5, 1.0, 1.0])),
        "attributes": {name: draw(value) for name, value in kinds[type_].items()},
    }


sends = st.tuples(st.sampled_from(STREAMS), st.binary(min_size=1, max_size=200).map(lambda piece: piece * 20))
steps = st.lists(sends | toxics() | st.sampled_from("abc"), max_size=20)


@dataclass
class Stream:
    """One direction of a connection, with everything that was sent and received on it."""

    sender: socket.socket
    receiver: socket.socket
    sent: bytearray = field(default_factory=bytearray)
    received: bytearray = field(default_factory=bytearray)

    def send(self, data: bytes) -> None:
        self.sent += data
        self.sender.sendall(data)

    def receive(self) -> bool:
        """Read what is available. Return whether all data, or an EOF, has arrived."""
        with suppress(BlockingIOError):
            while piece := self.receiver.recv(65536):
                self.received += piece
            return True
        return self.received == self.sent


@given(steps)
def test_bytes_arrive_as_they_were_sent(server: Server, steps: list[object]) -> None:
    """The received bytes are always a prefix of the sent bytes, and all of them unless a toxic loses data."""
    listener = server.listener()
    try:
        check(server, server.add_proxy(upstream=listener.address), listener.accept, steps)
    finally:
        server.clean_up()


def check(server: Server, listen: str, accept: Callable[[], socket.socket], steps: list[object]) -> None:
    may_lose = any(isinstance(step, dict) and step["type"] in LOSING for step in steps)
    with socket.create_connection(socket_address(listen)) as client, accept() as upstream:
        streams = {"upstream": Stream(client, upstream), "downstream": Stream(upstream, client)}
        for step in steps:
            with suppress(*((OSError,) if may_lose else ())):  # a toxic may have closed the connection
                run_step(server, streams, step)
        for name in "abc":
            server.request("DELETE", f"/proxies/p/toxics/{name}")
        for end in (client, upstream):
            end.setblocking(False)
        for direction, stream in streams.items():
            check_received(direction, stream, may_lose=may_lose)


def run_step(server: Server, streams: dict[str, Stream], step: object) -> None:
    """Send data, add a toxic, or remove one. A toxic with that name may or may not exist."""
    if isinstance(step, tuple):
        streams[step[0]].send(step[1])
    elif isinstance(step, dict):
        assert server.request("POST", "/proxies/p/toxics", step).status in (200, 409)
    else:
        assert server.request("DELETE", f"/proxies/p/toxics/{step}").status in (204, 404)


def check_received(direction: str, stream: Stream, *, may_lose: bool) -> None:
    """Wait for the data, and assert that it is a prefix of what was sent, or all of it."""
    try:
        wait_for(
            f"all of {direction}",
            stream.receive,
            bool,
            ARRIVAL_TIMEOUT_S if not may_lose else 0.05,
            describe=lambda _: f"{len(stream.received)} of {len(stream.sent)} bytes",
            tolerate=(ConnectionResetError,) if may_lose else (),
        )
    except WaitTimeout:
        if not may_lose:
            raise
    assert stream.sent.startswith(bytes(stream.received)), f"{direction}: received bytes that were not sent"
    assert may_lose or stream.received == stream.sent, f"{direction} ended early"
