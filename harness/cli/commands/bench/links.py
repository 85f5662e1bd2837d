"""`cutheal bench links`: latency, throughput and API speed of cutheal's proxies, against Toxiproxy."""

import os
import time
from contextlib import ExitStack, closing

import psutil

from cutheal.harness.cli.commands.bench import tcp_traffic
from cutheal.harness.cli.commands.bench.idle_proxies import add_and_remove_toxics_ms, idle_proxies
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair
from cutheal.harness.cli.commands.bench.registry_load import connect
from cutheal.harness.cli.commands.bench.tcp_traffic import (
    SMALL_ADDED_LATENCY,
    connection_ms,
    new_connection_mb_per_s,
    round_trip_us,
    serve_echo,
    serve_sink,
    tcp_server,
    transfer_mb_per_s,
)
from cutheal.harness.link.registry import ServerLinks
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.network.proxies.advertised.address_proxies import AdvertisedAddress
from cutheal.harness.network.proxies.advertised.address_proxy_process import AddressProxyProcess
from cutheal.harness.network.proxies.backend_process import BackendProcess
from cutheal.harness.network.proxies.backends import EMBEDDED, TOXIPROXY, choose
from cutheal.harness.network.proxies.toxiproxy_api import (
    Proxy,
    Toxic,
    ToxiproxyApi,
    add_toxic,
)

SEARCHED_BYTES = 1024 * 1024 * 1024

MESH_PROXIES = 20
"""The number of proxies in a five-node cluster: one for each ordered pair of nodes."""

CUT_PROXIES = 12
"""The number of those proxies that change when a partition separates two nodes from the other three."""


def links(run: BenchRun) -> None:
    """Compare each of cutheal's proxies with Toxiproxy. They all run at once and are measured in turn."""
    directory = run.directory / "links"
    seed = run.session.options.seed
    with (
        Reservations() as ports,
        Launcher.start(directory) as launcher,
        tcp_server(serve_sink) as sink,
        tcp_server(serve_echo) as echo,
        closing(ServerLinks()) as server_links,
        ExitStack() as stack,
    ):

        def start_backend(name: str) -> ToxiproxyApi:
            backend = BackendProcess(choose(name), directory, launcher, ports, seed)
            return stack.enter_context(closing(backend.api))

        toxiproxy = start_backend(TOXIPROXY)
        embedded = start_backend(EMBEDDED)
        with server_links.open(sink) as to_sink:
            _compare_throughput(run, embedded, toxiproxy, to_sink.address, sink)
        with server_links.open(echo) as to_echo:
            _compare_round_trips(run, embedded, toxiproxy, to_echo.address, echo)
        _compare_link_memory(run, server_links, sink)
        _compare_api_calls(run, embedded, toxiproxy)
        echo_proxy = _create_proxy(toxiproxy, echo)
        sink_proxy = _create_proxy(toxiproxy, sink)
        _compare_address_proxy(run, launcher, ports, echo_proxy, sink_proxy)


def _compare_throughput(
    run: BenchRun, embedded: ToxiproxyApi, toxiproxy: ToxiproxyApi, linked: str, sink: str
) -> None:
    """Sample all proxies in each round, so that their cases share one result for Toxiproxy."""
    proxies = (_create_proxy(embedded, sink), _create_proxy(toxiproxy, sink))
    goal = Goal.ratio_at_least(0.25)
    cases = [
        BenchCase("throughput, embedded / Toxiproxy", "MB/s", goal),
        BenchCase("throughput, link / Toxiproxy", "MB/s", Goal.ratio_at_least(1)),
    ]

    def take_samples() -> list[SamplePair]:
        embedded_rate, toxiproxy_rate, link_rate = map(new_connection_mb_per_s, (*proxies, linked))
        return [(embedded_rate, toxiproxy_rate), (link_rate, toxiproxy_rate)]

    run.compare_all(cases, take_samples, "throughput")
    for api in (embedded, toxiproxy):
        api.call(add_toxic(_proxy_name(sink), Toxic(name="noop", type="noop", stream="upstream")))
    case = BenchCase("throughput with a toxic, embedded / Toxiproxy", "MB/s", goal)
    run.compare_inputs(case, new_connection_mb_per_s, *proxies)


