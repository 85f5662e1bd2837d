"""`cutheal bench cut` and `orders`: how long it takes to partition a cluster and to heal it."""

import time
from contextlib import closing
from functools import partial

from cutheal.harness.cli.commands.bench.idle_proxies import add_and_remove_toxics_ms, idle_proxies
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair, duration_ms
from cutheal.harness.cluster import Cluster
from cutheal.harness.http.client import HttpClient
from cutheal.harness.interactive.control_api import serve_control_api
from cutheal.harness.interactive.recorded_session import ClusterSetup
from cutheal.harness.network.proxies.toxiproxy_api import (
    ToxiproxyApi,
)


def cut(run: BenchRun) -> None:
    """Compare a verified cut and heal of a minority with bare API calls that change as many proxies."""
    for nodes in run.sizes.nodes or (3, 5):
        minority = nodes // 2
        goal = Goal.at_most(20, "at most 20 ms") if nodes == 5 else None
        label = f"{nodes} nodes, {minority}|{nodes - minority}"
        links_cut = minority * (nodes - minority) * 2
        with (
            run.cluster(nodes=nodes) as cluster,
            closing(ToxiproxyApi(run.session.link_server.api_address)) as api,
            idle_proxies(api, links_cut) as proxies,
        ):
            cases = [BenchCase(f"{label}, cut", "ms", goal), BenchCase(f"{label}, heal", "ms", goal)]
            sample = partial(_sample_cut_and_heal, cluster, minority, api, proxies)
            run.compare_all(cases, sample, f"{nodes} nodes")


def _sample_cut_and_heal(
    cluster: Cluster, minority: int, api: ToxiproxyApi, proxies: list[str]
) -> list[SamplePair]:
    started_at = time.monotonic()
    fault = cluster.partition(cluster.nodes[:minority], cluster.nodes[minority:])
    cut_ms = (time.monotonic() - started_at) * 1000
    heal_ms = duration_ms(fault.heal)
    add_ms, remove_ms = add_and_remove_toxics_ms(api, proxies)
    return [(cut_ms, add_ms), (heal_ms, remove_ms)]


def orders(run: BenchRun) -> None:
    """Compare a cut and a heal through the HTTP control API with the same method calls in a test."""
    setup = ClusterSetup(
        mark_arguments={}, agents={}, netns=False, time_scale=1.0, command_line="cutheal bench orders"
    )
    with (
        run.cluster(nodes=3) as cluster,
        serve_control_api(cluster, setup) as (_, url),
        closing(HttpClient(url)) as client,
    ):

        def through_control_api() -> None:
            client.post("/commands", json={"command": "isolate", "node": "s1"})
            client.post("/commands", json={"command": "heal"})

        def through_method_calls() -> None:
            cluster.isolate("s1")
            cluster.heal()

        case = BenchCase("3 nodes, 1|2, cut and healed", "ms", Goal.ratio_at_most(1.1))
        run.compare_inputs(case, duration_ms, through_control_api, through_method_calls)
