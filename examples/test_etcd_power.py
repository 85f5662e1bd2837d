"""etcd keeps every acknowledged write when all its members lose power at once.

Copy this file as it is. It needs `apt install etcd-server`, and no client library.
"""

import pytest

from cutheal.systems import Etcd


@pytest.mark.cluster(program=Etcd(), disk=True)
def test_no_acknowledged_write_is_lost(cluster):
    for number in range(50):
        cluster.nodes[number % 3].api.write_key(f"orders/{number}", number)
    cluster.lose_power()
    for node in cluster.nodes:
        node.restart()
    cluster.wait_until(lambda: len(cluster["etcd1"].api.read_prefix("orders/")), 50, within_s=60)
