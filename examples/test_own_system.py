"""A description of a whole system, here etcd, as a model for describing your own.

Copy this file, and replace the command line and the requests. It needs `apt install etcd-server`.
"""

import shutil
from base64 import b64decode, b64encode
from contextlib import closing
from dataclasses import dataclass
from functools import partial

import pytest

from cutheal import (
    Clients,
    Command,
    DistributedSystem,
    ExternalProgram,
    HttpClient,
    HttpOk,
    ReplicatedStore,
    WorkloadPlan,
)

pytestmark = pytest.mark.skipif(not shutil.which("etcd"), reason="no etcd on PATH (apt install etcd-server)")


def encode(value):
    return b64encode(str(value).encode()).decode()


def put(api, key, value):
    api.post("/v3/kv/put", json={"key": encode(key), "value": encode(value)})


def get(api, key, *, own_copy=False):
    found = api.post("/v3/kv/range", json={"key": encode(key), "serializable": own_copy}).json().get("kvs")
    return b64decode(found[0].get("value", "")).decode() if found else None


def remove(api, key):
    api.post("/v3/kv/deleterange", json={"key": encode(key)})


def connect(node):
    return HttpClient(f"http://{node.address}", timeout_real_s=1)


def is_leader(api):
    status = api.post("/v3/maintenance/status", json={}).json()
    return status.get("leader") == status["header"]["member_id"]


def member(names):
    """Describe one node. Its ports are not the usual ones, on which an installed etcd may be listening."""
    argv = [
        "etcd",
        "--name={name}",
        "--listen-client-urls=http://0.0.0.0:4379",
        "--advertise-client-urls=http://{address}",
        "--listen-peer-urls=http://0.0.0.0:4380",
        "--initial-advertise-peer-urls=http://{name}:4380",
        "--initial-cluster=" + ",".join(f"{name}=http://{name}:4380" for name in names),
    ]
    command = Command(argv, netns=True, port=4379)
    return ExternalProgram(command, ready=HttpOk("/health"), leader=is_leader, boot_real_s=60)


@dataclass(frozen=True)
class Store(DistributedSystem):
    name = "store"
    any_node_takes_writes = True

    def programs(self, prefix):
        names = [f"{prefix}store{number}" for number in (1, 2, 3)]
        return dict.fromkeys(names, member(names))

    def url(self, addresses):
        return ",".join(f"http://{address}" for address in addresses)

    def primary_url(self, address):
        return f"http://{address}"

    def form(self, nodes):
        for node in nodes:
            if node.api.get("/health").json()["health"] != "true":
                return f"{node.name} is not healthy"
        return None

    def write(self, leader, others, key):  # noqa: ARG002 - all keys have the same leader
        put(leader.api, "cutheal", "written")

    def clients(self):
        wipes = ("empty_node", "empty_node_in_partition", "empty_node_meets_stale_node")
        replicated = ReplicatedStore(
            functions={"write": put, "delete": remove, "read": partial(get, own_copy=True)},
            conflicts="latest",
            ruled_out=dict.fromkeys(wipes, "a member must not return without its log"),
        )
        return Clients(connect=connect, store={}, replicated=replicated)


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    """Start the system once for all tests, each of which leaves it formed."""
    return cluster_factory_module(program=Store())


def test_the_history_is_linearizable_across_a_failover(cluster):
    plan = WorkloadPlan(clients=3, think_real_s=0.05)
    with cluster.check("register", plan=plan, read=get, write=put) as clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=60)
        cluster.fail_over()
        cluster.restore()
        enough = clients.acknowledged + 50
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count >= enough, within_s=60)


def test_no_acknowledged_change_is_lost_in_a_failover(cluster):
    cluster.check_replication("failover")


def test_a_client_recovers_from_the_death_of_its_server(cluster):
    with closing(HttpClient(cluster.primary_url)) as client:
        cluster.drill("kill", lambda: put(client, "color", "blue"))
