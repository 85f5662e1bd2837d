"""A disabled proxy refuses new connections and closes open ones."""

from tests.network.proxies.contract.backend import Server
from tests.network.proxies.contract.peers import assert_refused


def a_disabled_proxy_refuses(server: Server) -> None:
    """TestCreateDisabledProxyAndEnable and TestStopProxyBeforeStarting."""
    route = server.new_route()
    for _ in range(3):
        server.update_proxy(enabled=False)
        assert_refused(route.listen)
        server.update_proxy(enabled=True)
        route.connect_and_check()


def disabling_closes_both_sides_of_open_connections(server: Server) -> None:
    route = server.new_route()
    connections = [route.connect_and_check() for _ in range(5)]
    server.update_proxy(enabled=False)
    for connection in connections:
        connection.expect_both_closed()


def disabling_drops_held_data_but_keeps_the_toxic(server: Server) -> None:
    route = server.new_route()
    server.add_toxic("latency", "upstream", latency=3_600_000)
    connection = route.connect_through()
    connection.expect_request_blocked(b"held")
    server.update_proxy(enabled=False)
    connection.expect_both_closed()
    server.update_proxy(enabled=True)
    late = route.connect_through()
    late.expect_request_blocked(b"held again")


def api_reset_enables_the_proxy_on_the_same_port(server: Server) -> None:
    """TestResetState."""
    route = server.new_route()
    server.update_proxy(enabled=False)
    assert_refused(route.listen)
    server.request_ok("POST", "/reset")
    route.connect_and_check()


def a_disabled_proxy_can_be_moved(server: Server) -> None:
    """It stays disabled, and listens on the new address once it is enabled."""
    listener = server.listener()
    first, second = server.ports.reserve(2)
    server.add_proxy(upstream=listener.address, listen=first, enabled=False)
    server.update_proxy(listen=second)
    assert_refused(first)
    assert_refused(second)
    server.update_proxy(enabled=True)
    assert_refused(first)
    server.connect_and_check(second, listener)


def moving_and_disabling_at_once_leaves_it_disabled(server: Server) -> None:
    route = server.new_route()
    connection = route.connect_and_check()
    other = server.reserve()
    assert server.update_proxy(listen=other, enabled=False)["enabled"] is False
    connection.client.expect_eof()
    assert_refused(route.listen)
    assert_refused(other)


def populate_does_not_enable_an_existing_proxy(server: Server) -> None:
    route = server.new_route()
    server.update_proxy(enabled=False)
    entry = {"name": "p", "listen": route.listen, "upstream": route.upstream, "enabled": True}
    (reported,) = server.request_ok("POST", "/populate", [entry])["proxies"]
    assert reported["enabled"] is False
    assert_refused(route.listen)


def disabling_does_not_affect_other_proxies_to_the_same_upstream(server: Server) -> None:
    listener = server.listener()
    first, second = (
        server.add_proxy(upstream=listener.address),
        server.add_proxy("q", upstream=listener.address),
    )
    disabled, other = server.connect_and_check(first, listener), server.connect_and_check(second, listener)
    server.update_proxy(enabled=False)
    other.expect_round_trip()
    disabled.client.expect_eof()
    server.connect_and_check(second, listener)
