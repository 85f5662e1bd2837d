"""The nemesis injects and heals scheduled faults on a real cluster."""

from collections import Counter

import pytest

from cutheal import Cluster, ExternalProgram, FaultNotApplied, Nodecore, Schedule, Wsgi
from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.faults.schedule import (
    AllPower,
    Disk,
    Fault,
    Join,
    Kill,
    OneWay,
    Partition,
    Pause,
    Power,
    Rot,
)
from cutheal.harness.programs.protocol import ALL_CAPABILITIES, Capability, Unsupported
from tests.fixtures.conftest import InnerRun
from tests.search.corruption_app import make_verifying_app


def test_a_nemesis_that_is_never_entered_fails_the_test(inner: InnerRun) -> None:
    """A test with the `nemesis` mark needs no block."""
    result = inner(
        test="""
        def test_forgets_with(cluster):
            cluster.nemesis()

        @pytest.mark.nemesis(faults=["partition"], for_s=12)
        def test_is_marked(cluster):
            cluster.wait_until(cluster.links.describe_cut_links, bool, within_s=20)
        """
    )
    result.assert_outcomes(failed=1, passed=1)
    result.stdout.fnmatch_lines(["*with cluster.nemesis()*"])


NODES = ("s1", "s2", "s3")


SIDES = (("s1",), ("s2", "s3"))


def schedule(*faults: Fault, for_s: float = 20) -> Schedule:
    return Schedule(nodes=NODES, faults=faults, for_s=for_s)


def cut(cluster: Cluster) -> tuple[str, ...]:
    return cluster.links.describe_cut_links()


@pytest.mark.cluster(nodes=3, grow_to=4)
def test_overlapping_faults_last_as_scheduled_and_are_all_healed(cluster: Cluster) -> None:
    planned = schedule(
        Partition(at_s=1, for_s=8, sides=SIDES),
        Kill(at_s=3, for_s=8, node="s2"),
        Pause(at_s=12, for_s=4, node="s2"),
        OneWay(at_s=13, for_s=2, source="s3", target="s1", cut="refuse"),
        Join(at_s=1, for_s=17),
    )
    seen: set[str] = set()
    with cluster.nemesis(schedule=planned) as rounds:
        for _ in rounds:
            cluster.run_for(0.5)
            seen |= {str(node.condition) for node in cluster.nodes}
            if cut(cluster):
                seen.add("cut")
            seen.add(f"{len(cluster.nodes)} nodes")
    seen -= {"removed"}  # A node may be leaving at the moment of the check.
    assert seen == {"running", "killed", "paused", "cut", "3 nodes", "4 nodes"}
    assert not cut(cluster)
    cluster.wait_members(within_s=60)
    assert all(node.view().ready for node in cluster.nodes)
    done = {str(fault): fault.for_s for fault in cluster.nemesis.done().faults}
    faults = [fault for fault in planned.faults if not isinstance(fault, Join)]  # A join is not recorded.
    assert set(done) == set(map(str, faults))  # On a busy machine, their order may differ.
    assert [fault for fault in faults if done[str(fault)] < fault.for_s - 0.1] == []


def test_the_nemesis_injects_disk_faults_power_loss_and_corruption(cluster_factory: ClusterFactory) -> None:
    """A node that refuses its corrupted files gets the intact ones back, so all nodes run in the end."""
    cluster = cluster_factory(program=ExternalProgram(Wsgi(make_verifying_app)), disk=True, time_scale=0.05)
    planned = schedule(
        Disk(at_s=0, for_s=9, node="s3", trouble="slow", ms=1),
        Power(at_s=1, for_s=3, node="s1", seed=7),
        AllPower(at_s=10, for_s=3),
        Rot(at_s=14, for_s=3, node="s2", seed=4),
    )
    with cluster.nemesis(schedule=planned):
        pass
    assert all(node.view().ready for node in cluster.nodes)
    done = Counter(fault.kind for fault in cluster.nemesis.done().faults)
    assert done == {"disk": 1, "power": 1 + len(NODES), "kill": 1}
    assert any("was restored" in fault.full_description for fault in cluster.faults)


