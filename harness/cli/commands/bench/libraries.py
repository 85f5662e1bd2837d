"""Compares the CPU time of our own networking code with that of the libraries that could replace it.

The library is the baseline of each case, so a ratio below 1 means that our code is cheaper.
"""

import asyncio
import selectors
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from typing import TYPE_CHECKING

import msgspec

from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun
from cutheal.harness.cluster import Cluster
from cutheal.harness.http.client import HttpClient
from cutheal.harness.http.pool import ConnectionPool
from cutheal.harness.machine.event_loop import READ, EventLoop, OnReady
from cutheal.harness.network.forwarding.tcp_forwarder import TcpForwarder
from cutheal.harness.network.modes import require_proxies
from cutheal.harness.network.proxies.toxiproxy_api import ApiCall, ToxiproxyApi

if TYPE_CHECKING:
    from _typeshed import HasFileno

REQUESTS = 20
ROUND_TRIPS = 500
TIMEOUT_S = 30.0
INSTANCE_LIST = "/nacos/v1/ns/instance/list?serviceName=web"


def libraries(run: BenchRun) -> None:
    """Compare the Toxiproxy client, the connection pool and the event loop with their alternatives."""
    with run.cluster(nodes=5) as cluster:
        _compare_toxiproxy_clients(run, cluster)
        _compare_pools(run, cluster.nodes[0].address)
        _compare_client_methods(run, cluster.nodes[0].address)
    for name, library_loop in (("selectors", _SelectorsLoop), ("asyncio", _AsyncioLoop)):
        case = BenchCase(f"CPU per forwarded round trip, epoll loop / {name}", "us")
        run.compare(case, partial(_round_trip_cpu_us, EventLoop), partial(_round_trip_cpu_us, library_loop))


def _cpu_us(action: Callable[[], object], repeats: int = 1) -> float:
    """Return the CPU time that this thread needs for one call of `action`."""
    started_s = time.thread_time()
    for _ in range(repeats):
        action()
    return (time.thread_time() - started_s) * 1e6 / repeats


def _compare_toxiproxy_clients(run: BenchRun, cluster: Cluster) -> None:
    proxies = require_proxies(cluster.links, "this benchmark")

    def cut_and_heal_cpu_ms(api: ToxiproxyApi) -> float:
        proxies.restore(api)  # makes the cluster use this client
        return _cpu_us(lambda: cluster.partition(cluster.nodes[:2], cluster.nodes[2:]).heal()) / 1000

    pipelined = proxies.server
    with closing(_SequentialApi(pipelined.api_address)) as sequential:
        case = BenchCase("CPU per verified 2|3 cut and heal, pipelined / http.client", "ms")
        run.compare_inputs(case, cut_and_heal_cpu_ms, pipelined, sequential)
        proxies.restore(pipelined)


def _compare_pools(run: BenchRun, address: str) -> None:
    import urllib3  # noqa: PLC0415 - the other commands must not pay for this import

    with (
        closing(ConnectionPool(address, TIMEOUT_S)) as ours,
        urllib3.connection_from_url(f"http://{address}", timeout=TIMEOUT_S, retries=False) as theirs,
    ):
        run.compare(
            BenchCase("CPU per node.api request, our pool of http.client / urllib3", "us"),
            lambda: _cpu_us(lambda: ours.send("GET", INSTANCE_LIST, {}), REQUESTS),
            lambda: _cpu_us(lambda: theirs.urlopen("GET", INSTANCE_LIST), REQUESTS),
        )


def _compare_client_methods(run: BenchRun, address: str) -> None:
    with closing(HttpClient(f"http://{address}", TIMEOUT_S)) as client:
        client.get(INSTANCE_LIST)  # imports `requests`
        run.compare(
            BenchCase("CPU per node.api request, ask on our pool / get on requests", "us"),
            lambda: _cpu_us(lambda: client.ask("GET", INSTANCE_LIST, {}), REQUESTS),
            lambda: _cpu_us(lambda: client.get(INSTANCE_LIST), REQUESTS),
        )


def _round_trip_cpu_us(new_loop: Callable[[], EventLoop]) -> float:
    """Bounce a message between a client and a server through a forwarder, with all three on one loop."""
    client, facing_client = socket.socketpair()
    server, facing_server = socket.socketpair()
    facing_server.setblocking(False)
    remaining = ROUND_TRIPS

    def on_reply(_events: int) -> None:
        nonlocal remaining
        remaining -= 1
        client.send(client.recv(16))
        if not remaining:
            loop.stop()

    def echo(_events: int) -> None:
        server.send(server.recv(16))

    loop = new_loop()
    with (
        closing(loop),
        closing(TcpForwarder(loop, facing_client, facing_server)) as forwarder,
        client,
        server,
    ):
        loop.watch(client, READ, on_reply)
        loop.watch(server, READ, echo)
        client.send(b"ping")
        forwarder.start()
        return _cpu_us(loop.run) / ROUND_TRIPS


class _SequentialApi(ToxiproxyApi):
    """The Toxiproxy client on `http.client`, which waits for each response before the next request."""

    def __init__(self, api_address: str) -> None:
        super().__init__(api_address)
        self._connection = HTTPConnection(api_address, timeout=TIMEOUT_S)

    def batch(self, calls: Sequence[ApiCall]) -> list[object]:
        responses = []
        for call in calls:
            body = None if call.body is None else msgspec.json.encode(call.body)
            self._connection.request(call.method, call.path, body)
            response = self._connection.getresponse()
            responses.append(self._decode(call, response.status, response.read()))
        return responses

    def close(self) -> None:
        self._connection.close()


class _SelectorsLoop(EventLoop):
    """The part of `EventLoop` that the benchmark uses, on `selectors`. It watches for READ only."""

    def __init__(self) -> None:
        super().__init__()
        self._selector = selectors.DefaultSelector()

    def watch(self, file: HasFileno, _events: int, on_ready: OnReady) -> None:
        self._selector.register(file, selectors.EVENT_READ, on_ready)

    def run(self) -> None:
        while self._is_running:
            for key, _ in self._selector.select():
                key.data(READ)

    def close(self) -> None:
        self._selector.close()
        super().close()


class _AsyncioLoop(EventLoop):
    """The part of `EventLoop` that the benchmark uses, on `asyncio`. It watches for READ only."""

    def __init__(self) -> None:
        super().__init__()
        self._asyncio = asyncio.new_event_loop()

    def watch(self, file: HasFileno, _events: int, on_ready: OnReady) -> None:
        self._asyncio.add_reader(file.fileno(), on_ready, READ)

    def run(self) -> None:
        self._asyncio.run_forever()

    def stop(self) -> None:
        self._asyncio.stop()

    def close(self) -> None:
        self._asyncio.close()
        super().close()
