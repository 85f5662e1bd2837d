"""`cutheal bench speed`: failover time and per-request CPU cost under time dilation."""

import json
import shutil
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair, wait_real_s
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.spec import ClusterSpec, spec_of_system
from cutheal.harness.http.client import HttpClient
from cutheal.harness.programs import Command, ExternalProgram, HttpOk

SPEEDS = (5, 10)
REQUESTS = 20_000
IDLE_REAL_S = 1.0
ELECTION_WITHIN_S = 3000.0
"""Scaled seconds. Sentinels mark a primary down after 30, and retry a split vote after 360."""

REDIS_SERVER = ["redis-server", "--protected-mode", "no", "--save", ""]
SENTINEL_SCRIPT = """cat > sentinel.conf <<END
sentinel resolve-hostnames yes
sentinel monitor shop r1 6379 2
END
exec redis-sentinel sentinel.conf --protected-mode no"""

ETCD_MEMBERS = "s1=http://s1:2380,s2=http://s2:2380,s3=http://s3:2380"
ETCD_CLIENT_OPTIONS = "--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://{name}:2379"
ETCD_PEER_OPTIONS = "--listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://{name}:2380"

FindLeader = Callable[[Cluster], str | None]
"""Returns the name of the leader, or None while there is none."""


class FailoverSystem(NamedTuple):
    """A replicated system whose failover is timed. It is skipped if its program is not installed."""

    required_program: str
    spec_at_speed: Callable[[float], ClusterSpec]
    find_leader: FindLeader


def speed(run: BenchRun) -> None:
    """Time the election after the leader is killed, with the documented timeouts of each system."""
    for name, system in SYSTEMS.items():
        if shutil.which(system.required_program):
            cases = [BenchCase(f"{name}: another one leads, at speed {factor} / 1", "s") for factor in SPEEDS]
            run.compare_all(cases, partial(_sample_failovers, run, system))
    if shutil.which("redis-benchmark"):
        server = ExternalProgram(Command(REDIS_SERVER, netns=True, port=6379))
        one_server = partial(run.cluster, nodes=1, program=server)
        with one_server(speed=10) as fast, one_server() as normal:
            label = "redis, 50 clients: processor time of a request, at speed 10 / 1"
            run.compare_inputs(
                BenchCase(label, "us", Goal.ratio_at_most(1.1)), _cpu_us_per_request, fast, normal
            )


def _sample_failovers(run: BenchRun, system: FailoverSystem) -> list[SamplePair]:
    """Pair the failover time at each of `SPEEDS` with one measurement at normal speed."""
    normal_s = _failover_s(run, system, 1)
    return [(_failover_s(run, system, factor), normal_s) for factor in SPEEDS]


def _failover_s(run: BenchRun, system: FailoverSystem, factor: float) -> float:
    """Return the wall-clock time from killing the leader until another node is the leader."""
    spec = system.spec_at_speed(factor)
    with closing(run.session.cluster(spec, owner=f"cutheal bench {run.bench}")) as cluster:
        current_leader = partial(system.find_leader, cluster)
        old_leader = cluster.wait_until(current_leader, bool, within_s=ELECTION_WITHIN_S)
        assert old_leader is not None
        cluster[old_leader].kill()
        started_at = time.monotonic()
        cluster.wait_until(
            current_leader, lambda leader: leader not in (None, old_leader), within_s=ELECTION_WITHIN_S
        )
        return time.monotonic() - started_at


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


def _redis_spec(factor: float) -> ClusterSpec:
    replica = [*REDIS_SERVER, "--replicaof", "r1", "6379"]
    server = Command(replica, argv_of={"r1": REDIS_SERVER}, netns=True, port=6379)
    sentinel = Command(["sh", "-c", SENTINEL_SCRIPT], netns=True, port=26379)
    nodes = dict.fromkeys(["r1", "r2"], ExternalProgram(server))
    nodes |= dict.fromkeys(["a", "b", "c"], ExternalProgram(sentinel))
    return spec_of_system(nodes, speed=factor)


def _redis_primary(cluster: Cluster) -> str | None:
    """Return the name of the primary once all sentinels know each other and the replica."""
    query = ["redis-cli", "-p", "26379", "--json", "sentinel", "master", "shop"]
    reported = json.loads(cluster.host("a").run(query).stdout)
    if reported["num-other-sentinels"] != "2" or reported["num-slaves"] != "1":
        return None
    return next((node.name for node in cluster.nodes if node.host == reported["ip"]), None)


def _etcd_spec(factor: float) -> ClusterSpec:
    argv = ["etcd", "--name", "{name}", "--data-dir", "data", "--initial-cluster", ETCD_MEMBERS]
    argv += ETCD_CLIENT_OPTIONS.split()
    argv += ETCD_PEER_OPTIONS.split()
    program = ExternalProgram(Command(argv, netns=True, port=2379), ready=HttpOk("/health"))
    return ClusterSpec(program=program, speed=factor)


def _etcd_leader(cluster: Cluster) -> str | None:
    for node in cluster.nodes:
        if node.is_running:
            with closing(HttpClient(f"http://{node.address}", 1.0)) as client:
                reported = json.loads(client.post("/v3/maintenance/status", "{}").text)
                if reported.get("leader") == reported["header"]["member_id"]:
                    return node.name
    return None


SYSTEMS: Mapping[str, FailoverSystem] = {
    "redis with sentinels": FailoverSystem("redis-sentinel", _redis_spec, _redis_primary),
    "etcd": FailoverSystem("etcd", _etcd_spec, _etcd_leader),
}
