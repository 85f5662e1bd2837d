"""ZooKeeper 3.8.0 can lose acknowledged writes when its leader needs a lagging follower for a majority.

Needs Debian 12's `zookeeper` and `pip install kazoo`. The bug is a race, so run this with `--trials 10 -n 2`.
"""

import pytest

from cutheal.systems import ZooKeeper


@pytest.mark.cluster(program=ZooKeeper(), speed=5)
def test_registers_are_linearizable(cluster):
    with cluster.check("register", within_s=300) as clients:
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count >= 10, within_s=300)
        # This schedule isolates zk2, kills zk1, and heals the partition before zk1 returns.
        with cluster.nemesis(for_s=20, seed=4):
            pass
        cluster.wait_ready(within_s=300)
