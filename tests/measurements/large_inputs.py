"""Times waits, nodecore, bundles and loads on large inputs. Each line has a CPU time beside its baseline.

pytest tests/measurements/large_inputs.py -qs
"""

import json
import os
import shutil
from functools import partial
from itertools import count
from statistics import median
from time import process_time

import pytest

from cutheal import ConditionNotMet, ExternalProgram, Instance, Wsgi
from cutheal.files.bundle_files import create_bundle
from cutheal.fixtures.reporting.bundles import Bundle
from cutheal.harness.cli.commands.bench.node_usage import cpu_s
from cutheal.harness.cli.commands.bench.registry_load import PORT, register_request, send_all
from tests.measurements.timing import show_ratio, time_s

KEYS = 100_000
CALLS = 50_000
RAFT_ENTRIES = 10_000
INSTANCES = int(os.environ.get("INSTANCES", "2000"))
LOG_LINE = b"2027-01-05 10:00:00.123 WARN [raft] s1 cannot reach s2, and tries again at once\n"


def make_store(node):
    """Return a store whose nodes list their keys in different orders. A POST changes one key."""
    numbers = reversed(range(KEYS)) if node.name == "s2" else range(KEYS)
    data = {f"key{number}": {"v": number, "tags": ["a", "b"], "s": f"value-{number}"} for number in numbers}
    bodies = [json.dumps(data).encode()]

    def application(environ, start_response):
        if environ["REQUEST_METHOD"] == "POST":
            bodies.append(json.dumps(data | {"key5": None}).encode())
        start_response("200 OK", [("Content-Type", "application/json")])
        return bodies[-1:]

    return application


@pytest.mark.cluster(program=ExternalProgram(Wsgi(make_store), data="/"), nodes=3)
def test_wait_converged(cluster):
    def compare():
        first, second, third = (node.api.get("/").json() for node in cluster.nodes)
        assert first == second == third

    def wait_in_vain():
        with pytest.raises(ConditionNotMet):
            cluster.wait_converged(within_s=1)

    wait = partial(cluster.wait_converged, within_s=60)
    pairs = [(time_s(wait, process_time), time_s(compare, process_time)) for _ in range(5)]
    waited_s, compared_s = map(median, zip(*pairs, strict=True))
    show_ratio(
        f"wait_converged() on {KEYS:,} equal keys", waited_s, "fetching and comparing them", compared_s
    )
    cluster["s1"].api.post("/")
    show_ratio("wall-clock time of a failed wait", time_s(wait_in_vain), "its within_s", 1)


@pytest.mark.cluster(time_scale=1)
def test_ephemeral_registrations(cluster):
    node, runs = cluster["s1"], count()

    def fill(instances):
        service = cluster.service_owned_by(node, prefix=f"Run{next(runs)}-")
        requests = [register_request(service, number) for number in range(instances)]
        return time_s(lambda: send_all(node.address, requests, 1), partial(cpu_s, node.pid))

    few_s = median(fill(INSTANCES // 10) for _ in range(3))
    show_ratio(f"registering {INSTANCES:,} instances of one service", fill(INSTANCES), "a tenth", few_s)


@pytest.mark.cluster(cp=True, time_scale=0.5)
def test_raft(cluster):
    leader = cluster.wait_leader(within_s=60)
    follower = next(node for node in cluster.nodes if node is not leader)
    leader.api.register("db", Instance("127.1.0.0", PORT), ephemeral=False)
    leader.api.put("/nacos/v1/ns/cluster", serviceName="db", clusterName="DEFAULT", healthChecker="NONE")

    def register(numbers):
        for number in numbers:
            instance = Instance(f"127.1.{number >> 8}.{number & 255}", PORT)
            leader.api.register("db", instance, ephemeral=False)

    def restart_s():
        follower.kill()
        follower.restart()
        cluster.wait_converged(within_s=120)
        return cpu_s(follower.pid)

    on_leader = partial(cpu_s, leader.pid)
    few_s = time_s(partial(register, range(1, RAFT_ENTRIES // 10)), on_leader)
    short_restart_s = restart_s()
    many_s = few_s + time_s(partial(register, range(RAFT_ENTRIES // 10, RAFT_ENTRIES)), on_leader)
    show_ratio(f"registering {RAFT_ENTRIES:,} persistent instances", many_s, "a tenth", few_s)
    show_ratio(f"a restart after {RAFT_ENTRIES:,} entries", restart_s(), "after a tenth", short_restart_s)


def test_endless_log(tmp_path):
    def copy(megabytes):
        log, bundle = tmp_path / "s1.log", Bundle(directory=create_bundle(tmp_path / "bundle"))
        with log.open("wb") as file:
            file.writelines([LOG_LINE * (10**6 // len(LOG_LINE))] * megabytes)
        copied_s = time_s(partial(bundle.add_log, "s1", log), process_time)
        print(f"\n{megabytes} MB of a log become {(bundle.directory / 's1.log').stat().st_size / 1e6:.0f} MB")
        return copied_s

    show_ratio("adding a log of 850 MB to a bundle", copy(850), "85 MB", copy(85))
    shutil.rmtree(tmp_path)


@pytest.mark.cluster(nodes=1)
@pytest.mark.load(clients=4)
def test_load(cluster, load):
    def run(calls):
        with load.run(lambda client: client.api.members()) as running:
            running.wait_done(calls, within_s=10_000)

    few_s = median(time_s(partial(run, CALLS // 10), process_time) for _ in range(3))
    show_ratio(f"a load of {CALLS:,} requests", time_s(partial(run, CALLS), process_time), "a tenth", few_s)
