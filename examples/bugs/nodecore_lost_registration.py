"""Nacos' Distro protocol loses a registration if both sides of a partition have changed one service.

It needs nothing but cutheal, whose built-in system follows that protocol in its profile `documented`. The
test is expected to fail. With the default profile, `corrected`, the nodes merge their lists, and it passes.
"""

import pytest

from cutheal import Instance

FIRST, SECOND = (Instance(f"10.0.0.{n}", 8080, unhealthy_after_s=600, remove_after_s=600) for n in (1, 2))


@pytest.mark.cluster(profile="documented")
def test_registrations_on_both_sides_of_a_partition_survive_the_heal(cluster):
    s1, s2, s3 = cluster.nodes
    with cluster.partition([s1, s2], [s3]):
        cluster.wait_until(lambda: [len(node.view().sees) for node in cluster.nodes], [2, 2, 1], within_s=120)
        s1.api.register("orders", FIRST)
        s3.api.register("orders", SECOND)

    cluster.wait_converged(within_s=120)
    registered = sorted(instance.ip for instance in s1.api.instances("orders"))
    assert registered == [FIRST.ip, SECOND.ip]
