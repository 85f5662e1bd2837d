"""The `timeout` toxic drops all data, and optionally closes an idle connection."""

import time

from tests.network.proxies.contract.backend import Server


def drops_one_direction_on_old_and_new_connections(server: Server) -> None:
    """A timeout of 0 or below never closes the connection."""
    for stream, timeout in (("upstream", 0), ("downstream", 0), ("upstream", -5)):
        route = server.new_route()
        earlier = route.connect_and_check()
        server.add_toxic("timeout", stream, timeout=timeout)
        for connection in (earlier, route.connect_through()):
            sender, receiver = connection.sender_and_receiver(stream)
            sender.send(b"lost")
            receiver.expect_silence()
            receiver.send(b"found")
            sender.expect(b"found")
        server.request_ok("DELETE", "/proxies/p")


def applies_no_backpressure(server: Server) -> None:
    connection = server.new_route().connect_and_check()
    server.add_toxic("timeout", "upstream", timeout=0)
    connection.client.send(bytes(8_000_000))
    connection.upstream.expect_silence()


def forwards_a_close_but_not_the_data_before_it(server: Server) -> None:
    route = server.new_route()
    connection = route.connect_and_check()
    server.add_toxic("timeout", "upstream", timeout=0)
    connection.client.send(b"lost")
    connection.client.close()
    connection.upstream.expect_eof()


def removal_closes_all_connections(server: Server) -> None:
    """TestTimeoutToxicClosesConnectionOnRemove. A client with unread data may see a reset."""
    route = server.new_route()
    idle, busy = route.connect_and_check(), route.connect_and_check()
    server.add_toxic("timeout", "upstream", timeout=0)
    busy.client.send(b"lost")
    server.remove_toxic()
    idle.client.expect_eof()
    busy.client.expect_eof_or_reset()
    for connection in (idle, busy):
        connection.upstream.expect_eof()
    route.connect_and_check()


def api_reset_closes_even_unaffected_connections(server: Server) -> None:
    """`POST /reset` removes the toxic, which closes connections that its toxicity had spared."""
    route = server.new_route()
    connection = route.connect_and_check()
    server.add_toxic("timeout", toxicity=0, timeout=0)
    connection.expect_round_trip()
    server.request_ok("POST", "/reset")
    connection.expect_both_closed()
    route.connect_and_check()


def removal_does_not_affect_other_proxies(server: Server) -> None:
    listener = server.listener()
    mine, other = (
        server.add_proxy(upstream=listener.address),
        server.add_proxy("q", upstream=listener.address),
    )
    ended, connection = server.connect_and_check(mine, listener), server.connect_and_check(other, listener)
    for proxy in ("p", "q"):
        server.add_toxic("timeout", "upstream", proxy=proxy, timeout=0)
    server.remove_toxic()
    ended.client.expect_eof()
    connection.expect_request_blocked(b"lost")
    connection.expect_reply(b"found")


def closes_both_sides_after_the_timeout(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("timeout", "upstream", timeout=300)
    started_at = time.monotonic()
    connection = route.connect_through()
    connection.client.send(b"lost")
    connection.expect_both_closed()
    assert time.monotonic() - started_at >= 0.3


def closes_connections_that_never_sent_data(server: Server) -> None:
    route = server.new_route()
    earlier = route.connect_and_check()
    server.add_toxic("timeout", "upstream", timeout=300)
    for connection in (earlier, route.connect_through()):
        connection.expect_both_closed()


def data_restarts_the_timeout(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("timeout", "upstream", timeout=1000)
    connection = route.connect_through()
    connection.client.expect_silence(0.2)
    sent_at = time.monotonic()
    connection.client.send(b"lost")
    connection.upstream.expect_eof()
    assert time.monotonic() - sent_at >= 1.0


def an_update_applies_a_new_timeout_without_closing(server: Server) -> None:
    connection = server.new_route().connect_and_check()
    server.add_toxic("timeout", "upstream", timeout=0)
    server.update_toxic(attributes={"timeout": 3_600_000})
    connection.expect_reply(b"still there")
    server.update_toxic(attributes={"timeout": 50})
    connection.expect_both_closed()


def an_earlier_toxic_can_be_removed(server: Server) -> None:
    """TestTimeoutToxicDoesNotCauseHang, with data in flight between the two toxics."""
    connection = server.new_route().connect_and_check()
    server.add_toxic("latency", "upstream", latency=10)
    server.add_toxic("timeout", "upstream", name="hole", timeout=0)
    for _ in range(5):
        connection.expect_request_blocked(b"hello")
    server.remove_toxic()
    connection.expect_request_blocked(b"lost still")


def a_following_slow_close_hides_the_close_too(server: Server) -> None:
    """This is the closest that Toxiproxy gets to a silent network."""
    connection = server.new_route().connect_and_check()
    server.add_toxic("timeout", "upstream", timeout=0)
    server.add_toxic("slow_close", "upstream", name="slow", delay=3_600_000)
    connection.client.send(b"lost")
    connection.client.close()
    connection.upstream.expect_silence()