def test_consecutive_faults_do_not_overlap_when_the_schedule_runs_late(cluster: Cluster) -> None:
    """Each fault is to last a quarter of a millisecond, which no machine can do, so all but the first are
    late.
    """
    short = [Partition(at_s=0.01 * number, for_s=0.005, sides=SIDES) for number in range(10)]
    overlapping = OneWay(at_s=0.092, for_s=5, source="s2", target="s3", cut="refuse")
    with cluster.nemesis(schedule=schedule(*short, overlapping, for_s=1)):
        pass
    spans = [(fault.active_since or 0.0, fault.ended or 0.0) for fault in cluster.faults]
    assert len(spans) == len(short) + 1
    together = [sum(begin <= at < end for begin, end in spans) for at, _ in spans]
    assert together == [1] * len(short) + [2]


def wait_cut(cluster: Cluster) -> tuple[str, ...]:
    return cluster.wait_until(lambda: cut(cluster), bool, within_s=200)


def test_a_fault_that_did_not_hold_fails_the_block(cluster: Cluster) -> None:
    nemesis = cluster.nemesis(schedule=schedule(Partition(at_s=0, for_s=20, sides=SIDES), for_s=30))
    link_server = cluster.toxiproxy
    with pytest.raises(FaultNotApplied), nemesis:
        assert [wait_cut(cluster), link_server.reset()]
    assert not cut(cluster)


def test_a_body_that_raises_ends_the_schedule(cluster: Cluster) -> None:
    long = schedule(Partition(at_s=0, for_s=50_000, sides=SIDES), for_s=50_000)
    with pytest.raises(ZeroDivisionError) as raised, cluster.nemesis(schedule=long):
        assert len(wait_cut(cluster)) / 0
    assert "partition {s1} | {s2, s3}" in raised.value.__notes__[0]
    assert not cut(cluster)


WEB = ExternalProgram(Wsgi(make_verifying_app))


ETERNAL = ExternalProgram(Wsgi(make_verifying_app), lacks=[Capability.KILL])


@pytest.mark.cluster(nodes={"a": WEB, "b": WEB, "c": ETERNAL}, time_scale=0.05)
def test_a_node_whose_program_cannot_be_killed_is_exempt(cluster: Cluster) -> None:
    with cluster.nemesis(faults=["all-kill", "pause"], for_s=3, dwell_s=1, seed=2) as nemesis:
        pass
    assert {str(fault) for fault in nemesis.schedule.faults} >= {"kill a", "kill b"}
    assert nemesis.plan.spared == ("c",)
    assert all(node.view().ready for node in cluster.nodes)
    with cluster.nemesis(for_s=3, dwell_s=1) as nemesis:  # Mixed programs default to partitions.
        assert nemesis.plan.faults == ("partition",)


@pytest.mark.cluster(program=Nodecore(capabilities=ALL_CAPABILITIES - {Capability.PAUSE}))
def test_an_unsupported_fault_kind_is_rejected_or_left_out_of_the_defaults(cluster: Cluster) -> None:
    with pytest.raises(Unsupported, match="disk=True"):
        cluster.nemesis(faults=["power"])
    with pytest.raises(Unsupported):
        cluster.nemesis(faults=["pause"])
    for seed in range(3):
        with cluster.nemesis(seed=seed, for_s=2, dwell_s=0.1) as nemesis:
            assert not any(isinstance(fault, Pause) for fault in nemesis.schedule.faults)


def test_a_nemesis_cannot_be_entered_twice(cluster: Cluster) -> None:
    once = cluster.nemesis(schedule=schedule(for_s=0))
    with once:
        pass
    with pytest.raises(RuntimeError), once:
        pass
