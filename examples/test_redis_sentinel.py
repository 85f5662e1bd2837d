"""Redis with two replicas and three sentinels: isolating the primary causes a failover.

Copy this file as it is. It needs `apt install redis-server redis-sentinel` and `pip install redis`.
"""

import shutil

import pytest

from cutheal import Command, ExternalProgram, Indeterminate, WorkloadPlan

redis = pytest.importorskip("redis", reason="no Python package redis (pip install redis)")
pytestmark = pytest.mark.skipif(
    shutil.which("redis-sentinel") is None, reason="no redis-sentinel on PATH (apt install redis-sentinel)"
)

PRIMARY = ["redis-server", "--protected-mode", "no", "--save", ""]
REPLICA = [*PRIMARY, "--replicaof", "redis1 6379"]

SENTINEL = """cat > sentinel.conf <<END
sentinel resolve-hostnames yes
sentinel monitor shop redis1 6379 2
END
exec redis-sentinel sentinel.conf"""


def connect(node):
    return redis.Redis(node.host, node.port, socket_timeout=1, decode_responses=True)


def is_in_sync(api):
    info = api.info("replication")
    return info["role"] == "master" or info["master_link_status"] == "up"


def has_discovered_all(api):
    master = api.sentinel_master("shop")
    return (master["num-slaves"], master["num-other-sentinels"]) == (2, 2)


COMMON = {
    "connect": connect,
    "no_answer": (redis.RedisError,),
    "boot_real_s": 60,
    "timeout_s": 30,  # after this time, the sentinels mark a primary as down
}
SERVER = ExternalProgram(
    Command(REPLICA, argv_of={"redis1": PRIMARY}, netns=True, port=6379),
    ready=is_in_sync,
    **COMMON,
)
SENTINELS = ExternalProgram(
    Command(["sh", "-c", SENTINEL], netns=True, port=26379), ready=has_discovered_all, **COMMON
)
NODES = dict.fromkeys(["redis1", "redis2", "redis3"], SERVER) | dict.fromkeys(["a", "b", "c"], SENTINELS)


def primary_of(sentinel):
    return redis.Redis(*sentinel.sentinel_get_master_addr_by_name("shop"), socket_timeout=1)


def add(sentinel, key, value):
    """Write to the current primary. The write counts as acknowledged once a replica has it too."""
    with primary_of(sentinel) as primary, primary.pipeline(transaction=False) as pipeline:
        _, replicas = pipeline.sadd(key, value).wait(1, 5000).execute()
    if replicas == 0:
        raise Indeterminate("no replica acknowledged the write")


def read(sentinel, key):
    with primary_of(sentinel) as primary:
        return primary.smembers(key)


@pytest.mark.cluster(nodes=NODES, speed=10)
def test_no_acknowledged_write_is_lost_in_a_failover(cluster):
    primary, *replicas = databases = cluster.nodes[:3]

    def roles(nodes):
        return sorted(node.api.role()[0] for node in nodes)

    def wait_for_writes():
        enough = clients.acknowledged + 20
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count >= enough, within_s=300)

    plan = WorkloadPlan(clients=3, mix={"add": 1}, think_real_s=0.2)
    with cluster.check("set", plan=plan, nodes=cluster.nodes[3:], add=add, read=read) as clients:
        wait_for_writes()
        with cluster.isolate(primary):
            # After a split vote, the sentinels retry the election only six minutes later.
            cluster.wait_until(lambda: roles(replicas), ["master", "slave"], within_s=2000)
            wait_for_writes()
        cluster.wait_until(lambda: roles(databases), ["master", "slave", "slave"], within_s=200)
        wait_for_writes()
