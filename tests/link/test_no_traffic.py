"""A cut that affected no traffic is noticed, and one that did is never accused of that."""

import socket
from contextlib import suppress
from itertools import product

import pytest

from tests.link.ends import SILENCE_S, abort, assert_silent, exchange
from tests.observations import failed_tests

pytestmark = pytest.mark.usefixtures("needs_packet_drop")

KINDS = ["blackhole", "drop", "half_open", "hold", "slow(10)", "lose_requests", "reset", "refuse"]


@pytest.mark.parametrize(
    ("kind", "idle_client"),
    [*product([*KINDS[:-2], "lose_replies", "rate(1)"], ["waits", "closes", "aborts"]), ("reset", "waits")],
)
def test_an_idle_connection_is_not_traffic(ends, kind, idle_client):
    client, server = ends.pair()
    for _ in range(20):  # from now on, the kernel delays its ACKs
        exchange(client, server)
    with ends.link.cut(kind) as fault:
        if idle_client == "waits":
            assert_silent(ends.listener)
        else:
            client.close() if idle_client == "closes" else abort(client)
    assert fault.had_no_effect


@pytest.mark.parametrize("kind", ["reset", "refuse"])
@pytest.mark.parametrize("closes", [False, True])
def test_disconnecting_a_client_that_waits_for_messages_is_an_effect(ends, kind, closes):
    client, _ = ends.pair()
    with ends.link.cut(kind) as fault:
        assert client.recv(1) == b""
        if closes:
            client.close()
    assert fault.had_no_effect is False


def test_refusing_nobody_is_not_traffic(ends):
    """Any failed blocking connect() on this machine makes one attempt indeterminate, so there are many."""
    verdicts = set()
    with socket.socket() as other_port:
        other_port.bind(("127.0.0.1", 0))
        for _ in range(20):
            ends.pair()
            with ends.link.cut("refuse") as fault, pytest.raises(ConnectionRefusedError):
                socket.create_connection(other_port.getsockname(), timeout=60)
            verdicts.add(fault.had_no_effect)
    assert verdicts - {None} == {True}


@pytest.mark.parametrize("kind", KINDS)
def test_a_request_on_an_open_connection_is_traffic(ends, kind):
    client, _ = ends.pair()
    with ends.link.cut(kind) as fault:
        client.sendall(b"request")
    assert fault.had_no_effect is False


@pytest.mark.parametrize("kind", ["blackhole", "half_open", "hold", "lose_replies", "rate(1)"])
def test_a_message_from_the_server_is_traffic(ends, kind):
    _, server = ends.pair()
    with ends.link.cut(kind) as fault:
        server.sendall(b"news")
    assert fault.had_no_effect is False


@pytest.mark.parametrize("kind", ["blackhole", "drop", "refuse"])
@pytest.mark.parametrize("style", ["with a timeout", "still open"])
def test_an_attempt_to_connect_is_never_reported_as_no_traffic(ends, kind, style):
    with socket.socket() as client, ends.link.cut(kind) as fault, suppress(OSError):
        if style == "with a timeout":
            ends.connect(SILENCE_S)
        else:
            client.setblocking(kind == "refuse")
            client.connect((ends.link.host, ends.link.port))
    assert not fault.had_no_effect


PROJECT = """
import socket, threading
import pytest

@pytest.fixture
def server(link):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield link(listener.getsockname())

def test_bypassed(server):
    with server.cut("blackhole"):
        host, port = server.server.split(":")
        socket.create_connection((host, int(port))).close()

def test_left_active(server):
    server.cut("hold")

@pytest.mark.parametrize("heals", [False, True])
def test_used_late(server, heals):
    server.cut("blackhole")
    threading.Timer(0.5, lambda: socket.create_connection((server.host, server.port)).close()).start()
    if heals:
        server.heal()

def test_used(server):
    with server.cut("blackhole"):
        socket.create_connection((server.host, server.port)).close()

@pytest.mark.parametrize(
    "kind, later", [("reset", "sends"), ("reset", "reconnects"), ("half_open", "sends"), ("reset", "idles")]
)
def test_broken(server, kind, later):
    with socket.create_connection((server.host, server.port)) as client:
        with server.cut(kind):
            pass
        if later == "sends":
            client.sendall(b"PING")
    if later == "reconnects":
        socket.create_connection((server.host, server.port)).close()
"""


@pytest.mark.slow
def test_a_cut_that_affects_no_traffic_even_after_a_wait_fails_its_test(inner):
    result = inner("-rf", test=PROJECT)
    assert failed_tests(result) == {"test_bypassed", "test_left_active", "test_broken[reset-idles]"}
    result.assert_outcomes(passed=6, failed=3)
