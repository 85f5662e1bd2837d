"""Redis with Sentinel: isolating the primary causes a failover, in which `WAIT` protects every write.

Copy this file as it is. It needs `apt install redis-server` and `pip install redis`.
"""

import pytest

from cutheal.systems import RedisSentinel

pytest.importorskip("redis", reason="no Python package redis (pip install redis)")


@pytest.mark.cluster(program=RedisSentinel(), speed=5)
def test_no_acknowledged_write_is_lost_in_a_failover(cluster):
    def wait_for_writes():
        enough = clients.acknowledged + 20
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count >= enough, within_s=300)

    old = cluster.leader()
    with cluster.check("set") as clients:
        wait_for_writes()
        cluster.fail_over(by="partition")
        cluster.heal()
        cluster.wait_ready(within_s=300)
        wait_for_writes()
    assert old.api.info("replication")["role"] == "slave"
