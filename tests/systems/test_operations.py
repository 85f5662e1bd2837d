"""What a test can do to the servers of a ready-made system by itself."""

import pytest

from cutheal.systems import MySQL, RedisCluster
from tests.systems.contract import require

pytestmark = pytest.mark.timeout(120)

QUICK = {"cluster-node-timeout": 2000}


def start_shard(cluster_factory, settings):
    """Return a new Redis Cluster, one of its primaries, and the replica of that."""
    cluster = cluster_factory(program=require(RedisCluster(settings=settings)))
    primary = cluster.leader(key="color")
    followed = {node: node.api.info("replication").get("master_host") for node in cluster.nodes}
    (replica,) = (node for node, host in followed.items() if host == primary.host)
    return cluster, primary, replica


def returns_as_another_member(cluster, node):
    old_id = node.api.call("CLUSTER", "MYID")
    node.restart(wipe=True)
    return cluster.wait_until(lambda: node.api.call("CLUSTER", "MYID"), bool, within_s=30) != old_id


@pytest.mark.slow
def test_a_wiped_primary_of_redis_cluster_does_not_wait_for_a_replica_that_is_cut_off(cluster_factory):
    cluster, primary, replica = start_shard(cluster_factory, QUICK)
    with cluster.isolate(replica):
        assert returns_as_another_member(cluster, primary)


def test_a_wiped_primary_of_redis_cluster_does_not_wait_without_a_quorum(cluster_factory):
    cluster, primary, _ = start_shard(cluster_factory, QUICK)
    roles = {node: node.api.info("replication")["role"] for node in cluster.nodes if node is not primary}
    next(node for node, role in roles.items() if role == "master").kill()
    assert returns_as_another_member(cluster, primary)


def test_a_wiped_primary_of_redis_cluster_does_not_wait_for_a_forbidden_failover(cluster_factory):
    cluster, primary, _ = start_shard(cluster_factory, QUICK | {"cluster-replica-no-failover": True})
    with cluster.isolate(primary):
        assert returns_as_another_member(cluster, primary)


def test_a_replica_of_mysql_keeps_the_semisynchronous_settings_for_its_promotion(cluster_factory):
    settings = {
        "rpl_semi_sync_master_enabled": True,
        "rpl_semi_sync_slave_enabled": True,
        "rpl_semi_sync_master_timeout": 500,
    }
    _, replica = cluster_factory(program=require(MySQL(settings=settings))).nodes
    assert replica.api.value("SELECT @@rpl_semi_sync_master_enabled") == "1"
