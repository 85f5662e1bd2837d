"""`cutheal bench whole`: the duration of whole tests, from cluster startup to teardown."""

import time
from collections.abc import Callable
from functools import partial
from itertools import product

from cutheal.harness.cli.commands.bench.convergence import WAIT_TIMEOUT_S
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal
from cutheal.harness.cli.commands.bench.registry_load import (
    long_lived_instance,
    register,
)
from cutheal.harness.cli.commands.demo_scenario import run_scenario
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.waiting.waits import ConditionNotMet

SCENARIO_TIMERS_S = 53.4
"""The median scaled seconds that the timers of R11-R18 alone need in the demo scenario.

That is 3 until all clients are listed, 41 until each side lists only its own (one failed report changes the
ring, and a new owner restarts the heartbeat timeouts), and 10 after the heal.
"""

FAST_SCALE = 0.02
"""A test that does not depend on expiry may run at the smallest scale."""

SCENARIO_SCALE = 0.05
"""Tests that assert health run at 0.05 or slower."""


def whole(run: BenchRun) -> None:
    """Compare a short test with an empty one, and the demo scenario with the protocol's timers."""
    label = f"cut, write on both sides, heal, all lists equal; scale {FAST_SCALE}"
    short = BenchCase(label, "s", Goal.at_most(1.0, "under 1 s"))
    run.compare_inputs(
        short, partial(_test_duration_s, run, FAST_SCALE), _write_on_both_sides, lambda _: None
    )
    scenario = BenchCase(f"R22-R24; scale {SCENARIO_SCALE}", "s", Goal.overhead_at_most(0.6, "floor + 0.6 s"))
    run.compare(
        scenario,
        partial(_test_duration_s, run, SCENARIO_SCALE, _run_demo_scenario),
        lambda: SCENARIO_TIMERS_S * SCENARIO_SCALE,
    )


def _test_duration_s(run: BenchRun, time_scale: float, test: Callable[[Cluster], None]) -> float:
    started_at = time.monotonic()
    with run.cluster(nodes=3, time_scale=time_scale) as cluster:
        test(cluster)
    return time.monotonic() - started_at


def _write_on_both_sides(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    written = {
        cluster.service_owned_by(s1, prefix="Here"): (s1, long_lived_instance("10.0.0.1")),
        cluster.service_owned_by(s3, prefix="There"): (s3, long_lived_instance("10.0.0.2")),
    }
    with cluster.partition([s1, s2], [s3]):
        for service, (node, instance) in written.items():
            register(cluster, node, service, instance)
    cluster.wait_converged(within_s=WAIT_TIMEOUT_S)
    for node, (service, (_, instance)) in product(cluster.nodes, written.items()):
        cluster.wait_until(partial(node.api.instances, service), [instance], within_s=WAIT_TIMEOUT_S)


def _run_demo_scenario(cluster: Cluster) -> None:
    result = run_scenario(cluster, on_phase=lambda _: None)
    differing = [phase.name for phase in result.phases if not phase.matches]
    if differing:
        raise ConditionNotMet(
            f"cannot time the demo scenario: these phases differ from R22-R24: {', '.join(differing)}"
        )
