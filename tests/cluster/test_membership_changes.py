"""Adding and removing nodes: their names, the errors, and the rollback after a failure."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from cutheal import Instance
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.waiting.waits import ConditionNotMet, NodeDied
from cutheal.harness.faults.schedule import Join, Schedule
from cutheal.harness.machine.cpus.slots import ExtraSlots, NoFreeSlots, Slots
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.nodecore_program.program import Nodecore
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import ALL_CAPABILITIES, Capability, Start, Unsupported
from tests.messages import in_order

ClusterFactory = Callable[..., Cluster]


@pytest.mark.cluster(nodes=1, grow_to=3)
def test_names_are_never_reused_and_nodes_stay_in_ring_order(cluster: Cluster) -> None:
    s1 = cluster.nodes[0]
    with pytest.raises(ValueError, match=in_order("s1", "last node", "cluster.close")):
        cluster.remove_node(s1)
    s2 = cluster.add_node()
    cluster.remove_node(s2)
    with pytest.raises(ValueError, match=in_order("s2", "s1")):
        cluster.remove_node(s2)
    s3 = cluster.add_node()
    assert (s1.name, s2.name, s3.name) == ("s1", "s2", "s3")
    assert cluster.nodes == sorted([s1, s3], key=lambda node: node.address)
    assert {(link.source, link.target) for link in cluster.links.links} == {("s1", "s3"), ("s3", "s1")}
    cluster.wait_members(within_s=60)
    report = cluster.describe()
    assert [(endpoint.name, endpoint.condition) for endpoint in report.removed] == [
        ("s2", ProcessState.REMOVED)
    ]
    assert "event=stopped" in report.removed[0].last_lines[-1]
    assert f"s2 {s2.address} pid {s2.pid} removed" in report.text()
    metrics_pages = [node.metrics for node in report.nodes]
    assert all('nodecore_members{state="UP"} 2.0' in page for page in metrics_pages), metrics_pages
    with pytest.raises(KeyError, match="'s2'"):
        cluster["s2"]
    with pytest.raises(ValueError, match=in_order("s2", "removed", "cluster.add_node")):
        s2.restart()


def test_program_with_static_membership_cannot_grow_or_shrink(cluster_factory: ClusterFactory) -> None:
    fixed = Nodecore(name="fixed", capabilities=ALL_CAPABILITIES - {Capability.GROWTH})
    cluster = cluster_factory(nodes=2, program=fixed)
    expected = r"cluster.add_node\(\): fixed .* grow_to="
    with pytest.raises(Unsupported, match=expected):
        cluster.add_node()
    with pytest.raises(Unsupported, match=r"cluster.remove_node\(s1\): fixed .* grow_to="):
        cluster.remove_node(cluster["s1"])  # type: ignore[arg-type]
    assert [node.name for node in cluster.nodes] == ["s1", "s2"]


class FailingThirdNode(Nodecore):
    """A nodecore whose third node exits at startup."""

    def start(self, plan: NodePlan) -> Start:
        start = Nodecore.start(self, plan)
        return replace(start, argv=(*start.argv, "--nonsense")) if plan.name == "s3" else start


def test_add_node_is_rolled_back_if_the_node_exits(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory(nodes=2, grow_to=3, program=FailingThirdNode())
    with pytest.raises(NodeDied, match=r"(?s)s3 .*exited with status 2.*unrecognized arguments: --nonsense"):
        cluster.add_node()
    assert [node.name for node in cluster.nodes] == ["s1", "s2"]
    assert len(cluster.links.verify().cells) == 2
    s4 = cluster.add_node()
    cluster.wait_converged(within_s=60)
    assert sorted(node.name for node in cluster.nodes) == ["s1", "s2", "s4"]
    assert all(s4.address in node.api.members() for node in cluster.nodes)
    assert all(len(node.api.members()) == 3 for node in cluster.nodes)


def test_timeout_names_the_nodes_that_did_not_read_their_members_file(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = cluster_factory(nodes=2, grow_to=3, config={"timings.lookup_file_s": 10_000})
    monkeypatch.setattr("cutheal.harness.cluster.member_changes.MEMBERS_READ_WITHIN_S", 1.0)
    with pytest.raises(ConditionNotMet, match=r"s1, s2 to know s3"):
        cluster.add_node()
    with pytest.raises(ConditionNotMet, match=r"s1 to remove s2 from their members; last seen: \['s1'\]"):
        cluster.remove_node(cluster["s2"])  # type: ignore[arg-type]
    assert [node.name for node in cluster.nodes] == ["s1", "s2"]
    cluster.links.verify()
    cluster["s2"].api.register(cluster.service_owned_by("s2"), Instance("10.0.0.1", 80))
    cluster.wait_converged(within_s=60)


@pytest.mark.cluster(nodes=2)
def test_without_free_slots_a_nemesis_adds_a_node_but_a_test_cannot(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    slots, others = Slots(tmp_path, 4), Slots(tmp_path, 4)
    monkeypatch.setattr(cluster._deployment._slots, "_slots", slots)
    schedule = Schedule(nodes=("s1", "s2"), faults=(Join(at_s=0, for_s=1),), for_s=1)
    with slots.take(2, owner="this cluster"), others.take(2, owner="another"):
        with cluster.nemesis(schedule=schedule):
            pass
        assert [node.name for node in cluster.describe().removed] == ["s3"]
        with pytest.raises(NoFreeSlots):
            cluster.add_node()


def test_slots_are_taken_and_released_as_a_cluster_grows_and_shrinks(tmp_path: Path) -> None:
    """Growth never waits for slots. It gets them at once, or raises."""
    slots, others = Slots(tmp_path, 8), Slots(tmp_path, 8)
    with slots.take(2, owner="grows"):
        room = ExtraSlots(slots, nodes=1, per_node=2, owner="grows")
        room.fit(3)
        with others.take(2, owner="another"):
            with pytest.raises(NoFreeSlots, match=in_order("slots", 4, "grow_to=4")):
                room.fit(4)
            room.fit(1)
            room.fit(3)
            room.close()
        with others.take(6, owner="another", within_real_s=5.0) as got:
            assert got == 6
    with slots.take(8, owner="alone"):  # a cluster that runs alone may exceed the capacity
        room = ExtraSlots(slots, nodes=4, per_node=2, owner="alone")
        room.fit(9)
        room.close()
