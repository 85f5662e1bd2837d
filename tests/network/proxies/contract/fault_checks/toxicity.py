"""Toxicity (the probability that a toxic applies to a connection), and chains of toxics."""

from tests.network.proxies.contract.backend import Connection, Server


def is_closed_by_data(connection: Connection) -> bool:
    """Send a byte, and return whether a `limit_data` of 0 closed the connection."""
    connection.client.send(b"x")
    return not connection.upstream.expect_data_or_eof(b"x")


def affected_connections(server: Server, toxicity: float, connections: int) -> list[bool]:
    """Return which of these new connections a toxic with this toxicity applies to."""
    route = server.new_route()
    server.add_toxic("limit_data", "upstream", toxicity=toxicity)
    opened = [route.connect_through() for _ in range(connections)]
    affected = [is_closed_by_data(connection) for connection in opened]
    for connection in (connection for connection, ended in zip(opened, affected, strict=True) if not ended):
        for _ in range(5):
            assert not is_closed_by_data(connection), "an unaffected connection stays unaffected"
    return affected


def toxicity_1_affects_all_connections(server: Server) -> None:
    assert all(affected_connections(server, 1.0, 20))
    server.request_ok("DELETE", "/proxies/p")
    assert all(affected_connections(server, 2.0, 5))


def fractional_toxicity_affects_some_connections(server: Server) -> None:
    """TestToxicity. The choice is made once per connection."""
    affected = affected_connections(server, 0.5, 60)
    assert any(affected)
    assert not all(affected)


def an_update_samples_open_connections_again(server: Server) -> None:
    connection = server.new_route().connect_and_check()
    server.add_toxic("timeout", "upstream", toxicity=0)
    connection.expect_round_trip()
    server.update_toxic(toxicity=1)
    connection.expect_request_blocked(b"lost")
    server.update_toxic(toxicity=0)
    connection.expect_round_trip()


def each_direction_is_sampled_separately(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("timeout", "upstream", name="up", toxicity=0)
    server.add_toxic("timeout", "downstream", name="down", toxicity=1)
    connection = route.connect_through()
    connection.expect_request(b"passes")
    connection.upstream.send(b"lost")
    connection.client.expect_silence()


def toxics_run_in_order_of_creation(server: Server) -> None:
    """A limit after a `timeout` sees no data. Before it, the limit closes the connection."""
    route = server.new_route()
    server.add_toxic("timeout", "upstream", name="hole")
    server.add_toxic("limit_data", "upstream", name="limit")
    connection = route.connect_through()
    connection.expect_request_blocked(b"lost")
    server.remove_toxic("hole")
    server.add_toxic("timeout", "upstream", name="hole")
    connection = route.connect_through()
    connection.client.send(b"x")
    connection.upstream.expect_eof()


def changing_one_toxic_leaves_the_others_active(server: Server) -> None:
    connection = server.new_route().connect_and_check()
    for name in ("first", "second", "third"):
        server.add_toxic("latency", "upstream", name=name)
    server.remove_toxic("second")
    server.update_toxic("third", attributes={"latency": 3_600_000})
    connection.expect_request_blocked(b"held")
    server.remove_toxic("first")
    connection.upstream.expect_silence()
    server.remove_toxic("third")
    connection.upstream.expect(b"held")
    connection.expect_round_trip()


def a_toxic_added_while_disabled_applies_from_the_first_byte(server: Server) -> None:
    listener = server.listener()
    listen = server.reserve()
    server.add_proxy(upstream=listener.address, listen=listen, enabled=False)
    server.add_toxic("timeout", "upstream")
    server.update_proxy(enabled=True)
    connection = server.connect_through(listen, listener)
    connection.expect_request_blocked(b"lost")
