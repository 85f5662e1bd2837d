"""ZooKeeper with three servers: a session and its ephemeral node survive a failover.

Copy this file as it is. It needs `apt install zookeeper` and `pip install kazoo`.
"""

import pytest

from cutheal.systems import ZooKeeper

kazoo = pytest.importorskip("kazoo.client", reason="no kazoo (pip install kazoo)")


@pytest.mark.cluster(program=ZooKeeper())
def test_an_ephemeral_node_survives_a_failover(cluster):
    client = kazoo.KazooClient(cluster.url, timeout=40)
    client.start()
    try:
        client.create("/lock", ephemeral=True)
        session, _ = client.client_id
        cluster.fail_over()
        cluster.wait_until(lambda: client.exists("/lock").ephemeralOwner, session, within_s=60)
    finally:
        client.stop()
        client.close()
