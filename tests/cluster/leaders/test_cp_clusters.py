"""Leadership in real CP clusters under partitions, kills and membership changes."""

import re

import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.http.client import ApiError, Unreachable
from cutheal.harness.nodecore_program.client import Instance
from cutheal.harness.programs.protocol import Unsupported
from tests.messages import in_order

INSTANCE = Instance("127.0.0.1", 9)

WITHIN_S = 400.0
"""This is 20 wall-clock seconds. An election takes a few scaled seconds, and more on a busy machine."""


def raft_codes(cluster: Cluster) -> dict[str, str]:
    """Return the matrix code of each Raft link that is not healthy."""
    cells = [cell for cell in cluster.links.matrix() if cell.channel is Channel.RAFT]
    assert len(cells) == len(cluster.nodes) * (len(cluster.nodes) - 1)
    return {f"{c.source}->{c.target}": c.reading.code for c in cells if c.reading.code != "ooo"}


def wait_follows(cluster: Cluster, node: Node) -> None:
    def follows() -> bool:
        leader = cluster.leader()
        return leader is not None and node.raft.leader == leader.name

    cluster.wait_until(follows, True, within_s=WITHIN_S)


@pytest.mark.requirement("R3", "R5")
@pytest.mark.cluster(nodes=3, cp=True)
def test_isolated_or_killed_leader_is_replaced(cluster: Cluster) -> None:
    assert raft_codes(cluster) == {}
    grudge = cluster.topology.minority(leader=True)
    (old,) = [n for n in cluster.nodes if all(n.name in edge for edge in grudge.edges)]
    rest = [node for node in cluster.nodes if node is not old]
    with cluster.grudge(grudge):
        assert set(raft_codes(cluster).values()) == {"oss"}
        assert cluster.wait_leader(within_s=WITHIN_S, among=rest) in rest
        assert cluster.leader() is not old
        with pytest.raises(ApiError, match="503 no leader"):
            old.api.register("orders", INSTANCE, ephemeral=False)
    assert raft_codes(cluster) == {}
    wait_follows(cluster, old)
    killed = cluster.wait_leader(within_s=WITHIN_S)
    killed.kill()
    assert set(raft_codes(cluster).values()) == {"(rrr/ccc)"}
    successor = cluster.wait_leader(within_s=WITHIN_S)
    assert successor is not killed
    assert any(killed.data_dir.iterdir()), "its journal is there"
    with pytest.raises(Unreachable) as refused:
        killed.api.instance("orders", INSTANCE)
    assert refused.value.is_definite, "the connection was never accepted"
    killed.restart()
    wait_follows(cluster, killed)
    assert raft_codes(cluster) == {}
    assert set(killed.raft.members) == {"s1", "s2", "s3"}


@pytest.mark.requirement("R16")
@pytest.mark.cluster(nodes=2, grow_to=3, cp=True)
def test_added_node_votes_and_removed_node_does_not(cluster: Cluster) -> None:
    def members() -> list[list[str]]:
        return [sorted(node.raft.members) for node in cluster.nodes]

    s3 = cluster.add_node()
    assert raft_codes(cluster) == {}
    cluster.wait_until(members, [["s1", "s2", "s3"]] * 3, within_s=WITHIN_S)
    gone = next(node for node in cluster.nodes if node is not s3)
    rest = [node for node in cluster.nodes if node is not gone]
    with cluster.isolate(gone):
        cluster.wait_leader(within_s=WITHIN_S, among=rest)
        cluster.wait_until(
            lambda: s3.api.register("orders", INSTANCE, ephemeral=False), None, within_s=WITHIN_S
        )
    cluster.remove_node(gone)
    cluster.wait_until(members, [sorted(node.name for node in rest)] * 2, within_s=WITHIN_S)
    cluster.wait_until(lambda: rest[0].api.instance("orders", INSTANCE), INSTANCE, within_s=WITHIN_S)


@pytest.mark.cluster(nodes=3, cp=True)
def test_wait_leader_timeout_shows_the_raft_state_of_each_node(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    leads = re.compile(r"^    raft leader in term \d+, members s1 s2 s3", re.MULTILINE)
    cluster.wait_until(lambda: leads.search(cluster.describe().text()), bool, within_s=WITHIN_S)
    with cluster.partition([s1], [s2], [s3]):
        cluster.wait_until(cluster.leader, None, within_s=WITHIN_S)
        with pytest.raises(ConditionNotMet, match="leader among s1, s2, s3") as raised:
            cluster.wait_leader(within_s=1)
    for name in ("s1", "s2", "s3"):
        assert re.search(rf"^  {name}: raft (leader|candidate|follower)", str(raised.value), re.MULTILINE)


@pytest.mark.cluster(nodes=1)
def test_raft_calls_without_cp_are_rejected_with_advice(cluster: Cluster) -> None:
    (s1,) = cluster.nodes
    for call, attempt in (
        ("s1.raft", lambda: s1.raft),
        ("cluster.leader()", cluster.leader),
        ("cluster.wait_leader()", lambda: cluster.wait_leader(within_s=1)),
        ("cluster.probe_links()", lambda: cluster.probe_links("127.0.0.1:1")),
    ):
        with pytest.raises(Unsupported, match=in_order(call, "cp=True")):
            attempt()
    assert "raft" not in s1.plan.ports


@pytest.mark.cluster(cp=True, nodes=1)
def test_a_dead_node_gives_a_reason_in_place_of_its_raft_state(cluster: Cluster) -> None:
    (node,) = cluster.nodes
    assert node.raft_or_reason().members == ("s1",)
    node.kill()
    assert node.address in node.raft_or_reason()


def test_a_random_majority_is_cut_off_from_the_other_node(cluster: Cluster) -> None:
    names = {node.name for node in cluster.nodes}
    alone = [{(name, other) for other in names - {name}} for name in names]
    both_ways = [edges | {(target, source) for source, target in edges} for edges in alone]
    assert set(cluster.topology.majority().edges) in both_ways
