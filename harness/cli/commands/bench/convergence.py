"""`cutheal bench convergence`: the time from a heal until all nodes agree, against the protocol's timers."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import count
from random import Random

from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, wait_real_s
from cutheal.harness.cli.commands.bench.registry_load import long_lived_instance, register
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.faults.active import ActiveFault

PERIOD_S = 5.0
"""The interval of a node's health reports and of its verify rounds, in scaled seconds."""

BASELINE_PERIODS = 0.5
"""The median number of periods from a heal until all members are UP everywhere.

A successful report marks its target UP, and the target reports back immediately (R17). Nodes that started
together report together, so this takes half a period at any cluster size.
"""

WAIT_TIMEOUT_S = 300.0

SERVICE_NUMBERS = count()
"""Supplies numbers for fresh service names."""

DEFAULT_NODES = (3, 5)
TIME_SCALE = 0.12
"""The smallest scale at which a report has the protocol's timeout, as no call times out below 0.3 s."""


def convergence(run: BenchRun) -> None:
    """Compare the time from a heal to convergence with the time until the nodes can see each other."""
    random = Random(run.session.options.seed)
    for nodes in run.sizes.nodes or DEFAULT_NODES:
        majority = nodes - nodes // 2
        sides = f"{nodes} nodes, {majority}|{nodes - majority}"
        with run.cluster(nodes=nodes, time_scale=TIME_SCALE) as cluster:
            for label, same_service in (("other services written", False), ("one service written", True)):
                case = BenchCase(f"{sides}, {label}; scale {TIME_SCALE}", "periods")
                measure = partial(_periods_to_converge, cluster, majority, random, same_service=same_service)
                run.compare(case, measure, lambda: BASELINE_PERIODS)


def _periods_to_converge(cluster: Cluster, majority: int, random: Random, *, same_service: bool) -> float:
    """Write on both sides of a settled partition, heal at a random moment, and time the convergence."""
    majority_side, minority_side = cluster.nodes[:majority], cluster.nodes[majority:]
    number = next(SERVICE_NUMBERS)
    majority_service = f"Here{number}"
    minority_service = majority_service if same_service else f"There{number}"
    with settled_partition(cluster, majority_side, minority_side) as fault:
        register(cluster, majority_side[0], majority_service, long_lived_instance("10.0.0.1"))
        register(cluster, minority_side[0], minority_service, long_lived_instance("10.0.0.2"))
        wait_real_s(random.uniform(0, PERIOD_S) * cluster.time_scale, "a random phase of the report period")
        started_at = time.monotonic()
        fault.heal()
    cluster.wait_converged(within_s=WAIT_TIMEOUT_S)
    return (time.monotonic() - started_at) / cluster.time_scale / PERIOD_S


@contextmanager
def settled_partition(
    cluster: Cluster, majority_side: Sequence[Node], minority_side: Sequence[Node]
) -> Iterator[ActiveFault]:
    """Partition the cluster, and enter the block once each side has marked the other as down."""
    with cluster.partition(majority_side, minority_side) as fault:
        expected_members = dict.fromkeys(majority_side, majority_side)
        expected_members |= dict.fromkeys(minority_side, minority_side)
        cluster.wait_members(expected_members, within_s=WAIT_TIMEOUT_S)
        yield fault
