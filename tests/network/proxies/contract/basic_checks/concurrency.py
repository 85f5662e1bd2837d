"""Many concurrent connections and API clients."""

import socket
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from cutheal.harness.network.proxies.toxiproxy_api import (
    ApiCall,
    Toxic,
    ToxiproxyApi,
    add_toxic,
    delete_proxy,
    remove_toxic,
    set_enabled,
)
from tests.network.proxies.contract.backend import Response, Server

CONNECTIONS = 500
CLIENTS = 8


def run_concurrently(clients: int, action: Callable[[int], object]) -> list[object]:
    """Call a function with each number in its own thread, all starting together. Return the results."""
    barrier = threading.Barrier(clients)

    def run(number: int) -> object:
        barrier.wait()
        return action(number)

    with ThreadPoolExecutor(clients) as pool:
        return list(pool.map(run, range(clients)))


def statuses(responses: Sequence[object]) -> Counter[int]:
    return Counter(response.status for response in responses if isinstance(response, Response))


def forwards_500_concurrent_connections(server: Server) -> None:
    route = server.new_route()
    connections = [route.connect_through() for _ in range(CONNECTIONS)]
    for number, connection in enumerate(connections):
        connection.client.send(b"%04d" % number)
    received = sorted(connection.upstream.read_exactly(4) for connection in connections)
    assert received == [b"%04d" % number for number in range(CONNECTIONS)]
    for connection in connections:
        connection.upstream.send(b"back")
    for connection in connections:
        connection.client.expect(b"back")
    server.request_ok("DELETE", "/proxies/p")
    for connection in connections:
        connection.client.expect_eof()


def closed_connections_leak_no_descriptors(server: Server) -> None:
    route = server.new_route()
    route.connect_and_check()
    before = server.open_files()
    for _ in range(200):
        connection = route.connect_through()
        connection.client.close()
        connection.upstream.expect_eof()
        connection.upstream.close()
    server.wait_until(f"at most {before + 5} open files", lambda: server.open_files() <= before + 5)


def concurrent_api_clients_do_not_interfere(server: Server) -> None:
    """Each client repeatedly creates, changes and deletes a proxy of its own."""

    def work(number: int) -> None:
        api, name = ToxiproxyApi(server.api.api_address), f"p{number}"
        toxic = Toxic(name="t", type="timeout", stream="upstream", attributes={"timeout": 0})
        body = {"name": name, "listen": "127.0.0.1:0", "upstream": "127.0.0.1:9"}
        make = ApiCall("POST", "/proxies", body)
        try:
            for _ in range(10):
                api.batch([make, add_toxic(name, toxic), set_enabled(name, enabled=False)])
                reported = api.proxies()[name]
                assert (reported.enabled, [toxic.name for toxic in reported.toxics]) == (False, ["t"])
                api.batch([remove_toxic(name, "t"), delete_proxy(name)])
        finally:
            api.close()

    run_concurrently(CLIENTS, work)
    assert server.request_ok("GET", "/proxies") == {}


def only_one_concurrent_request_gets_a_name(server: Server) -> None:
    proxy = {"name": "p", "listen": "127.0.0.1:0", "upstream": "127.0.0.1:9"}
    responses = run_concurrently(CLIENTS, lambda _: server.request("POST", "/proxies", proxy))
    assert statuses(responses) == {201: 1, 409: CLIENTS - 1}
    responses = run_concurrently(
        CLIENTS, lambda _: server.request("POST", "/proxies/p/toxics", {"type": "noop"})
    )
    assert statuses(responses) == {200: 1, 409: CLIENTS - 1}
    responses = run_concurrently(CLIENTS, lambda _: server.request("DELETE", "/proxies/p"))
    assert statuses(responses) == {204: 1, 404: CLIENTS - 1}


def only_one_concurrent_request_gets_a_port(server: Server) -> None:
    listen = server.reserve()

    def create(number: int) -> Response:
        body = {"name": f"p{number}", "listen": listen, "upstream": "127.0.0.1:9"}
        return server.request("POST", "/proxies", body)

    assert statuses(run_concurrently(CLIENTS, create)) == {201: 1, 500: CLIENTS - 1}
    assert len(server.request_ok("GET", "/proxies")) == 1


def a_proxy_works_after_concurrent_toggling(server: Server) -> None:
    route = server.new_route()

    def switch(number: int) -> None:
        for turn in range(20):
            server.update_proxy(enabled=bool((number + turn) % 2))

    run_concurrently(CLIENTS, switch)
    server.update_proxy(enabled=True)
    route.connect_and_check()


def toxics_can_change_while_megabytes_stream(server: Server) -> None:
    """The upstream must keep reading, or Toxiproxy blocks the API."""
    connection = server.new_route().connect_through()
    data = bytes(range(256)) * 100_000
    with ThreadPoolExecutor(2) as pool:
        sent = pool.submit(connection.client.send, data)
        received = pool.submit(connection.upstream.expect, data)
        for _ in range(20):
            server.add_toxic("latency", "upstream", latency=1)
            server.remove_toxic()
        assert (sent.exception(), received.exception()) == (None, None)


def stalled_api_clients_block_no_others(server: Server) -> None:
    for number in range(100):
        server.send_raw(b"GET /ver" if number % 2 else b"")
    server.assert_alive()
    with socket.create_connection(("127.0.0.1", int(server.api.api_address.rsplit(":", 1)[1])), 5):
        assert server.request_ok("GET", "/proxies") == {}
