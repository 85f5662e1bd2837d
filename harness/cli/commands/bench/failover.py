"""`cutheal bench failover`: how long each ready-made system takes to form and to fail over."""

import time
from collections.abc import Iterable
from contextlib import closing, suppress
from functools import partial
from typing import NamedTuple

from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair
from cutheal.harness.cli.commands.output import print_diagnostic
from cutheal.harness.programs.distributed import DistributedSystem, NotInstalled
from cutheal.harness.resolver.clusters import resolve

SPEED = 5

GOALS_S = {
    **dict.fromkeys(["redis", "redis-sentinel", "etcd", "nats"], 3),
    **dict.fromkeys(["redis-cluster", "postgres", "patroni", "mysql", "galera", "mongo-replica-set"], 30),
    **dict.fromkeys(["zookeeper", "rabbitmq", "kafka", "nodecore"], 30),
}


class Timing(NamedTuple):
    """The wall-clock seconds until a system was formed, and from the kill until its next write."""

    form_s: float
    fail_over_s: float


def failover(run: BenchRun) -> None:
    """Time each installed system with its default settings, at speed 5 or the highest that it allows."""
    for name, system in installed_systems(GOALS_S).items():
        speed = min(SPEED, system.max_speed)
        goal = Goal.at_most(GOALS_S[name], f"within {GOALS_S[name]} s")
        case = BenchCase(f"{name}: formed and failed over, at speed {speed:g} / 1", "s", goal)
        run.compare_all([case], partial(_sample, run, system, speed))


def _sample(run: BenchRun, system: DistributedSystem, speed: float) -> list[SamplePair]:
    normal_s = sum(form_and_fail_over(run, system, 1))
    return [(sum(form_and_fail_over(run, system, speed)) if speed > 1 else normal_s, normal_s)]


def installed_systems(names: Iterable[str]) -> dict[str, DistributedSystem]:
    """Return those of some ready-made systems that can start on this machine."""
    from cutheal.systems import BY_NAME  # noqa: PLC0415 - other commands do not need it

    installed: dict[str, DistributedSystem] = {}
    for name in names:
        with suppress(NotInstalled):
            BY_NAME[name]().programs("")
            installed[name] = BY_NAME[name]()
    return installed


def form_and_fail_over(run: BenchRun, system: DistributedSystem, speed: float) -> Timing:
    """Start a system, and kill its leader."""
    spec = resolve(program=system, speed=speed)
    started_at = time.monotonic()
    cluster = run.session.cluster(spec, owner=f"cutheal bench {run.bench}", on_progress=print_diagnostic)
    with closing(cluster):
        formed_at = time.monotonic()
        cluster.fail_over(None if cluster.parts.leaders.is_reported else cluster.nodes[0])
        return Timing(formed_at - started_at, time.monotonic() - formed_at)
