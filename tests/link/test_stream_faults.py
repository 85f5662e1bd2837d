"""Faults on the whole link that lose, delay, throttle or truncate data, or close connections."""

import asyncio
import threading
from contextlib import suppress

import pytest

from cutheal import ConditionNotMet, Cut
from cutheal.execution.clock import monotonic
from cutheal.harness.machine.waits.waiting import wait_for
from tests.link.ends import DEADLINE_S, assert_reset, assert_silent, exchange, passes, receive


def seconds_to_pass(sender, receiver, data):
    start = monotonic()
    passes(sender, receiver, data)
    return monotonic() - start


@pytest.mark.parametrize("kind", ["lose_requests", "lose_replies"])
def test_the_heal_resets_only_the_connection_that_lost_data(ends, kind):
    (client, server), idle = ends.pair(), ends.pair()
    sender, receiver = (client, server) if kind == "lose_requests" else (server, client)
    with ends.link.cut(kind):
        passes(receiver, sender, b"the other direction works")
        sender.sendall(b"lost")
        assert_silent(receiver)
    assert_reset(client)
    assert server.recv(1) == b""
    exchange(*idle)


def test_a_close_behind_a_lost_reply_is_lost_too(ends):
    client, server = ends.pair()
    with ends.link.cut("lose_replies"):
        server.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
        server.close()
        assert_silent(client)


@pytest.mark.needs_linux
def test_a_request_is_lost_exactly_if_it_is_sent_inside_the_block(ends):
    for _ in range(30):
        client, server = ends.pair()
        client.sendall(b"before")
        with ends.link.cut("lose_requests"):
            client.sendall(b"inside")
        assert receive(server, 100) == b"before"


def test_hold_delivers_everything_at_the_heal_even_from_a_closed_socket(ends):
    client, server = ends.pair()
    with ends.link.cut("hold"):
        client.sendall(b"late duplicate")
        client.close()
        assert_silent(server)
    assert receive(server, 100) == b"late duplicate"


def test_refuse_closes_open_connections_and_refuses_new_ones(ends):
    client, server = ends.pair()
    with ends.link.cut("refuse"):
        assert client.recv(1) == server.recv(1) == b""
        with pytest.raises(ConnectionRefusedError):
            ends.connect()
    exchange(*ends.pair())


def test_reset_closes_open_connections_and_resets_new_ones_at_their_first_bytes(ends):
    old, _ = ends.pair()
    with ends.link.cut("reset"):
        assert old.recv(1) == b""
        client, server = ends.connect(), ends.accept()
        passes(server, client, b"greeting")
        client.sendall(b"request")
        assert_reset(client)
        assert server.recv(1) == b""


@pytest.mark.parametrize(
    ("cut", "direction", "slowed"),
    [
        ("slow(3600000)", None, "requests"),
        ("slow(3600000)", "replies", "replies"),
        ("hold", "requests", "requests"),
        ("rate(1)", None, "replies"),
        ("rate(1)", "requests", "requests"),
    ],
)
def test_a_delay_acts_in_one_direction_and_ends_with_the_heal(ends, cut, direction, slowed):
    sender, receiver = ends.pair()[:: 1 if slowed == "requests" else -1]
    data = bytes(200_000)  # takes 200 s at 1 kB/s
    with ends.link.cut(cut, direction=direction):
        passes(receiver, sender, data)
        sender.sendall(data)
        receiver.settimeout(0.05)
        early = b""
        with suppress(TimeoutError):
            early = receiver.recv(len(data))
        assert len(early) < len(data) // 2
    receiver.settimeout(DEADLINE_S)
    assert early + receive(receiver, len(data) - len(early)) == data


@pytest.mark.parametrize(
    ("cut", "size_bytes"), [("slow(150,50)", 1), ("rate(100)", 12_000), ("slice(10,50000)", 30)]
)
def test_both_directions_take_at_least_as_long_as_the_cut_says(ends, cut, size_bytes):
    client, server = ends.pair()
    with ends.link.cut(cut, direction="both"):
        assert seconds_to_pass(client, server, bytes(size_bytes)) >= 0.1
        assert seconds_to_pass(server, client, bytes(size_bytes)) >= 0.1


def test_slow_close_delays_only_the_close(ends):
    client, server = ends.pair()
    with ends.link.cut(Cut.slow_close(3_600_000)):
        passes(server, client, b"reply")
        server.close()
        assert_silent(client)
    assert client.recv(1) == b""


def test_cut_after_truncates_the_replies(ends):
    client, server = ends.pair()
    with ends.link.cut("cut_after(6)"):
        passes(server, client, b"1234")
        server.sendall(b"56789")
        assert receive(client, 100) == b"56"


def test_a_flapping_link_goes_down_and_up_until_it_is_healed(ends):
    def is_up():
        try:
            ends.connect().close()
        except ConnectionError:
            return False
        return True

    with ends.link.flap("refuse", down_s=0.1, up_s=0.1):
        for expected in (False, True, False, True, False):
            wait_for(
                f"is_up() to be {expected}", is_up, lambda seen, wanted=expected: seen is wanted, DEADLINE_S
            )
    client = ends.connect()
    assert_silent(client, client, client)  # three periods


def test_the_matrix_shows_the_active_cuts(ends):
    codes = []
    for kind in ("lose_replies", "refuse", "drop", "half_open"):
        with ends.link.cut(kind):
            codes += [cell.reading.code for cell in ends.link.matrix()]
    assert codes == ["(oos)", "(rrr/ccc)", "(sss)", "(ooo/sss)"]


@pytest.fixture
def pooled():
    """Connections of an application that outlives the test. It is requested first, so it ends last."""
    pairs = []
    yield pairs
    for client, server in pairs:
        exchange(client, server)


def test_a_cut_that_a_test_leaves_active_is_healed_for_the_next(make_ends, pooled, link):
    ends = make_ends(link)
    pooled.append(ends.pair())
    ends.link.cut("hold")


def test_wait_until_names_the_active_cuts_and_ends_when_the_client_recovers(ends):
    def can_connect():
        ends.connect().close()
        return True

    with ends.link.cut("refuse"):
        with pytest.raises(ConditionNotMet, match=rf"(?s)refused.*{ends.link.server} \(refuse\)"):
            ends.link.wait_until(can_connect, True, within_real_s=0.01)
        healing = threading.Timer(0.05, ends.link.heal)
        healing.start()
        assert ends.link.wait_until(can_connect, True, within_real_s=DEADLINE_S)
        healing.join()


def test_a_coroutine_that_hangs_does_not_outlast_the_wait(ends):
    async def read_greeting():
        reader, writer = await asyncio.open_connection(ends.link.host, ends.link.port)
        try:
            return await reader.read(1)
        finally:
            writer.close()

    async def in_an_async_test():
        async with ends.link.cut():
            with pytest.raises(ConditionNotMet):
                await ends.link.until(read_greeting, b"", within_real_s=0.1)

    with ends.link.cut(), pytest.raises(ConditionNotMet):
        ends.link.wait_until(read_greeting, b"", within_real_s=0.1)
    asyncio.run(in_an_async_test())


def test_latency_delays_the_first_bytes_but_not_connecting(ends):
    """The guide lists this among the differences from a real network."""
    with ends.link.cut("slow(3600000)", direction="both"):
        ends.connect().sendall(b"PING")
        assert_silent(ends.accept())
