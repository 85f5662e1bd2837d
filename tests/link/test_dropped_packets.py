"""`blackhole`, `drop` and `half_open` drop packets, so that TCP's own timers decide what a client sees."""

import errno
import socket
from contextlib import ExitStack, closing

import pytest

from cutheal.harness.link.registry import ServerLinks
from tests.link.ends import (
    SILENCE_S,
    abort,
    assert_reset,
    assert_silent,
    enable_keepalive,
    exchange,
    receive,
)

pytestmark = pytest.mark.usefixtures("needs_packet_drop")


def errno_of_reading(sock):
    with pytest.raises(OSError) as error:  # noqa: PT011 - the caller checks errno
        sock.recv(1)
    return error.value.errno


@pytest.mark.parametrize("kind", ["blackhole", "drop", "lose_requests", "lose_replies", "hold", "rate(1)"])
def test_an_idle_connection_survives_the_heal(ends, kind):
    client, server = ends.pair()
    with ends.link.cut(kind) as fault:
        pass
    exchange(client, server)
    assert fault.had_no_effect


@pytest.mark.parametrize("kind", ["blackhole", "drop"])
def test_data_and_a_close_are_retransmitted_after_the_heal(ends, kind):
    client, server = ends.pair()
    with ends.link.cut(kind):
        client.sendall(b"request")
        server.sendall(b"reply")
        server.shutdown(socket.SHUT_WR)
        assert_silent(client, server)
    assert receive(server, 7) == b"request"
    assert receive(client, 100) == b"reply"


@pytest.mark.parametrize("kind", ["blackhole", "half_open"])
def test_keepalive_ends_the_wait(ends, kind):
    client, _ = ends.pair()
    enable_keepalive(client)
    with ends.link.cut(kind):
        assert errno_of_reading(client) == errno.ETIMEDOUT


@pytest.mark.parametrize("sender", ["client", "server"])
def test_tcp_user_timeout_ends_the_wait(ends, sender):
    sock = ends.pair()[sender == "server"]
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 300)
    with ends.link.cut():
        sock.sendall(b"anything")
        assert errno_of_reading(sock) == errno.ETIMEDOUT


def test_connecting_times_out_during_drop(ends):
    with ends.link.cut("drop"), pytest.raises(TimeoutError):
        ends.connect(SILENCE_S)
    exchange(*ends.pair())


def test_drop_hides_a_closed_port(ends):
    with ends.link.cut("refuse"):
        with ends.link.cut("drop"), pytest.raises(TimeoutError):
            ends.connect(SILENCE_S)
        with pytest.raises(ConnectionRefusedError):
            ends.connect()


def test_a_new_connection_is_accepted_and_silent_during_blackhole(ends):
    with ends.link.cut("blackhole"):
        client = ends.connect()
        client.sendall(b"request")
        assert_silent(client, ends.listener)
    assert receive(ends.accept(), 7) == b"request"


@pytest.mark.parametrize(("kind", "delivered"), [("blackhole", b""), ("drop", b"request")])
def test_the_request_of_a_closed_socket_stays_lost_only_with_blackhole(ends, kind, delivered):
    client, server = ends.pair()
    with ends.link.cut(kind):
        client.sendall(b"request")
        client.close()
    assert receive(server, 100) == delivered


def test_the_request_of_a_half_closed_socket_is_delivered(ends):
    client, server = ends.pair()
    with ends.link.cut("blackhole"):
        client.sendall(b"request")
        client.shutdown(socket.SHUT_WR)
    assert receive(server, 100) == b"request"


def test_a_connection_abandoned_during_blackhole_never_reaches_the_server(ends):
    with ends.link.cut("blackhole"), ends.connect() as client:
        client.sendall(b"request")
    assert_silent(ends.listener)


@pytest.mark.parametrize("packet", ["data", "keepalive"])
def test_a_lost_reset_is_discovered_with_the_next_packet(ends, packet):
    client, server = ends.pair()
    with ends.link.cut("blackhole"):
        abort(server)
    assert_silent(client)
    if packet == "data":
        client.sendall(b"request")
    else:
        enable_keepalive(client)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 60)
    assert_reset(client)


def test_a_connection_stays_silent_until_the_last_of_two_cuts_is_healed(ends):
    client, server = ends.pair()
    first, second = ends.link.cut("blackhole"), ends.link.cut("drop")
    client.sendall(b"request")
    first.heal()
    server.settimeout(0.5)  # longer than the first retransmission takes
    with pytest.raises(TimeoutError):
        server.recv(1)
    second.heal()
    server.settimeout(60)
    assert receive(server, 7) == b"request"


def test_half_open_connections_stay_silent_until_the_fixture_ends(make_ends, _cutheal_links):  # noqa: PT019
    with ExitStack() as fixture:
        ends = make_ends(lambda address: fixture.enter_context(_cutheal_links().open(address)))
        client, server = ends.pair()
        with ends.link.cut("half_open"):
            exchange(*ends.pair())
            client.sendall(b"request")
        server.sendall(b"reply")
        assert_silent(client, server)
    assert_reset(client)
    assert_reset(server)


def test_without_packet_dropping_nothing_is_forwarded_or_closed_and_the_limit_is_reported(make_ends):
    limits = []
    with (
        closing(ServerLinks(on_limitation=limits.append, drop_packets=False)) as links,
        ExitStack() as fixture,
    ):
        ends = make_ends(lambda address: fixture.enter_context(links.open(address)))
        (patient, its_server), (impatient, other_server), (idle, closing_server) = (
            ends.pair() for _ in "abc"
        )
        with ends.link.cut("blackhole") as fault:
            patient.sendall(b"request")
            impatient.sendall(b"request")
            impatient.close()
            closing_server.close()
            assert_silent(its_server, other_server, idle)
        assert receive(its_server, 7) == b"request"
        assert receive(other_server, 7) == b""
        assert idle.recv(1) == b""
    assert fault.had_no_effect is False
    assert len(limits) == 1
    assert "TCP_USER_TIMEOUT" in limits[0]
