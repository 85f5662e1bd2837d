"""`cutheal bench large`: operations on a cluster with many instances, against one with few."""

import time

from cutheal.harness.cli.commands.bench.convergence import SERVICE_NUMBERS, WAIT_TIMEOUT_S, settled_partition
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun
from cutheal.harness.cli.commands.bench.registry_fill import (
    BASELINE_INSTANCES,
    filled_cluster,
    instance_count,
)
from cutheal.harness.cli.commands.bench.registry_load import (
    list_request,
    long_lived_instance,
    register,
    round_trip_ms,
    service_name,
)
from cutheal.harness.cluster import Cluster

LARGE_INSTANCES = (100_000,)
LARGE_SCALE = 1.0
LARGE_CONFIG = {"timings.load_timeout_s": 60}
"""A snapshot of 100,000 instances is 34 MB, which may take longer than the protocol's 3 s."""


def large(run: BenchRun) -> None:
    """Compare a list request, a heal and a restart with many and with few instances, at time scale 1."""
    spec_options = {"nodes": 3, "time_scale": LARGE_SCALE, "config": LARGE_CONFIG}
    with filled_cluster(run, BASELINE_INSTANCES, **spec_options) as few:
        for instances in run.sizes.instances or LARGE_INSTANCES:
            with filled_cluster(run, instances, **spec_options) as many:
                label = f"3 nodes, {instances} instances"
                run.compare_inputs(BenchCase(f"{label}: a list", "ms"), _list_ms, many, few)
                written = BenchCase(f"{label}: a heal until a write is everywhere", "s")
                run.compare_inputs(written, _heal_to_visible_write_s, many, few)
                restarted = BenchCase(f"{label}: a restarted node has everything", "s")
                run.compare_inputs(restarted, _restart_to_full_data_s, many, few)


def _list_ms(cluster: Cluster) -> float:
    request = list_request(service_name(0), 0)
    return round_trip_ms(cluster.nodes[0].address, [request])


def _heal_to_visible_write_s(cluster: Cluster) -> float:
    """Return the time from a heal until the minority lists an instance that the majority registered."""
    s1, s2, s3 = cluster.nodes
    service = f"Written{next(SERVICE_NUMBERS)}"
    instance = long_lived_instance("10.255.0.1")
    with settled_partition(cluster, [s1, s2], [s3]) as fault:
        register(cluster, s1, service, instance)
        started_at = time.monotonic()
        fault.heal()
    cluster.wait_until(lambda: s3.api.instances(service), [instance], within_s=WAIT_TIMEOUT_S)
    return time.monotonic() - started_at


def _restart_to_full_data_s(cluster: Cluster) -> float:
    """Return the time from a restart until the node has loaded all instances from a peer's snapshot (R14)."""
    node = cluster.nodes[0]
    expected_count = cluster.wait_until(
        lambda: instance_count(cluster.nodes[1]), bool, within_s=WAIT_TIMEOUT_S
    )
    node.kill()
    started_at = time.monotonic()
    node.restart()
    cluster.wait_until(lambda: instance_count(node), expected_count, within_s=WAIT_TIMEOUT_S)
    return time.monotonic() - started_at
