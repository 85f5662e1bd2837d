"""Measures the cost of 100,000 instances. Run it with `python -m tests.measurements.hundred_thousand`.

The benchmark fills three real nodes, then measures listing, verification, healing a partition with writes on
both sides, and loading a snapshot after a restart. Instances live for an hour without heartbeats.
"""

import argparse
import statistics
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from cutheal.harness.cli.commands.bench.measuring import wait_real_s
from cutheal.harness.cli.commands.bench.node_usage import cpu_s, private_memory_bytes, read_counter
from cutheal.harness.cli.commands.bench.registry_fill import INSTANCES_PER_SERVICE, fill
from cutheal.harness.cli.commands.bench.registry_load import long_lived_instance, register, service_name
from cutheal.harness.cli.commands.command_session import add_cluster_options, command_session
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.resolver.clusters import resolve

TIMEOUTS = ("report", "verify", "pull", "load", "sync")
"""Calls that carry megabytes. The protocol's 3 s timeout is too short for them in accelerated time."""

VERIFY_PERIODS = 4
PERIOD_S = 5.0
WITHIN_S = 600.0
SAMPLES = 50


@dataclass(frozen=True, slots=True)
class Row:
    what: str
    value: float
    unit: str


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tests.measurements.hundred_thousand", description=__doc__
    )
    parser.add_argument("--instances", type=int, default=100_000)
    parser.add_argument("--nodes", type=int, default=3)
    add_cluster_options(parser)
    parser.set_defaults(time_scale=0.2)
    arguments = parser.parse_args()
    with command_session(arguments) as session:
        config = {f"timings.{name}_timeout_s": 30.0 / arguments.time_scale for name in TIMEOUTS}
        spec = resolve(nodes=arguments.nodes, time_scale=arguments.time_scale, config=config)
        cluster = session.cluster(spec, owner="hundred_thousand")
        for row in measure(cluster, arguments.instances):
            print(f"{row.what:64} {row.value:12,.2f} {row.unit}", flush=True)


def measure(cluster: Cluster, instances: int) -> Iterator[Row]:
    """Fill the cluster with this many instances, and yield each result as it is measured."""
    empty = [private_memory_bytes(node.pid) for node in cluster.nodes]
    yield Row("verify, empty: CPU time of a node in a period", *_verify_cost(cluster)[0])
    yield Row("filled, as members sync it", _elapsed_s(lambda: fill(cluster, instances)), "s")
    wait_real_s(2 * PERIOD_S * cluster.time_scale, "the first verify")
    full = [private_memory_bytes(node.pid) for node in cluster.nodes]
    per_instance = [(b - a) / instances for a, b in zip(empty, full, strict=True)]
    yield Row("memory of a node for each instance", statistics.median(per_instance), "B")
    spent, sent = _verify_cost(cluster)
    yield Row("verify, full: CPU time of a node in a period", *spent)
    yield Row("verify, full: bytes a node sends in a period", *sent)
    yield from _read_latencies(cluster.nodes[0], instances)
    yield Row("cut, both sides written, healed: until all nodes list both", _heal_time_s(cluster), "s")
    yield from _restart_cost(cluster, cluster.nodes[0], instances, empty[0])


def _verify_cost(cluster: Cluster) -> tuple[tuple[float, str], tuple[float, str]]:
    """Return the CPU time and the bytes that a node uses in one idle verify period."""
    sent = _verify_bytes(cluster)  # Read this first, because serving /metrics also costs CPU time.
    spent = _total_cpu_s(cluster)
    began = time.monotonic()
    wait_real_s(VERIFY_PERIODS * PERIOD_S * cluster.time_scale, "verify periods")
    spent = _total_cpu_s(cluster) - spent
    node_periods = len(cluster.nodes) * (time.monotonic() - began) / PERIOD_S / cluster.time_scale
    sent = _verify_bytes(cluster) - sent
    return (1000 * spent / node_periods, "ms"), (sent / node_periods, "B")


def _total_cpu_s(cluster: Cluster) -> float:
    return sum(cpu_s(node.pid) for node in cluster.nodes)


def _verify_bytes(cluster: Cluster) -> float:
    return sum(read_counter(node, "nodecore_verify_bytes") for node in cluster.nodes)


def _read_latencies(node: Node, instances: int) -> Iterator[Row]:
    service = service_name(instances // INSTANCES_PER_SERVICE // 2)
    assert len(node.api.instances(service)) == INSTANCES_PER_SERVICE
    names = {"pageNo": 1, "pageSize": 20}
    for what, read in (
        ("list of one service", lambda: node.api.instances(service)),
        ("page of all services' names", lambda: node.api.call("GET", "/nacos/v1/ns/service/list", names)),
        ("page of /metrics", node.api.metrics),
    ):
        times = [_elapsed_s(read) for _ in range(SAMPLES)]
        yield Row(f"{what}: median of {SAMPLES}", 1000 * statistics.median(times), "ms")


def _heal_time_s(cluster: Cluster) -> float:
    majority, minority = cluster.nodes[:-1], cluster.nodes[-1:]
    written = {"Here": majority[0], "There": minority[0]}
    with cluster.partition(majority, minority) as fault:
        for node in cluster.nodes:
            side = {other.address for other in (majority if node in majority else minority)}
            cluster.wait_until(lambda n=node: _healthy_members(n), side, within_s=WITHIN_S)  # type: ignore[misc]
        for service, node in written.items():
            register(cluster, node, service, long_lived_instance("10.255.0.1"))
        began = time.monotonic()
        fault.heal()
    for service in written:
        for node in cluster.nodes:
            cluster.wait_until(lambda n=node, s=service: len(n.api.instances(s)), 1, within_s=WITHIN_S)  # type: ignore[misc]
    return time.monotonic() - began


def _restart_cost(cluster: Cluster, node: Node, instances: int, empty_bytes: int) -> Iterator[Row]:
    began = time.monotonic()
    node.restart()
    cluster.wait_until(lambda: _instances(node), lambda held: held >= instances, within_s=WITHIN_S)
    yield Row("restarted: until it has loaded the snapshot and lists it", time.monotonic() - began, "s")
    yield Row("restarted: its CPU time until then", cpu_s(node.pid), "s")
    yield Row(
        "restarted: its memory for each instance",
        (private_memory_bytes(node.pid) - empty_bytes) / instances,
        "B",
    )


def _healthy_members(node: Node) -> set[str]:
    """Return the members that a node considers healthy, without fetching its multi-megabyte state."""
    return {address for address, state in node.api.members().items() if state == "UP"}


def _instances(node: Node) -> int:
    response = node.api.call("GET", "/nacos/v1/ns/operator/metrics", {}).json()
    return int(response["instanceCount"])


def _elapsed_s(do: Callable[[], object]) -> float:
    began = time.monotonic()
    do()
    return time.monotonic() - began


if __name__ == "__main__":
    main()
