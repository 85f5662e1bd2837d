"""Plain forwarding of data and closes, and the API calls that close connections."""

from random import Random

from tests.network.proxies.contract.backend import Server
from tests.network.proxies.contract.peers import Peer, assert_refused

LOAD_BYTES = 3_000_000


def random_payload(seed: int, size: int = LOAD_BYTES) -> bytes:
    """Return bytes in which a lost, duplicated or reordered piece would be noticed."""
    return Random(seed).randbytes(size)


def transfer(sender: Peer, receiver: Peer, data: bytes) -> None:
    """Send more than the buffers hold, by receiving each piece before sending the next."""
    for start in range(0, len(data), 50_000):
        piece = data[start : start + 50_000]
        sender.send(piece)
        receiver.expect(piece)


def forwards_messages_both_ways(server: Server) -> None:
    """TestProxySimpleMessage. The connection stays open."""
    connection = server.new_route().connect_and_check()
    for _ in range(3):
        connection.expect_round_trip()
    connection.client.expect_silence()


def forwards_megabytes_in_order(server: Server) -> None:
    """TestProxyBigMessage and TestProxyTwoPartMessage."""
    connection = server.new_route().connect_through()
    transfer(connection.client, connection.upstream, random_payload(1))
    transfer(connection.upstream, connection.client, random_payload(2))


def forwards_a_close_after_the_data(server: Server) -> None:
    route = server.new_route()
    connection = route.connect_and_check()
    connection.client.send(b"last words")
    connection.client.close()
    assert connection.upstream.read_until_eof() == b"last words"
    connection = route.connect_and_check()
    connection.upstream.send(random_payload(3, 100_000))
    connection.upstream.close()
    assert connection.client.read_until_eof() == random_payload(3, 100_000)


def a_half_close_closes_both_directions(server: Server) -> None:
    route = server.new_route()
    connection = route.connect_and_check()
    connection.client.half_close()
    connection.expect_both_closed()
    connection = route.connect_and_check()
    connection.upstream.half_close()
    connection.expect_both_closed()


def a_reset_is_forwarded_as_an_eof(server: Server) -> None:
    route = server.new_route()
    connection = route.connect_and_check()
    connection.client.close_with_reset()
    connection.upstream.expect_eof()
    connection = route.connect_and_check()
    connection.upstream.close_with_reset()
    connection.client.expect_eof()


def an_unreachable_upstream_closes_the_accepted_client(server: Server) -> None:
    """TestProxyToDownUpstream. A client that has sent data may see a reset."""
    for upstream in (server.reserve(), "no port at all", "127.0.0.1:99999"):
        listen = server.add_proxy(upstream=upstream)
        server.connect(listen).expect_eof()
        sender = server.connect(listen)
        sender.send(b"anybody there?")
        sender.expect_eof_or_reset()
        server.request_ok("DELETE", "/proxies/p")


def connects_to_the_upstream_once_per_client(server: Server) -> None:
    listener = server.listener()
    listen = server.add_proxy(upstream=server.reserve())
    server.connect(listen).expect_eof()
    server.update_proxy(upstream=listener.address)
    server.connect_and_check(listen, listener)


def closing_one_connection_does_not_affect_others(server: Server) -> None:
    route = server.new_route()
    first, second = route.connect_and_check(), route.connect_and_check()
    first.client.close()
    first.upstream.expect_eof()
    second.expect_round_trip()


def deleting_a_proxy_closes_its_connections_and_port(server: Server) -> None:
    route = server.new_route()
    connections = [route.connect_and_check() for _ in range(5)]
    server.request_ok("DELETE", "/proxies/p")
    for connection in connections:
        connection.expect_both_closed()
    assert_refused(route.listen)


def changing_the_upstream_closes_open_connections(server: Server) -> None:
    """TestProxyUpdate. The same holds for `/populate`."""
    first, second, third = (server.listener() for _ in range(3))
    listen = server.add_proxy(upstream=first.address)
    connection = server.connect_and_check(listen, first)
    server.update_proxy(upstream=second.address)
    connection.expect_both_closed()
    connection = server.connect_and_check(listen, second)
    server.request_ok("POST", "/populate", [{"name": "p", "listen": listen, "upstream": third.address}])
    connection.client.expect_eof()
    server.connect_and_check(listen, third)


def changing_the_port_closes_open_connections(server: Server) -> None:
    listener = server.listener()
    first, second = server.ports.reserve(2)
    connection = server.connect_and_check(server.add_proxy(upstream=listener.address, listen=first), listener)
    server.update_proxy(listen=second)
    connection.client.expect_eof()
    assert_refused(first)
    server.connect_and_check(second, listener)


def calls_that_change_nothing_close_nothing(server: Server) -> None:
    route = server.new_route()
    connection = route.connect_and_check()
    entry = {"name": "p", "listen": route.listen, "upstream": route.upstream}
    for body in ({}, {"enabled": True}, entry, {"listen": route.listen.replace("127.0.0.1", "localhost")}):
        server.request_ok("PATCH", "/proxies/p", body)
    server.request_ok("POST", "/populate", [entry, entry | {"enabled": False}])
    server.request_ok("POST", "/reset")
    connection.expect_round_trip()


def toxics_without_an_effect_forward_data_and_closes(server: Server) -> None:
    route = server.new_route()
    connection = route.connect_and_check()
    for stream in ("upstream", "downstream"):
        server.add_toxic("noop", stream, name=f"noop {stream}")
        server.add_toxic("timeout", stream, name=f"never {stream}", toxicity=0)
        server.add_toxic("latency", stream, name=f"late {stream}", latency=-1000)
        server.add_toxic("slow_close", stream, name=f"slow {stream}")
        connection.expect_round_trip()
    transfer(connection.client, connection.upstream, random_payload(4, 200_000))
    connection.client.close()
    connection.upstream.expect_eof()


def no_data_is_lost_while_toxics_are_added_and_removed(server: Server) -> None:
    """TestNoDataDropped, TestToxicAddRemove and TestPersistentConnections."""
    connection = server.new_route().connect_and_check()
    data = random_payload(5, 1_000_000)
    pieces = [data[start : start + 10_000] for start in range(0, len(data), 10_000)]
    for number, piece in enumerate(pieces):
        connection.client.send(piece)
        match number % 4:
            case 0:
                server.add_toxic("latency", "upstream", latency=5)
            case 1:
                server.add_toxic("slicer", "upstream", name="u", average_size=500, size_variation=50)
            case 2:
                server.remove_toxic()
            case _:
                server.remove_toxic("u")
        connection.upstream.expect(piece)
    connection.expect_round_trip()


def latency_does_not_delay_a_close_without_data(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("latency", "upstream", latency=3_600_000)
    connection = route.connect_through()
    connection.client.close()
    connection.upstream.expect_eof()


def a_toxic_with_a_slash_in_its_name_cannot_be_addressed(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("timeout", "upstream", name="a/b", toxicity=0)
    assert server.request("DELETE", "/proxies/p/toxics/a%2Fb").status == 404
    route.connect_and_check()
