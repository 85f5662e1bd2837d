"""`wait_converged` compares all replicated data, and says so where a fault keeps it from doing that."""

from functools import partial

import pytest

from cutheal import Cluster, ConditionNotMet, Instance, Node
from tests.observations import take_unchecked

WITHIN_S = 400.0
INSTANCE = Instance("127.0.0.1", 9)
SWITCHES = "/nacos/v1/ns/operator/switches"

pytestmark = pytest.mark.cluster(nodes=3, cp=True)


def leader_first(cluster: Cluster) -> list[Node]:
    leader = cluster.wait_leader(within_s=WITHIN_S)
    return sorted(cluster.nodes, key=lambda node: node is not leader)


def unchecked_by_wait(cluster: Cluster) -> list[str]:
    cluster.wait_converged(within_s=WITHIN_S)
    return take_unchecked(cluster)


def weights(node: Node) -> list[float]:
    return [instance.weight for instance in node.api.instances("stock")]


@pytest.mark.cluster(nodes=3, config={"timings.sync_delay_s": 20, "timings.verify_s": 36_000})
def test_restore_returns_only_when_the_nodes_agree(cluster: Cluster) -> None:
    lasting = (("preserved.heart.beat.timeout", "3600000"), ("preserved.ip.delete.timeout", "3600000"))
    register = partial(cluster["s1"].api.register, "stock", Instance("127.0.0.1", 9, metadata=lasting))
    cluster.wait_until(register, lambda _response: True, within_s=WITHIN_S)
    cluster.restore()
    assert [weights(node) for node in cluster.nodes] == [[1]] * 3


def test_every_kind_of_persistent_write_has_reached_a_slow_follower(cluster: Cluster) -> None:
    leader, follower, _ = leader_first(cluster)
    register = partial(leader.api.register, "stock", INSTANCE, ephemeral=False)
    with cluster.cut(leader, follower, "slow(40)"):
        register()
        cluster.wait_converged(within_s=WITHIN_S)
        assert weights(follower) == [1]

        register(weight=2)
        cluster.wait_ready(within_s=WITHIN_S)
        assert weights(follower) == [2]

        leader.api.update_service("stock", owner="anna")
        cluster.wait_converged(within_s=WITHIN_S)
        assert follower.api.service("stock", consistency="stale")["metadata"] == {"owner": "anna"}

        leader.api.ask("PUT", SWITCHES, {"entry": "pushEnabled", "value": "false"})
        cluster.wait_converged(within_s=WITHIN_S)
        assert follower.api.read(SWITCHES, {})["pushEnabled"] is False

        leader.api.deregister("stock", INSTANCE, ephemeral=False)
        assert unchecked_by_wait(cluster) == []
        assert weights(follower) == []


def test_a_majority_applies_the_last_write_of_a_dead_leader_and_a_minority_is_noted(cluster: Cluster) -> None:
    leader, second, third = leader_first(cluster)
    with cluster.cut(leader, second, "slow(40)"), cluster.cut(leader, third, "slow(40)"):
        leader.api.register("stock", INSTANCE, ephemeral=False)
        leader.kill()
    assert unchecked_by_wait(cluster) == []
    assert weights(second) == weights(third) == [1]

    second.kill()
    (note,) = unchecked_by_wait(cluster)
    assert "1 of 3" in note


@pytest.mark.cluster(nodes=3, cp=True, config={"timings.report_timeout_s": 1000})
def test_a_follower_behind_an_unnoticed_cut_is_noted_and_its_differences_are_shown(cluster: Cluster) -> None:
    leader, follower, _ = leader_first(cluster)
    leader.api.register("stock", INSTANCE, ephemeral=False)
    cluster.wait_converged(within_s=WITHIN_S)
    with cluster.isolate(follower, "hold"):
        leader.api.register("stock", INSTANCE, ephemeral=False, weight=2)
        leader.api.update_service("stock", owner="anna")
        leader.api.ask("PUT", SWITCHES, {"entry": "pushEnabled", "value": "false"})
        (note,) = unchecked_by_wait(cluster)
        assert follower.name in note
        differences = "\n".join(cluster.describe().differences)
        for field in ("weight=2.0", "metadata.owner='anna'", "push_enabled=False"):
            assert field in differences
    assert unchecked_by_wait(cluster) == []
    assert weights(follower) == [2]


def test_a_local_switch_is_no_difference(cluster: Cluster) -> None:
    cluster.nodes[0].api.ask("PUT", SWITCHES, {"entry": "pushEnabled", "value": "false", "debug": "true"})
    assert unchecked_by_wait(cluster) == []


@pytest.mark.cluster(nodes=2, cp=False)
def test_a_field_that_the_checksum_omits_is_a_difference(cluster: Cluster) -> None:
    s1, s2 = cluster.nodes
    s1.api.register("stock", Instance("127.0.0.1", 9, unhealthy_after_s=9000, remove_after_s=9000))
    s1.api.create_service("local")  # Without Raft, a service's record is not replicated.
    assert unchecked_by_wait(cluster) == []
    with cluster.isolate(s2):
        cluster.wait_members({s1: [s1], s2: [s2]}, within_s=WITHIN_S)
        patch = {"serviceName": "DEFAULT_GROUP@@stock", "ip": "127.0.0.1", "port": 9, "app": "till"}
        s1.api.ask("PATCH", "/nacos/v1/ns/instance", patch)
        with pytest.raises(ConditionNotMet, match="app='till'"):
            cluster.wait_converged(within_s=0)
