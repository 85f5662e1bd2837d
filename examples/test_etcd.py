"""A three-member etcd cluster: an isolated leader acknowledges nothing, and the history is linearizable.

Copy this file as it is. It needs `apt install etcd-server`, and no client library.
"""

import pytest

from cutheal import ApiError, Unreachable
from cutheal.systems import Etcd

pytestmark = pytest.mark.cluster(program=Etcd(), speed=2)


def test_an_isolated_leader_acknowledges_nothing(cluster):
    """The majority elects a new leader, whose writes reach the old one after the partition heals."""
    old = cluster.wait_leader(within_s=60)
    new = cluster.fail_over(by="partition")
    with pytest.raises((ApiError, Unreachable)):
        old.api.write_key("never", "acknowledged")
    new.api.write_key("color", "red")
    cluster.heal()
    cluster.wait_until(lambda: old.api.read_key("color"), "red", within_s=60)


def test_the_history_is_linearizable_while_the_leader_is_isolated(cluster):
    """The clients send requests to all members, including the isolated one."""
    with cluster.check("register") as clients, cluster.isolate(cluster.wait_leader(within_s=60)):
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count > 100, within_s=100)
