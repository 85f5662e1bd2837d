"""A running node reads and writes through one service, which chooses Distro or Raft by the key (R1, R2, R4).

The two protocols have different guarantees, so a fault shows which of them has stored an instance.
"""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from cutheal import ApiError, Cluster, Instance, Node
from cutheal.nodecore.config import Limits
from tests.inconclusive import require_situation
from tests.integration.cp.roles import by_role
from tests.integration.registrations import lasting, register, retry, wait_listed, wait_split
from tests.integration.timing import HEAL_WITHIN_S, NEVER_S, NO_HEALTH_CHECKS, STEADY_LEADER, STEADY_RING

SETTINGS = STEADY_LEADER | STEADY_RING | NO_HEALTH_CHECKS

pytestmark = pytest.mark.cluster(cp=True, config=SETTINGS)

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


@pytest.mark.requirement("R4")
@pytest.mark.cluster(
    config=SETTINGS | {"timings.raft_request_timeout_s": NEVER_S, "timings.raft_fallback_s": NEVER_S}
)
def test_ephemeral_requests_are_served_while_the_waiting_slots_for_raft_are_full(cluster: Cluster) -> None:
    """Persistent writes wait at a leader that has lost its majority. Each holds a slot and a thread."""
    slots = Limits().cp_waiting_max
    leader, *followers = by_role(cluster)
    api = leader.api
    with ThreadPoolExecutor(slots) as clients:
        for follower in followers:
            follower.kill()
        wait_split(cluster, [leader])
        require_situation(leader.raft.state == "leader", "the remaining node is the leader")
        last_index = api.raft()["last_index"]
        for number in range(slots):
            clients.submit(api.register, f"waiting{number}", PERSISTENT, ephemeral=False)
        cluster.wait_until(lambda: api.raft()["last_index"], last_index + slots, within_s=60)

        api.register("orders", EPHEMERAL)
        api.update("orders", EPHEMERAL, weight=2.0)
        assert api.beat("orders", EPHEMERAL)["code"] == 10200
        assert api.instance("orders", EPHEMERAL).weight == 2.0
        assert api.instances("orders") == [EPHEMERAL]
        # Unlike the other requests, this one needs a free thread.
        labels = {"serviceName": "orders", "consistencyType": "ephemeral", "metadata": "zone=a"}
        api.ask("PUT", "/nacos/v1/ns/instance/metadata/batch", labels)
        api.deregister("orders", EPHEMERAL)
        assert api.instances("orders") == []

        with pytest.raises(ApiError) as refusal:
            api.register("orders", PERSISTENT, ephemeral=False)
        assert (refusal.value.status, refusal.value.is_definite) == (503, True)

        # Two followers could elect another leader. A write that is lost on its way there would keep its slot
        # until its timeout, which never comes in this test.
        followers[0].restart()
    register(cluster, leader, "orders", PERSISTENT, ephemeral=False)  # The slots are free again.
    wait_listed(cluster, "orders", [PERSISTENT], [leader, followers[0]])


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
