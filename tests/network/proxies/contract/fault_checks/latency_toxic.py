"""The `latency` toxic delays data, and delivers what it holds when it is removed."""

import time
from random import Random

from tests.network.proxies.contract.backend import Server

HOUR_MS = 3_600_000


def one_way_delay_s(
    server: Server, stream: str, *latencies: int, jitter: int = 0, existing: bool = False
) -> float:
    """Return how long a message takes through a chain of latency toxics."""
    route = server.new_route()
    earlier = route.connect_and_check() if existing else None
    for number, latency in enumerate(latencies):
        server.add_toxic("latency", stream, name=f"t{number}", latency=latency, jitter=jitter)
    connection = earlier or route.connect_through()
    sender, receiver = connection.sender_and_receiver(stream)
    started_at = time.monotonic()
    sender.send(b"late")
    receiver.expect(b"late")
    return time.monotonic() - started_at


def delays_data_in_each_direction(server: Server) -> None:
    """TestUpstreamLatency and TestDownstreamLatency, also on an existing connection."""
    for stream, existing in (("upstream", False), ("downstream", False), ("upstream", True)):
        assert one_way_delay_s(server, stream, 250, existing=existing) >= 0.25
        server.request_ok("DELETE", "/proxies/p")


def two_delays_add_up(server: Server) -> None:
    """TestTwoLatencyToxics. Toxiproxy subtracts from the second delay the time queued before the first."""
    assert one_way_delay_s(server, "downstream", 300, 300) >= 0.45


def jitter_is_bounded(server: Server) -> None:
    """TestFullstreamLatencyEven and its siblings."""
    assert one_way_delay_s(server, "upstream", 300, jitter=50) >= 0.25


def does_not_delay_the_other_direction(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("latency", "upstream", latency=HOUR_MS)
    connection = route.connect_through()
    connection.client.send(b"held")
    connection.expect_reply(b"passes")
    connection.upstream.expect_silence()


def delays_messages_concurrently(server: Server) -> None:
    """TestLatencyToxicBandwidth. Twenty messages at 0.5 s each do not take ten seconds."""
    route = server.new_route()
    server.add_toxic("latency", "upstream", latency=500)
    connection = route.connect_through()
    started_at = time.monotonic()
    for number in range(20):
        connection.client.send(bytes([number]) * 1000)
    for number in range(20):
        connection.upstream.expect(bytes([number]) * 1000)
    assert 0.5 <= time.monotonic() - started_at < 8


def removal_reset_and_update_deliver_held_data(server: Server) -> None:
    """TestNoDataDropped. All data arrives in order, and the connection stays open."""
    messages = [bytes([number]) * 100 for number in range(50)]
    for heal in (
        server.remove_toxic,
        lambda: server.request_ok("POST", "/reset"),
        lambda: server.update_toxic(attributes={"latency": 0}),
        lambda: server.update_toxic(toxicity=0),
    ):
        connection = server.new_route().connect_and_check()
        server.add_toxic("latency", "upstream", latency=HOUR_MS)
        for data in messages:
            connection.client.send(data)
        connection.upstream.expect_silence()
        heal()
        connection.upstream.expect(b"".join(messages))
        connection.expect_round_trip()
        server.request_ok("DELETE", "/proxies/p")


def two_megabytes_can_be_held(server: Server) -> None:
    """Up to 1,024 chunks can be queued per connection."""
    connection = server.new_route().connect_and_check()
    server.add_toxic("latency", "upstream", latency=HOUR_MS)
    data = Random(6).randbytes(2_000_000)
    connection.client.send(data)
    connection.upstream.expect_silence()
    server.remove_toxic()
    connection.upstream.expect(data)


def a_close_waits_behind_held_data(server: Server) -> None:
    """TestLatencyToxicCloseRace."""
    route = server.new_route()
    server.add_toxic("latency", "upstream", latency=300)
    connection = route.connect_through()
    started_at = time.monotonic()
    connection.client.send(b"last words")
    connection.client.close()
    connection.upstream.expect(b"last words")
    connection.upstream.expect_eof()
    assert time.monotonic() - started_at >= 0.3


def held_data_is_delivered_after_the_client_has_closed(server: Server) -> None:
    connection = server.new_route().connect_and_check()
    server.add_toxic("latency", "upstream", latency=HOUR_MS)
    connection.client.send(b"abandoned")
    connection.client.close()
    connection.upstream.expect_silence()
    server.remove_toxic()
    connection.upstream.expect(b"abandoned")
    connection.upstream.expect_eof()
