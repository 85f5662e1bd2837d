"""The `bandwidth` toxic limits each direction of each connection, in units of 1,000 bytes per second."""

import time

from tests.network.proxies.contract.backend import Connection, Server

DATA = bytes(range(256)) * 400


def throttled(server: Server, rate: int, *, existing: bool = False) -> Connection:
    """Return a connection with 102 kB queued towards the upstream at this rate."""
    route = server.new_route()
    earlier = route.connect_and_check() if existing else None
    server.add_toxic("bandwidth", "upstream", rate=rate)
    connection = earlier or route.connect_through()
    connection.client.send(DATA)
    return connection


def limits_throughput(server: Server) -> None:
    """TestBandwidthToxic: 102 kB at 200 kB/s, on a new and on an existing connection."""
    for existing in (False, True):
        started_at = time.monotonic()
        throttled(server, 200, existing=existing).upstream.expect(DATA)
        assert time.monotonic() - started_at >= 0.8 * len(DATA) / 200_000
        server.request_ok("DELETE", "/proxies/p")


def releases_data_every_100_ms(server: Server) -> None:
    """One byte more than two portions arrives with the third."""
    connection = throttled(server, 20)
    started_at = time.monotonic()
    connection.upstream.read_exactly(2 * 2000 + 1)
    assert time.monotonic() - started_at >= 0.2


def does_not_limit_the_other_direction(server: Server) -> None:
    started_at = time.monotonic()
    connection = throttled(server, 1)
    connection.expect_reply(b"passes")
    connection.upstream.read_exactly(300)
    assert time.monotonic() - started_at >= 0.2
    server.remove_toxic()
    connection.upstream.expect(DATA[300:])


def removal_delivers_the_rest(server: Server) -> None:
    connection = throttled(server, 1)
    started_at = time.monotonic()
    connection.upstream.read_exactly(200)
    assert time.monotonic() - started_at >= 0.1
    server.remove_toxic()
    connection.upstream.expect(DATA[200:])
    connection.expect_round_trip()


def an_update_applies_to_queued_data(server: Server) -> None:
    """The update is sent between two portions, to avoid a race in Toxiproxy 2.12.

    It reads the rate twice while it sends a portion. A higher rate in between loses data, and a rate that
    exceeds the queued data can crash it.
    """
    connection = throttled(server, 1, existing=True)
    started_at = time.monotonic()
    connection.upstream.read_exactly(200)
    assert time.monotonic() - started_at >= 0.1
    received = 200 + len(connection.upstream.read_until_silent(0.03))
    server.update_toxic(attributes={"rate": 100})
    connection.upstream.expect(DATA[received:])


def rate_0_holds_everything(server: Server) -> None:
    """This is true up to Toxiproxy 2.12. From 2.13 on, a rate of 0 means unlimited."""
    connection = throttled(server, 0, existing=True)
    connection.upstream.expect_silence(0.3)
    server.remove_toxic()
    connection.upstream.expect(DATA)
    connection.expect_round_trip()


def a_close_waits_behind_queued_data(server: Server) -> None:
    started_at = time.monotonic()
    connection = throttled(server, 200)
    connection.client.close()
    connection.upstream.expect(DATA)
    connection.upstream.expect_eof()
    assert time.monotonic() - started_at >= 0.8 * len(DATA) / 200_000


def limits_each_connection_separately(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("bandwidth", "upstream", rate=2)
    clogged, other = route.connect_through(), route.connect_through()
    clogged.client.send(DATA)
    started_at = time.monotonic()
    other.client.send(bytes(1000))
    other.upstream.expect(bytes(1000))
    assert time.monotonic() - started_at >= 0.4
