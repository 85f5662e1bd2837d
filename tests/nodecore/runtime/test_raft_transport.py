"""A Raft port accepts only members of the cluster, and does not let strangers hold its descriptors."""

import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from cryptography.fernet import Fernet

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.core.raft.messages import StaleTerm
from cutheal.nodecore.raft.connection import derive_key
from cutheal.nodecore.raft.transport import MAX_UNIDENTIFIED_CONNECTIONS, NONCE_BYTES, raft_address
from tests.nodecore.runtime.node_process import node_process
from tests.nodecore.runtime.raft_members import (
    NEVER_CAMPAIGNS,
    SECRET,
    TIMEOUT_S,
    Member,
    configs,
    leader_of,
    members,
    start,
)

NONCE = bytes(range(NONCE_BYTES))


class Peer:
    """The client side of a connection to a Raft port."""

    def __init__(self, connection: socket.socket, secret: str) -> None:
        self._connection = connection
        self._fernet = Fernet(derive_key(secret))

    def send(self, payload: bytes) -> None:
        token = self._fernet.encrypt(payload)
        self._connection.sendall(struct.pack("<I", len(token)) + token)

    def send_term(self, nonce: bytes, term: int) -> None:
        self.send(nonce + msgspec.msgpack.encode(("127.0.0.1:1", StaleTerm(term))))

    def receive(self) -> bytes | None:
        """Return the payload of the next frame, or None if the member closes the connection."""
        header = self._connection.recv(4, socket.MSG_WAITALL)
        if not header:
            return None
        (length,) = struct.unpack("<I", header)
        return self._fernet.decrypt(self._connection.recv(length, socket.MSG_WAITALL))

    def handshake(self) -> bytes:
        """Return the member's nonce."""
        self.send(NONCE)
        nonce = self.receive()
        assert nonce is not None
        return nonce


@contextmanager
def connect(member: Member, secret: str = SECRET) -> Iterator[Peer]:
    assert member.config.raft_port is not None
    with socket.create_connection(("127.0.0.1", member.config.raft_port), TIMEOUT_S) as connection:
        yield Peer(connection, secret)


def wait_for_term(member: Member, term: int) -> None:
    wait_for(f"term {term}", member.protocol.status, lambda status: status.term >= term, TIMEOUT_S)


@pytest.fixture
def member() -> Iterator[Member]:
    """The only member of a group, with a handshake timeout that no test reaches."""
    with Reservations() as ports:
        (config,) = configs(ports.reserve(1))
        timings = replace(config.timings, raft_connection_s=NEVER_CAMPAIGNS.raft_connection_s)
        started = start(replace(config, timings=timings))
        yield started
        started.protocol.shutdown()


def test_handshake_with_the_secret_is_answered_and_recorded(member: Member) -> None:
    """The harness verifies faults with handshakes, and uses the nonce as the ID of the probe."""
    with connect(member) as peer:
        assert len(peer.handshake()) == NONCE_BYTES
    assert member.arrivals.arrival_times([NONCE.hex()])[NONCE.hex()] is not None


def test_handshake_with_a_wrong_secret_is_refused(member: Member) -> None:
    with connect(member, "guessed") as peer:
        peer.send(NONCE)
        assert peer.receive() is None
    assert member.arrivals.arrival_times([NONCE.hex()]) == {NONCE.hex(): None}


@pytest.mark.parametrize("payload", [b"short", b"x" * 5000])
def test_malformed_handshake_closes_the_connection(member: Member, payload: bytes) -> None:
    with connect(member) as peer:
        peer.send(payload)
        assert peer.receive() is None
    leader_of([member])


def test_message_is_accepted_only_with_the_nonce_of_its_connection(member: Member) -> None:
    with connect(member) as first, connect(member) as second:
        first_nonce = first.handshake()
        second.handshake()
        second.send_term(first_nonce, 2000)
        assert second.receive() is None
        first.send_term(first_nonce, 1000)
        wait_for_term(member, 1000)
    leader_of([member])
    assert member.protocol.status().term < 2000


def test_node_closes_a_silent_connection(tmp_path: Path) -> None:
    with Reservations() as ports:
        host, _, port = ports.reserve(1)[0].rpartition(":")
        with (
            node_process(tmp_path, "--client-port", "0", "--raft-port", port, "--time-scale", "0.05"),
            socket.create_connection((host, int(port)), TIMEOUT_S) as silent,
        ):
            assert silent.recv(1) == b""


def test_connection_that_sends_only_a_handshake_is_closed() -> None:
    """Anyone who has recorded a handshake can send it again."""

    def is_closed_after_handshake() -> bool:
        with connect(alone) as peer:
            peer.send(NONCE)
            return peer.receive() is not None and peer.receive() is None

    with members(1) as (alone,):
        # On a loaded machine, the timeout can expire before the handshake is sent.
        wait_for("a closed connection", is_closed_after_handshake, bool, TIMEOUT_S, tolerate=(OSError,))


def test_flood_of_unfinished_handshakes_displaces_only_the_oldest_of_them(member: Member) -> None:
    with ExitStack() as stack:
        established = stack.enter_context(connect(member))
        nonce = established.handshake()
        established.send_term(nonce, 1000)
        wait_for_term(member, 1000)
        stalled = []
        for _ in range(MAX_UNIDENTIFIED_CONNECTIONS + 10):
            stalled.append(stack.enter_context(connect(member)))
            stalled[-1].send(NONCE)
            assert stalled[-1].receive() is not None
        assert [peer.receive() for peer in stalled[:10]] == [None] * 10
        established.send_term(nonce, 2000)
        wait_for_term(member, 2000)
        assert len(stack.enter_context(connect(member)).handshake()) == NONCE_BYTES


def test_raft_port_defaults_to_the_advertised_port_minus_1000() -> None:
    assert raft_address({}, "10.0.0.1:8848") == ("10.0.0.1", 7848)
    assert raft_address({}, "[::1]:8848") == ("::1", 7848)
    assert raft_address({"10.0.0.1:8848": "127.0.0.1:9"}, "10.0.0.1:8848") == ("127.0.0.1", 9)
