"""The nemesis never makes a node start under a fault that would make the start fail."""

import pytest

from cutheal import Cluster, Command, ExternalProgram, LogLine, Schedule, Wsgi
from cutheal.harness.faults.parameters import DiskFaultKind
from cutheal.harness.faults.schedule import AllPower, Disk, Fault, Kill, Partition, Pause, Power, Rot
from cutheal.harness.search.fault_script import WorkloadSize, script_from_schedule
from tests.search.corruption_app import make_verifying_app

NODES = ("s1", "s2")
WRITE = "dd if=/dev/zero of=started.$(date +%s%N) bs=8192 count=1 conv=fsync; echo up; exec sleep 999"


def server(script: str) -> ExternalProgram:
    return ExternalProgram(Command(["sh", "-ec", script], netns=True), ready=LogLine("up"))


def play(cluster: Cluster, *faults: Fault) -> None:
    with cluster.nemesis(schedule=Schedule(nodes=NODES, faults=faults, for_s=1)):
        pass
    cluster.wait_ready(within_s=60)


@pytest.mark.cluster(program=server(WRITE), nodes=2, disk=True)
@pytest.mark.parametrize(
    ("outage", "trouble"),
    [
        (Kill(at_s=0, for_s=0.3, node="s1"), "full"),
        (Power(at_s=0, for_s=0.3, node="s1"), "fsync"),
        (AllPower(at_s=0, for_s=0.3), "full"),
    ],
    ids=["kill", "power", "all-power"],
)
def test_a_restart_waits_for_the_end_of_a_disk_fault(
    cluster: Cluster, outage: Fault, trouble: DiskFaultKind
) -> None:
    """The pause is scheduled after the outage, so it has to wait too."""
    disk = Disk(at_s=0.1, for_s=0.9, node="s1", trouble=trouble)
    play(cluster, outage, disk, Pause(at_s=0.4, for_s=0.1, node="s1"))
    assert {fault.kind for fault in cluster.nemesis.done().faults} >= {"disk", "pause"}


@pytest.mark.cluster(program=server(f"sleep 0.5; {WRITE}"), nodes=2, disk=True)
def test_a_disk_fault_waits_for_a_node_that_is_still_starting(cluster: Cluster) -> None:
    """Under the partition, the restart returns before the node is ready."""
    play(
        cluster,
        Partition(at_s=0, for_s=1, sides=(("s1",), ("s2",))),
        Kill(at_s=0, for_s=0.1, node="s1"),
        Disk(at_s=0.1, for_s=1, node="s1", trouble="full"),
    )
    assert "disk" in {fault.kind for fault in cluster.nemesis.done().faults}


@pytest.mark.cluster(program=server(WRITE), nodes=2, disk=True)
def test_a_block_that_ends_early_heals_disks_before_it_restarts_nodes(cluster: Cluster) -> None:
    faults = (Kill(at_s=0, for_s=600, node="s1"), Disk(at_s=0.1, for_s=600, node="s1", trouble="full"))
    nemesis = cluster.nemesis(schedule=Schedule(nodes=NODES, faults=faults, for_s=601))
    with pytest.raises(ZeroDivisionError), nemesis:
        assert len(cluster.wait_until(lambda: cluster.faults, bool, within_s=60)) / 0
    assert nemesis.problem is None
    assert cluster["s1"].is_running


@pytest.mark.cluster(program=ExternalProgram(Wsgi(make_verifying_app)), nodes=2, disk=True)
def test_a_node_may_refuse_corrupted_files_while_another_fault_is_active(cluster: Cluster) -> None:
    play(cluster, Pause(at_s=0, for_s=1, node="s2"), Rot(at_s=0.1, for_s=0.1, node="s1", seed=4))
    assert all(node.is_running for node in cluster.nodes)


def test_a_minimized_test_also_heals_the_disk_before_the_restart() -> None:
    kill, disk, pause = 0, 1, 2
    faults = (
        Kill(at_s=0, for_s=2, node="s1"),
        Disk(at_s=1, for_s=5, node="s1"),
        Pause(at_s=3, for_s=1, node="s1"),
    )
    script = script_from_schedule(
        Schedule(nodes=NODES, faults=faults, for_s=6), 0, WorkloadSize(), has_loop=False
    )
    assert script.events == (kill, disk, disk, kill, pause, pause)
