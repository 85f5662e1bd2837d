"""`cutheal bench speed`: failover time and per-request CPU cost under time dilation."""

import shutil
import time
from functools import partial
from pathlib import Path

from cutheal.harness.cli.commands.bench.failover import form_and_fail_over, installed_systems
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair, wait_real_s
from cutheal.harness.cluster import Cluster
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.forms import Command

SPEEDS = (5, 10)
REQUESTS = 20_000
IDLE_REAL_S = 1.0

REDIS_SERVER = ["redis-server", "--protected-mode", "no", "--save", ""]

SYSTEMS = {"redis with sentinels": "redis-sentinel", "etcd": "etcd"}
"""The ready-made systems whose failover is timed, by the names of their cases."""


def speed(run: BenchRun) -> None:
    """Time the failover after the leader is killed."""
    installed = installed_systems(SYSTEMS.values())
    for label, name in SYSTEMS.items():
        if name in installed:
            cases = [
                BenchCase(f"{label}: another one leads, at speed {factor} / 1", "s") for factor in SPEEDS
            ]
            run.compare_all(cases, partial(_sample_failovers, run, installed[name]))
    if shutil.which("redis-benchmark"):
        server = ExternalProgram(Command(REDIS_SERVER, netns=True, port=6379))
        one_server = partial(run.cluster, nodes=1, program=server)
        with one_server(speed=10) as fast, one_server() as normal:
            label = "redis, 50 clients: processor time of a request, at speed 10 / 1"
            run.compare_inputs(
                BenchCase(label, "us", Goal.ratio_at_most(1.1)), _cpu_us_per_request, fast, normal
            )


def _sample_failovers(run: BenchRun, system: DistributedSystem) -> list[SamplePair]:
    """Pair the failover time at each of `SPEEDS` with one measurement at normal speed."""
    normal_s = form_and_fail_over(run, system, 1).fail_over_s
    return [(form_and_fail_over(run, system, factor).fail_over_s, normal_s) for factor in SPEEDS]


def _cpu_us_per_request(cluster: Cluster) -> float:
    """Return the CPU microseconds per request of the server and its time shim, minus their idle load."""
    (node,) = cluster.nodes

    def read_time_and_cpu_s() -> tuple[float, float]:
        # The first field of schedstat is the time on a CPU, in nanoseconds.
        schedstats = [Path(f"/proc/{pid}/schedstat").read_text() for pid in node.process.live_pids]
        cpu_ns = sum(int(schedstat.split()[0]) for schedstat in schedstats)
        return time.monotonic(), cpu_ns / 1e9

    benchmark = ["redis-benchmark", "-t", "set", "-n", str(REQUESTS), "-q"]
    idle_started_at, cpu_before_idle_s = read_time_and_cpu_s()
    wait_real_s(IDLE_REAL_S, "a sample of the idle load")
    load_started_at, cpu_before_load_s = read_time_and_cpu_s()
    cluster.host(node.name).run(benchmark, within_real_s=300)
    load_ended_at, cpu_after_load_s = read_time_and_cpu_s()

    idle_cpu_share = (cpu_before_load_s - cpu_before_idle_s) / (load_started_at - idle_started_at)
    background_cpu_s = idle_cpu_share * (load_ended_at - load_started_at)
    request_cpu_s = cpu_after_load_s - cpu_before_load_s - background_cpu_s
    return request_cpu_s / REQUESTS * 1e6
