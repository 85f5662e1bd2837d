"""A running node reads and writes through one service, which chooses Distro or Raft by the key (R1, R2, R4).

The two protocols have different guarantees, so a fault shows which of them has stored an instance.
"""

from dataclasses import replace

import pytest

from cutheal import ApiError, Cluster, Instance, Node
from tests.integration.registrations import lasting, register, retry, wait_listed, wait_split
from tests.integration.timing import HEAL_WITHIN_S, NEVER_S, STEADY_LEADER, STEADY_RING

NO_HEALTH_CHECKS = {"timings.probe_first_s": NEVER_S}

pytestmark = pytest.mark.cluster(cp=True, config=STEADY_LEADER | STEADY_RING | NO_HEALTH_CHECKS)

EPHEMERAL = lasting(1)
PERSISTENT = Instance("127.0.0.1", 1)


@pytest.mark.requirement("R1")
@pytest.mark.parametrize("ephemeral", [True, False], ids=["Distro", "Raft"])
def test_both_protocols_serve_the_same_writes_and_reads(cluster: Cluster, ephemeral: bool) -> None:
    s1, s2, s3 = cluster.nodes
    instance = EPHEMERAL if ephemeral else PERSISTENT
    register(cluster, s1, "orders", instance, ephemeral=ephemeral)
    retry(cluster, lambda: s2.api.update("orders", instance, weight=2.0, ephemeral=ephemeral))
    wait_listed(cluster, "orders", [replace(instance, weight=2.0)])
    assert s3.api.instance("orders", instance).weight == 2.0
    retry(cluster, lambda: s3.api.deregister("orders", instance, ephemeral=ephemeral))
    wait_listed(cluster, "orders", [])


@pytest.mark.requirement("R2", "R4")
def test_only_the_ap_protocol_accepts_writes_without_a_majority(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    with cluster.isolate(s3, cut="refuse"):
        wait_split(cluster, [s1, s2], [s3])
        cluster.wait_until(lambda: s3.raft.leader, None, within_s=60)
        with pytest.raises(ApiError) as refusal:
            s3.api.register("orders", PERSISTENT, ephemeral=False)
        assert (refusal.value.status, refusal.value.is_definite) == (503, True)
        s3.api.register("orders", EPHEMERAL)
        assert status_of(s3) == "UP"
    wait_listed(cluster, "orders", [EPHEMERAL])


@pytest.mark.requirement("R4", "R6")
def test_the_key_decides_which_protocol_stores_an_instance(cluster: Cluster) -> None:
    """Distro keeps its lists in memory, so only what Raft has stored survives the death of all nodes."""
    register(cluster, cluster["s1"], "orders", EPHEMERAL)
    register(cluster, cluster["s1"], "orders", PERSISTENT, ephemeral=False)
    wait_listed(cluster, "orders", [EPHEMERAL, PERSISTENT])
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.restart()
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    wait_listed(cluster, "orders", [PERSISTENT])


@pytest.mark.requirement("R4", "R14")
def test_a_node_is_available_only_once_distro_has_loaded(cluster: Cluster) -> None:
    s3 = cluster["s3"]
    with cluster.isolate(s3):
        s3.restart()
        cluster.wait_until(lambda: status_of(s3), "STARTING", within_s=60)
    cluster.wait_until(lambda: status_of(s3), "UP", within_s=HEAL_WITHIN_S)


def status_of(node: Node) -> str:
    return node.api.get("/nacos/v1/core/cluster/health").json()["data"]
