"""`cutheal bench api`: throughput and latency of a node's client API, against a bare HTTP server."""

from collections.abc import Sequence
from functools import partial
from itertools import cycle, islice

from cutheal.harness.cli.commands.bench.bare import bare_servers
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal
from cutheal.harness.cli.commands.bench.registry_load import (
    beat_request,
    list_request,
    register_request,
    round_trip_ms,
    send_all,
    service_name,
)
from cutheal.harness.machine.launcher.launcher_client import Launcher

CONNECTIONS = 4
"""This equals waitress's default thread count, so no request waits for a thread in either server."""

REQUESTS = 400
"""The number of requests in one throughput sample, which takes about a tenth of a second."""

SERVICES = 10
INSTANCES = 30
"""Each service has three instances, as in R22."""

REQUEST_BUILDERS = {
    "register": register_request,
    "beat": beat_request,
    "list": list_request,
}


def api(run: BenchRun) -> None:
    """Compare one node's client API, without proxies or peers, with a bare server on the same requests."""
    with (
        run.cluster(nodes=1, time_scale=1.0) as cluster,
        Launcher.start(run.directory / "bare") as launcher,
        bare_servers(launcher, 1) as (bare,),
    ):
        node = cluster.nodes[0].address
        for kind, build_request in REQUEST_BUILDERS.items():
            requests = [build_request(service_name(number % SERVICES), number) for number in range(INSTANCES)]
            if kind == "register":
                send_all(node, requests, CONNECTIONS)  # Create the services before measuring.
            throughput = BenchCase(f"{kind}, {CONNECTIONS} connections", "1/s", Goal.ratio_at_least(0.6))
            run.compare_inputs(throughput, partial(_requests_per_s, requests), node, bare)
            latency = BenchCase(f"{kind}, round trip", "ms")
            run.compare_inputs(latency, partial(round_trip_ms, requests=requests), node, bare)


def _requests_per_s(requests: Sequence[bytes], address: str) -> float:
    timings = send_all(address, islice(cycle(requests), REQUESTS), CONNECTIONS)
    return REQUESTS / timings.took_real_s
