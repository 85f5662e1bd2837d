"""The `slicer` toxic splits data into slices, and pauses after each."""

import time

from tests.network.proxies.contract.backend import Connection, Server

MESSAGE = bytes(range(64))


def sliced(server: Server, *, existing: bool = False, **attributes: int) -> Connection:
    """Return a connection on which 64 bytes are being sliced towards the upstream."""
    route = server.new_route()
    earlier = route.connect_and_check() if existing else None
    server.add_toxic("slicer", "upstream", **attributes)
    connection = earlier or route.connect_through()
    connection.client.send(MESSAGE)
    return connection


def delivers_all_slices_in_order_with_pauses(server: Server) -> None:
    """TestSlicerToxicZeroSizeVariation."""
    for existing in (False, True):
        started_at = time.monotonic()
        connection = sliced(server, existing=existing, average_size=16, delay=150_000)
        first = connection.upstream.read_some()
        assert len(first) < len(MESSAGE), first
        connection.upstream.expect(MESSAGE[len(first) :])
        assert time.monotonic() - started_at >= 3 * 0.15
        server.request_ok("DELETE", "/proxies/p")


def size_variation_loses_no_data(server: Server) -> None:
    """TestSlicerToxic."""
    connection = sliced(server, average_size=10, size_variation=4, delay=20_000)
    first = connection.upstream.read_some()
    assert len(first) < len(MESSAGE), first
    connection.upstream.expect(MESSAGE[len(first) :])


def removal_delivers_the_rest(server: Server) -> None:
    connection = sliced(server, average_size=16, delay=3_600_000_000)
    connection.upstream.expect(MESSAGE[:16])
    connection.upstream.expect_silence()
    server.remove_toxic()
    connection.upstream.expect(MESSAGE[16:])
    connection.expect_round_trip()


def an_update_delivers_the_rest(server: Server) -> None:
    connection = sliced(server, average_size=16, delay=3_600_000_000)
    connection.upstream.expect(MESSAGE[:16])
    connection.upstream.expect_silence()
    server.update_toxic(attributes={"delay": 0, "average_size": 100})
    connection.upstream.expect(MESSAGE[16:])
    connection.expect_round_trip()


def a_message_of_the_average_size_is_not_split(server: Server) -> None:
    """The pause after it still delays the next message."""
    connection = sliced(server, average_size=64, delay=300_000)
    started_at = time.monotonic()
    connection.upstream.expect(MESSAGE)
    connection.expect_request(b"next")
    assert time.monotonic() - started_at >= 0.2
