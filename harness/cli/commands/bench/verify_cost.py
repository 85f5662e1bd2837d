"""`cutheal bench verify`: the CPU time, traffic and memory of an idle cluster as its data grows.

In each verify period, every node sends checksums of its services to its peers (anti-entropy, R13).
"""

import time
from collections.abc import Sequence
from functools import partial

from cutheal.harness.cli.commands.bench.convergence import PERIOD_S, WAIT_TIMEOUT_S
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair, wait_real_s
from cutheal.harness.cli.commands.bench.node_usage import cpu_s, private_memory_bytes, read_counter
from cutheal.harness.cli.commands.bench.registry_fill import (
    BASELINE_INSTANCES,
    filled_cluster,
    instance_json_bytes,
)
from cutheal.harness.cluster import Cluster
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.resolver import settings

VERIFY_NODES = (3, 20)
VERIFY_INSTANCES = (10, 1_000, 100_000)
MEMORY_CASE_MIN_INSTANCES = 1_000
"""With fewer instances, the difference in memory between two processes is noise."""

PERIODS_PER_SAMPLE = 2
"""Every node verifies once in each whole period, regardless of the phase of its timer."""

VERIFY_CONFIG = {
    "timings.judge_s": 1e6,
    "timings.report_timeout_s": 60,
    "timings.verify_timeout_s": 60,
    "timings.pull_timeout_s": 60,
}
"""Turns off expiry and extends timeouts, so that a node that is loading megabytes is not marked down."""


def verify(run: BenchRun) -> None:
    """Compare the cost of a verify period in an idle cluster with many and with few instances."""
    for nodes in run.sizes.nodes or VERIFY_NODES:
        scale_with_headroom = 4 * settings.min_time_scale(nodes, usable_cores())
        scale = min(1.0, max(settings.TIME_SCALE_DEFAULT, scale_with_headroom))
        spec_options = {"nodes": nodes, "time_scale": scale, "config": VERIFY_CONFIG}
        with filled_cluster(run, BASELINE_INSTANCES, **spec_options) as few:
            for instances in run.sizes.instances or VERIFY_INSTANCES:
                with filled_cluster(run, instances, **spec_options) as many:
                    wait_real_s(PERIODS_PER_SAMPLE * PERIOD_S * scale, "the first verify round after loading")
                    _compare_verify(run, instances, many, few)


def _compare_verify(run: BenchRun, instances: int, many: Cluster, few: Cluster) -> None:
    label = f"{len(many.nodes)} nodes, scale {many.time_scale:.2f}, {instances} instances"
    # The cost should not depend on the number of instances, so the goal only allows for noise.
    goal = Goal.ratio_at_most(1.25) if instances > BASELINE_INSTANCES else None
    # A node sends a period's traffic in one burst, so the traffic is averaged over all the CPU samples.
    many_sent = partial(_sent_bytes_per_period, many, _verify_bytes(many), time.monotonic())
    few_sent = partial(_sent_bytes_per_period, few, _verify_bytes(few), time.monotonic())
    cpu_case = BenchCase(f"{label}: processor time", "ms", goal)
    run.compare_all([cpu_case], partial(_sample_cpu_ms, many, few), label)
    run.compare(BenchCase(f"{label}: verify bodies", "B", goal), many_sent, few_sent)
    if instances >= MEMORY_CASE_MIN_INSTANCES:
        memory_case = BenchCase(f"{label}: memory of one / its JSON", "B")
        run.compare(memory_case, partial(_memory_per_instance, many, few, instances), instance_json_bytes)


def _sample_cpu_ms(many: Cluster, few: Cluster) -> list[SamplePair]:
    """Return the CPU time per node and period of both clusters.

    Both are measured over the same interval, because the kernel counts CPU time for each process separately.
    """
    period_real_s = PERIOD_S * many.time_scale
    many_before_s = _total_cpu_s(many)
    few_before_s = _total_cpu_s(few)
    started_at = time.monotonic()
    wait_real_s(PERIODS_PER_SAMPLE * period_real_s, "whole verify periods")
    periods = (time.monotonic() - started_at) / period_real_s
    many_ms = (_total_cpu_s(many) - many_before_s) * 1000
    few_ms = (_total_cpu_s(few) - few_before_s) * 1000
    node_periods = periods * len(many.nodes)
    return [(many_ms / node_periods, few_ms / node_periods)]


def _total_cpu_s(cluster: Cluster) -> float:
    return sum(cpu_s(node.pid) for node in cluster.nodes)


def _verify_bytes(cluster: Cluster) -> list[float]:
    return [read_counter(node, "nodecore_verify_bytes") for node in cluster.nodes]


def _sent_bytes_per_period(cluster: Cluster, before: Sequence[float], since: float) -> float:
    """Return the verify traffic per node and period, counted from the counter values in `before`."""
    # On a busy machine, a node may not have verified yet.
    after = cluster.wait_until(
        lambda: _verify_bytes(cluster),
        lambda counts: all(new > old for new, old in zip(counts, before, strict=True)),
        within_s=WAIT_TIMEOUT_S,
    )
    periods = (time.monotonic() - since) / cluster.time_scale / PERIOD_S
    return (sum(after) - sum(before)) / periods / len(cluster.nodes)


def _memory_per_instance(many: Cluster, few: Cluster, instances: int) -> float:
    """Return the bytes of private memory that one more instance takes in one node."""
    many_bytes = sum(private_memory_bytes(node.pid) for node in many.nodes)
    few_bytes = sum(private_memory_bytes(node.pid) for node in few.nodes)
    return (many_bytes - few_bytes) / (instances - BASELINE_INSTANCES) / len(many.nodes)
