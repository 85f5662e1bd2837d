"""Which profile a cluster runs if its test names none."""

import pytest

from cutheal import Cluster, Instance

REMOVED, ADDED = (Instance(f"10.0.0.{n}", 8080, unhealthy_after_s=3600, remove_after_s=3600) for n in (1, 2))


def test_a_deregistration_holds_against_a_registration_on_the_other_side(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    s1.api.register("orders", REMOVED)
    cluster.wait_converged(within_s=60)
    with cluster.partition([s1, s2], [s3]):
        cluster.wait_members({s1: [s1, s2], s2: [s1, s2], s3: [s3]}, within_s=120)
        s1.api.deregister("orders", REMOVED)
        s3.api.register("orders", ADDED)
    cluster.wait_converged(within_s=120)
    assert [instance.ip for instance in s1.api.instances("orders")] == [ADDED.ip]


@pytest.mark.cluster(nodes=1, config={"verify_by": "checksums"})
def test_checksums_select_documented(cluster: Cluster) -> None:
    assert cluster.nodes[0].api.state()["profile"] == "documented"
