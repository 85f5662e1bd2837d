"""No acknowledged write is lost to kills, power loss, failed syncs, full disks or corruption (R3)."""

import pytest

from cutheal import Cluster, Node
from tests.integration.cp.conftest import CheckScenario
from tests.integration.cp.scenario import STEP_TIMEOUT_S, WorkloadSize, run_workload
from tests.integration.timing import FREQUENT_SNAPSHOTS

# With frequent snapshots, a restart has to combine a snapshot and a journal.
pytestmark = [
    pytest.mark.cluster(nodes=3, cp=True, disk=True, config=FREQUENT_SNAPSHOTS),
    pytest.mark.requirement("R3"),
]


@pytest.mark.cluster(disk=False)
def test_killing_all_nodes_loses_no_acknowledged_write(
    cluster: Cluster, size: WorkloadSize, check_scenario: CheckScenario
) -> None:
    """All three are killed at once under load, and then restarted one at a time."""
    with run_workload(cluster, size) as scenario:
        scenario.leader()
        scenario.mark_fault()
        for node in cluster.nodes:
            node.process.kill()
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.restart()
        for node in cluster.nodes:
            scenario.wait_for_writes()
            scenario.leader()
            scenario.mark_fault()
            node.restart()
            cluster.wait_until(lambda node=node: node.api.state()["loaded"], True, within_s=600)  # type: ignore[misc]
        scenario.wait_for_writes()
    check_scenario(scenario)


def wait_for_refused_write(cluster: Cluster, node: Node, mark: int) -> None:
    """Wait until a full disk has refused a snapshot, which the node logs, or a record of its journal."""
    cluster.wait_until(
        lambda: "No space left" in node.log.since(mark) or node.api.raft()["problem"],
        bool,
        within_s=STEP_TIMEOUT_S,
    )


def test_power_loss_loses_no_acknowledged_write(
    cluster: Cluster, size: WorkloadSize, check_scenario: CheckScenario
) -> None:
    """All nodes lose power at once. Then each loses power while the disk of the next one is full."""
    s1, s2, s3 = cluster.nodes
    with run_workload(cluster, size) as scenario:
        scenario.leader()
        scenario.mark_fault()
        lost = [*cluster.lose_power(seed=7).values()]
        for node in cluster.nodes:
            node.restart()
        scenario.wait_for_writes()
        for node, other in ((s1, s2), (s2, s3), (s3, s1)):
            mark = other.log.mark()
            with other.disk.full():
                lost.append(node.lose_power())
                node.restart()
                wait_for_refused_write(cluster, other, mark)
            scenario.wait_for_writes()
    assert any(lost), "none of the power losses discarded an unsynced write"
    check_scenario(scenario)


def test_failed_syncs_followed_by_a_power_loss_lose_nothing(
    cluster: Cluster, size: WorkloadSize, check_scenario: CheckScenario
) -> None:
    """Each node in turn fails a sync, recovers, and acknowledges more writes before all lose power."""
    with run_workload(cluster, size) as scenario:
        for node in cluster.nodes:
            with node.disk.fail("fsync"):
                cluster.wait_until(
                    node.api.raft, lambda status: bool(status["problem"]), within_s=STEP_TIMEOUT_S
                )
            cluster.wait_until(node.api.raft, lambda status: not status["problem"], within_s=STEP_TIMEOUT_S)
            scenario.wait_for_writes()
        cluster.lose_power(seed=7)
        for node in cluster.nodes:
            node.restart()
        scenario.wait_for_writes()
        for node in cluster.nodes:
            cluster.wait_until(
                node.api.raft, lambda status: status["leader"] is not None, within_s=STEP_TIMEOUT_S
            )
    check_scenario(scenario)


@pytest.mark.parametrize("file", ["raft.journal", "raft.term"])
def test_member_with_a_corrupt_file_reports_it_and_stays_out(
    cluster: Cluster, size: WorkloadSize, check_scenario: CheckScenario, file: str
) -> None:
    """It may have forgotten a vote or a write, so it must not take part. The others form a majority."""
    s1 = cluster["s1"]
    with run_workload(cluster, size) as scenario:
        scenario.leader()
        cluster.wait_until((s1.data_dir / file).exists, True, within_s=600)
        s1.kill()
        s1.disk.truncate(file, size_bytes=50)
        s1.restart()
        cluster.wait_until(lambda: s1.api.raft()["problem"], lambda problem: file in problem, within_s=60)
        scenario.wait_for_writes()
        s1.kill()  # The final reads must go to nodes that can serve them.
    check_scenario(scenario)
