"""The tests that `tests/released/recorder.py` runs under a release. Most of them fail on purpose.

Stored bundles name these tests and their statements, so add new tests and leave these as they are.
"""

import json
import shutil
import stat
from pathlib import Path

import pytest

from cutheal import ExternalProgram, Instance, NoFreeSlots, Unsupported, WorkloadPlan, Wsgi, http_route


def make_store(node):
    """A store whose nodes do not replicate."""
    values = {}

    def app(environ, start_response):
        method, key = environ["REQUEST_METHOD"], environ["PATH_INFO"]
        if method == "PUT":
            values[key] = environ["wsgi.input"].read()
        elif method == "DELETE":
            values.pop(key, None)
        is_missing = method == "GET" and key not in values
        start_response("404 Not Found" if is_missing else "200 OK", [("Content-Type", "application/json")])
        return [values.get(key, b"null")]

    return app


def make_shop(node):
    """An application that logs the files that it starts from."""
    root = Path(node.data_dir)
    files = {
        str(path.relative_to(root)): [
            stat.filemode(path.lstat().st_mode),
            path.is_file() and path.read_text(),
        ]
        for path in root.rglob("*")
    }
    print("files:", json.dumps(files), flush=True)

    def app(environ, start_response):
        if environ["REQUEST_METHOD"] == "POST":
            (root / "empty").mkdir(mode=0o700)
            (root / "orders").write_text(node.name)
            (root / "orders").chmod(0o600)
            (root / "latest").symlink_to("orders")
        elif environ["REQUEST_METHOD"] == "DELETE":
            (root / "orders").unlink()
        start_response("200 OK", [])
        return []

    return app


@pytest.mark.cluster(program=ExternalProgram(Wsgi(make_store)), nodes=3)
def test_workload(cluster):
    plan = WorkloadPlan(keys=("k",), clients=3, think_real_s=0.05)
    with cluster.check("map", http_route("/keys/{key}"), plan=plan), cluster.isolate("s3"):
        cluster.run_for(0.4)
        cluster["s2"].pause()
        cluster.run_for(0.1)
        cluster["s2"].resume()


@pytest.mark.cluster(nodes=3, profile="corrected")
def test_replication(cluster):
    cluster.check_replication("partition", stories=["delete"], for_s=30)


@pytest.mark.cluster(nodes=3)
def test_nemesis(cluster):
    with cluster.nemesis(seed=3, faults=["partition"], for_s=12) as rounds:
        for _ in rounds:
            cluster.run_for(1)
            assert not cluster.links.describe_cut_links()


@pytest.mark.cluster(nodes=2)
def test_wait(cluster):
    cluster["s2"].kill()
    cluster.wait_until(lambda: cluster["s2"].condition, lambda condition: condition == "running", within_s=2)


@pytest.mark.parametrize("mode", ["namespaces", "proxies"])
def test_crash_point(cluster_factory, mode):
    shop = ExternalProgram(Wsgi(make_shop, netns=mode == "namespaces"))
    cluster = cluster_factory(program=shop, nodes=2, disk=True)
    for node in cluster.nodes:
        node.api.post("/")
    with cluster.crash_points() as points:
        cluster["s2"].api.delete("/")
    for _ in points:
        pytest.fail("the bundle has this point")


@pytest.mark.cluster(program=ExternalProgram(Wsgi(make_store), no_answer=[Unsupported, NoFreeSlots]), nodes=2)
@pytest.mark.load(clients=1, rate_per_real_s=100)
def test_load(cluster, load):
    errors = [Unsupported("first"), Unsupported("second"), NoFreeSlots("third"), ConnectionRefusedError()]

    def operation(client):
        if errors:
            raise errors.pop()

    with load.run(operation) as running, cluster.isolate("s1"):
        running.wait_done(20, within_s=600)


@pytest.mark.cluster(nodes=3, cp=True, config={"limits.raft_compact_entries": 20})
def test_raft(cluster):
    api = cluster.wait_leader(within_s=600).api
    api.create_service("db")
    unchecked = {"serviceName": "db", "clusterName": "DEFAULT", "healthChecker": "NONE"}
    api.call("PUT", "/nacos/v1/ns/cluster", unchecked)
    for number in range(30):
        instance = Instance("127.0.0.1", 1000 + number, metadata=(("n", str(number)),))
        api.register("db", instance, ephemeral=False)
    cluster.wait_converged(within_s=600)
    member = cluster["s2"]
    members = {"address": member.address, "members": [node.address for node in cluster.nodes]}
    member.kill()
    shutil.copytree(member.data_dir, "raft")
    Path("raft/members.json").write_text(json.dumps(members) + "\n")