def _compare_round_trips(
    run: BenchRun, embedded: ToxiproxyApi, toxiproxy: ToxiproxyApi, linked: str, echo: str
) -> None:
    """Sample all paths in each round, so that each path has one result, whichever case shows it."""
    cases = [
        BenchCase("round trip, embedded / direct", "us"),
        BenchCase("round trip, Toxiproxy / direct", "us"),
        BenchCase("round trip, link / Toxiproxy", "us", Goal.ratio_at_most(1)),
    ]
    addresses = (echo, _create_proxy(embedded, echo), _create_proxy(toxiproxy, echo), linked)
    with ExitStack() as stack:
        connections = [stack.enter_context(connect(address)) for address in addresses]

        def take_samples() -> list[SamplePair]:
            direct_us, embedded_us, toxiproxy_us, link_us = map(round_trip_us, connections)
            return [(embedded_us, direct_us), (toxiproxy_us, direct_us), (link_us, toxiproxy_us)]

        run.compare_all(cases, take_samples, "round trips")


def _compare_link_memory(run: BenchRun, server_links: ServerLinks, sink: str) -> None:
    """Measure the memory of a `link` before and after it searches 1 GB for a string."""

    def resident_mb() -> float:
        return psutil.Process(server_links.pid).memory_info().rss / 1e6

    with server_links.open(sink) as to_sink:
        before_mb = resident_mb()
        with to_sink.cut("hold", matching="the end"), connect(to_sink.address) as connection:
            for _ in range(SEARCHED_BYTES // tcp_traffic.LOAD_BYTES):
                transfer_mb_per_s(connection)
            case = BenchCase("link memory, after 1 GB of matching= / before", "MB", Goal.ratio_at_most(1.1))
            run.compare(case, resident_mb, lambda: before_mb)
            connection.sendall(b"the end")


def _compare_api_calls(run: BenchRun, embedded: ToxiproxyApi, toxiproxy: ToxiproxyApi) -> None:
    toxics = 2 * CUT_PROXIES  # A cut adds one toxic to each of a proxy's two streams.
    labels = (f"populate of {MESH_PROXIES}", f"{toxics} toxics added", f"{toxics} toxics removed")
    cases = [BenchCase(f"{label}, embedded / Toxiproxy", "ms") for label in labels]
    run.compare_all(
        cases, lambda: zip(_api_calls_ms(embedded), _api_calls_ms(toxiproxy), strict=True), "calls"
    )


def _api_calls_ms(api: ToxiproxyApi) -> tuple[float, float, float]:
    """Return how long it takes to create a cluster's proxies, to cut some of them, and to heal those."""
    started_at = time.monotonic()
    with idle_proxies(api, MESH_PROXIES) as names:
        populate_ms = (time.monotonic() - started_at) * 1000
        add_ms, remove_ms = add_and_remove_toxics_ms(api, names[:CUT_PROXIES])
    return populate_ms, add_ms, remove_ms


def _compare_address_proxy(
    run: BenchRun, launcher: Launcher, ports: Reservations, echo_proxy: str, sink_proxy: str
) -> None:
    """Measure the latency and throughput cost of an advertised address's proxy in front of Toxiproxy."""
    control_address, advertised_echo, advertised_sink = ports.reserve(3)
    routes = [(advertised_echo, echo_proxy), (advertised_sink, sink_proxy)]
    directory = run.directory / "address-proxies"
    process = AddressProxyProcess(launcher, control_address, directory, lambda: {"bench": [os.getpid()]})
    with closing(process):
        process.open(
            AdvertisedAddress(
                node=f"server{number}", port="", listen=listen, upstream=proxy, via={"bench": proxy}
            )
            for number, (listen, proxy) in enumerate(routes)
        )
        case = BenchCase("connection, front door + Toxiproxy / Toxiproxy", "ms", SMALL_ADDED_LATENCY)
        run.compare_inputs(case, connection_ms, advertised_echo, echo_proxy)
        case = BenchCase("throughput, front door + Toxiproxy / Toxiproxy", "MB/s", Goal.ratio_at_least(0.5))
        run.compare_inputs(case, new_connection_mb_per_s, advertised_sink, sink_proxy)


def _create_proxy(api: ToxiproxyApi, upstream: str) -> str:
    """Create or replace the proxy for an upstream address, and return its listen address."""
    name = _proxy_name(upstream)
    created = api.populate([Proxy(name=name, listen="127.0.0.1:0", upstream=upstream, enabled=True)])
    return created[name].listen


def _proxy_name(upstream: str) -> str:
    _, _, port = upstream.rpartition(":")
    return f"to-{port}"
