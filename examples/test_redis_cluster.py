"""Redis Cluster: a client follows the failover of a shard, and an isolated primary soon rejects writes.

Copy this file as it is. It needs `apt install redis-server` and `pip install redis`.
"""

import pytest

from cutheal.systems import RedisCluster, ServerError

redis = pytest.importorskip("redis", reason="no redis (pip install redis)")


def accepts_writes(node):
    try:
        return node.api.call("SET", "color", "green") == "OK"
    except ServerError:  # CLUSTERDOWN, or MOVED
        return False


@pytest.mark.cluster(program=RedisCluster(), speed=10)
def test_a_replica_takes_over_from_an_isolated_primary(cluster):
    with redis.RedisCluster.from_url(cluster.url) as client:
        client.set("color", "red")
        old = cluster.leader(key="color")
        cluster.fail_over(by="partition", key="color")
        cluster.wait_until(lambda: accepts_writes(old), False, within_s=120)
        cluster.heal()
        cluster.wait_ready(within_s=300)
        assert client.get("color") == b"red"
        assert cluster.leader(key="color") is not old
