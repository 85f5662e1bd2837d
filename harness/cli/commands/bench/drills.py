"""`cutheal bench drills`: how long all five drills take, and what the primary address adds to a request."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from time import monotonic
from typing import Any, NamedTuple

from cutheal.harness.cli.commands.bench.failover import installed_systems
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair
from cutheal.harness.cli.commands.bench.registry_load import connect
from cutheal.harness.cli.commands.bench.tcp_traffic import round_trip_us
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.drills.results import DRILLS
from cutheal.harness.network.namespaces.hosts.unavailable import namespace_problem
from cutheal.harness.network.proxies.backends import title
from cutheal.harness.network.proxies.toxiproxy_api import Proxy
from cutheal.harness.resolver.clusters import resolve

Functions = tuple[Callable[[int], object], Callable[[], object]]
"""The operation of a drill, and its `done`."""

LIBPQ_TIMEOUTS = {
    "connect_timeout": 2,
    "tcp_user_timeout": 2000,
    "keepalives_idle": 1,
    "keepalives_interval": 1,
}

MODES = {True: "namespace mode", False: "proxy mode"}


@contextmanager
def _append_in_redis(redis: Any, url: str) -> Iterator[Functions]:
    retry = redis.retry.Retry(redis.backoff.NoBackoff(), 1, (redis.ReadOnlyError,))
    with redis.from_url(url, socket_timeout=2, retry=retry) as client:
        yield partial(client.rpush, "orders"), partial(client.lrange, "orders", 0, -1)


@contextmanager
def _insert_in_postgres(psycopg: Any, url: str) -> Iterator[Functions]:
    def execute(statement: str, *values: object) -> object:
        with psycopg.connect(url, **LIBPQ_TIMEOUTS) as connection:
            cursor = connection.execute(statement, values)
            return cursor.description and cursor.fetchall()

    execute("CREATE TABLE orders (number int)")
    yield partial(execute, "INSERT INTO orders VALUES (%s)"), partial(execute, "SELECT number FROM orders")


class CarefulClient(NamedTuple):
    """A client that recovers from every event, and the seconds that all five drills of it should take."""

    library: str
    open_at: Callable[[Any, str], AbstractContextManager[Functions]]
    goal_s: float


CLIENTS = {
    "redis": CarefulClient("redis", _append_in_redis, 35),
    "postgres": CarefulClient("psycopg", _insert_in_postgres, 50),
}


def drills(run: BenchRun) -> None:
    """Drill each installed system in each mode that this machine allows, on a new cluster per event."""
    modes = [False] if namespace_problem() else [True, False]
    systems: dict[str, Any] = installed_systems(CLIENTS)
    for name, system in systems.items():
        client = CLIENTS[name]
        for netns in modes if find_spec(client.library) else ():
            goal = Goal.at_most(client.goal_s, f"within {client.goal_s:g} s")
            case = BenchCase(f"{name}: five starts and drills / the starts, in {MODES[netns]}", "s", goal)
            run.compare_all([case], partial(_time_drills, run, replace(system, netns=netns), client))
    if "redis" in systems:
        _compare_round_trips(run, {netns: replace(systems["redis"], netns=netns) for netns in modes})


def _start(run: BenchRun, system: Any) -> AbstractContextManager[Cluster]:
    return closing(run.session.cluster(resolve(program=system), owner="cutheal bench drills"))


def _time_drills(run: BenchRun, system: Any, client: CarefulClient) -> list[SamplePair]:
    library = import_module(client.library)
    began, starts_s = monotonic(), 0.0
    for event in DRILLS:
        started_at = monotonic()
        with _start(run, system) as cluster:
            starts_s += monotonic() - started_at
            with client.open_at(library, cluster.primary_url) as (operation, done):
                cluster.drill(event, operation, done=done)
    return [(monotonic() - began, starts_s)]


def _compare_round_trips(run: BenchRun, systems: dict[bool, Any]) -> None:
    """The baseline's proxy leads to the primary in proxy mode, whose real address is within reach."""
    backend = run.session.link_server
    baseline = title(backend.backend, backend.version)
    cases = [
        BenchCase(f"PING, primary address / {baseline}, in {MODES[netns]}", "us", Goal.ratio_at_most(1))
        for netns in systems
    ]
    with ExitStack() as stack:
        clusters = {netns: stack.enter_context(_start(run, system)) for netns, system in systems.items()}
        upstream = str(clusters[False].nodes[0].state.local_plan.address)
        proxy = Proxy(name="to-redis", listen="127.0.0.1:0", upstream=upstream, enabled=True)
        addresses = [backend.populate([proxy])[proxy.name].listen]
        addresses += [str(cluster.primary_address) for cluster in clusters.values()]
        connections = [stack.enter_context(connect(address)) for address in addresses]

        def take_samples() -> list[SamplePair]:
            baseline_us, *primary_us = (round_trip_us(connection, b"PING\r\n") for connection in connections)
            return [(measured_us, baseline_us) for measured_us in primary_us]

        # A sample takes milliseconds, so many are needed to outweigh one scheduling delay.
        replace(run, pairs=10 * run.pairs).compare_all(cases, take_samples, "round trips")
