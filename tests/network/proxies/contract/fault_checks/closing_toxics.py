"""The toxics that affect how connections close: `slow_close`, `limit_data` and `reset_peer`."""

import time
from itertools import product

from tests.network.proxies.contract.backend import Connection, Server

HOUR_MS = 3_600_000


def limited(server: Server, limit: int, *, existing: bool = False) -> Connection:
    route = server.new_route()
    earlier = route.connect_and_check() if existing else None
    server.add_toxic("limit_data", "upstream", bytes=limit)
    return earlier or route.connect_through()


def expect_closed(connection: Connection) -> None:
    connection.upstream.expect_eof()
    connection.client.expect_eof_or_reset()


def slow_close_delays_the_close_but_not_data(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("slow_close", "upstream", delay=300)
    connection = route.connect_and_check()
    started_at = time.monotonic()
    connection.client.send(b"at once")
    connection.client.close()
    connection.upstream.expect(b"at once")
    connection.upstream.expect_eof()
    assert time.monotonic() - started_at >= 0.3


def slow_close_releases_the_close_on_removal_or_update(server: Server) -> None:
    for end in ("removal", "update"):
        connection = server.new_route().connect_and_check()
        server.add_toxic("slow_close", "upstream", delay=HOUR_MS)
        connection.client.close()
        connection.upstream.expect_silence()
        if end == "removal":
            server.remove_toxic()
        else:
            server.update_toxic(attributes={"delay": 0})
        connection.upstream.expect_eof()
        server.request_ok("DELETE", "/proxies/p")


def slow_close_keeps_the_other_direction_open(server: Server) -> None:
    connection = server.new_route().connect_and_check()
    server.add_toxic("slow_close", "upstream", delay=HOUR_MS)
    connection.client.half_close()
    connection.upstream.expect_silence()
    connection.expect_reply(b"still heard")


def limit_data_truncates_and_closes(server: Server) -> None:
    """TestLimitDataToxicSecondChunkWouldOverflowLimit."""
    connection = limited(server, 10)
    connection.expect_request(b"012345")
    connection.expect_request(b"6789abcdef", received=b"6789")
    expect_closed(connection)


def limit_data_closes_with_the_last_byte(server: Server) -> None:
    """TestLimitDataToxicMultipleChunksMatchThanLimit. The other direction does not count."""
    connection = limited(server, 4)
    connection.expect_request(b"01")
    connection.expect_reply(b"more than four")
    connection.expect_request(b"23")
    expect_closed(connection)


def limit_data_of_0_closes_on_the_first_byte(server: Server) -> None:
    """TestLimitDataToxicLimitIsSetToZero. A negative limit acts like 0."""
    for limit in (0, -5):
        connection = limited(server, limit, existing=True)
        connection.expect_reply(b"lives")
        connection.client.send(b"x")
        expect_closed(connection)
        server.request_ok("DELETE", "/proxies/p")


def limit_data_counts_per_connection(server: Server) -> None:
    """The count starts when the toxic is added."""
    route = server.new_route()
    earlier = route.connect_and_check()
    server.add_toxic("limit_data", "upstream", bytes=4)
    for connection in (earlier, route.connect_through(), route.connect_through()):
        connection.expect_request(b"012345", received=b"0123")
        expect_closed(connection)


def limit_data_keeps_its_count_across_updates(server: Server) -> None:
    """TestLimitDataToxicMayBeRestarted and TestLimitDataToxicMayBeInterrupted."""
    connection = limited(server, 4)
    connection.expect_request(b"012")
    server.update_toxic(attributes={"bytes": 6})
    connection.expect_request(b"3456789", received=b"345")
    expect_closed(connection)


def limit_data_lowered_below_its_count_closes_on_the_next_byte(server: Server) -> None:
    """Toxiproxy checks the limit just after it forwards a chunk, which could race with the update.

    The first update waits for that check, so the second one is safe.
    """
    connection = limited(server, 100)
    connection.expect_request(b"0123456789")
    server.update_toxic(attributes={"bytes": 99})
    server.update_toxic(attributes={"bytes": 5})
    connection.expect_reply(b"lives")
    connection.client.send(b"x")
    expect_closed(connection)


def limit_data_stops_counting_when_removed(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("limit_data", "upstream", bytes=4)
    ended, living = route.connect_through(), route.connect_through()
    ended.expect_request(b"01234", received=b"0123")
    expect_closed(ended)
    living.expect_request(b"012")
    server.remove_toxic()
    living.expect_request(b"3456789")


def reset_peer_resets_both_sides_after_the_first_byte(server: Server) -> None:
    """TestResetToxicNoTimeout, TestResetToxicWithTimeout and their downstream variant."""
    for stream, timeout in product(("upstream", "downstream"), (0, 250)):
        route = server.new_route()
        server.add_toxic("reset_peer", stream, timeout=timeout)
        connection = route.connect_through()
        sender, receiver = connection.sender_and_receiver(stream)
        started_at = time.monotonic()
        sender.send(b"reset me")
        sender.expect_reset()
        receiver.expect_reset()
        assert time.monotonic() - started_at >= timeout / 1000
        server.request_ok("DELETE", "/proxies/p")


def reset_peer_turns_a_close_into_a_reset(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("reset_peer", "upstream")
    connection = route.connect_through()
    connection.client.close()
    connection.upstream.expect_reset()


def reset_peer_closes_older_connections_without_a_reset(server: Server) -> None:
    connection = server.new_route().connect_and_check()
    server.add_toxic("reset_peer", "upstream")
    connection.client.send(b"lost")
    connection.expect_both_closed()


def reset_peer_still_causes_resets_after_its_removal(server: Server) -> None:
    """Connections that were opened under the toxic keep their SO_LINGER."""
    route = server.new_route()
    server.add_toxic("reset_peer", "upstream")
    connection = route.connect_through()
    connection.expect_reply(b"set up")
    server.remove_toxic()
    connection.expect_round_trip()
    server.update_proxy(enabled=False)
    connection.client.expect_reset()
    connection.upstream.expect_reset()


def reset_peer_with_toxicity_0_turns_closes_into_resets(server: Server) -> None:
    """Data passes, so this can be used to reset all connections of a proxy at once."""
    route = server.new_route()
    server.add_toxic("reset_peer", toxicity=0)
    connection = route.connect_and_check()
    server.update_proxy(enabled=False)
    connection.client.expect_reset()
    connection.upstream.expect_reset()
