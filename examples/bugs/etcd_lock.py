"""etcd 3.4 grants a lock to a client whose lease has already expired, so two clients can hold it.

The first two tests are expected to fail. The third shows the safe way to use the lock.
"""

import json

import pytest

from cutheal import HttpClient, Refused, WorkloadPlan
from cutheal.systems import Etcd

PLAN = WorkloadPlan(clients=8, keys=["shop"], think_real_s=0.01)

pytestmark = pytest.mark.cluster(program=Etcd())


def connect(node):
    etcd = HttpClient(f"http://{node.address}", timeout_real_s=10)
    etcd.held = None  # the key of the lock that this client holds
    return etcd


def acquire(etcd, key):
    lease = etcd.post("/v3/lease/grant", json.dumps({"TTL": 2})).json()["ID"]
    etcd.held = etcd.post("/v3/lock/lock", json.dumps({"name": key, "lease": lease})).json()["key"]


def release(etcd, key):
    if etcd.held:  # otherwise this is a new connection, and the lease expires by itself
        etcd.post("/v3/lock/unlock", json.dumps({"key": etcd.held}))


def acquire_with_token(etcd, key):
    acquire(etcd, key)
    found = etcd.post("/v3/kv/range", json.dumps({"key": etcd.held})).json().get("kvs")
    if not found:
        raise Refused("the lease has expired")
    return int(found[0]["create_revision"])


def use(etcd, key, revision):
    still_held = {"key": etcd.held, "target": "CREATE", "create_revision": revision}
    write = {"compare": [still_held], "success": [{"request_put": {"key": "c3RvY2s=", "value": "MQ=="}}]}
    if not etcd.held or not etcd.post("/v3/kv/txn", json.dumps(write)).json().get("succeeded"):
        raise Refused("the lock was lost")


def test_one_holder_under_random_faults(cluster):
    clients = cluster.check("holder", plan=PLAN, connect=connect, acquire=acquire, release=release)
    with clients, cluster.nemesis(for_s=20):
        pass


def test_one_holder_minimized(cluster):
    with cluster.check("holder", plan=PLAN, connect=connect, acquire=acquire, release=release):
        cluster.run_for(1.9)
        with cluster.partition(["etcd3"], ["etcd1", "etcd2"]):
            cluster.run_for(7)


def test_fencing_tokens_are_safe(cluster):
    functions = {"acquire": acquire_with_token, "use": use, "release": release}
    with cluster.check("fencing", plan=PLAN, connect=connect, **functions), cluster.nemesis(for_s=20):
        pass
