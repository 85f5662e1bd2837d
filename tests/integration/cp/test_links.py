"""Partitions and leader failures, while clients read, write and delete on every side (R3)."""

from contextlib import ExitStack

import pytest

from cutheal import Cluster, Indeterminate, Node, Outcome, Refused
from cutheal.harness.checkers.history import Call
from tests.integration.cp.conftest import CheckScenario
from tests.integration.cp.registers import Registers
from tests.integration.cp.scenario import STEP_TIMEOUT_S, WorkloadSize, run_workload
from tests.measurements.ephemeral_rate import measure

pytestmark = pytest.mark.requirement("R3")

FLAPS = 3


def test_minority_refuses_writes_while_the_majority_continues(
    shared_cluster: Cluster, size: WorkloadSize, check_scenario: CheckScenario
) -> None:
    """An isolated follower reports that it has no leader and that the write had no effect."""
    with run_workload(shared_cluster, size) as scenario:
        leader = scenario.leader()
        isolated = next(node for node in shared_cluster.nodes if node is not leader)
        with shared_cluster.isolate(isolated):
            scenario.mark_fault()
            shared_cluster.wait_until(lambda: isolated.raft.leader, None, within_s=STEP_TIMEOUT_S)
            shared_cluster.wait_until(
                lambda: write_error(isolated),
                lambda error: isinstance(error, Refused) and "no leader in this partition" in str(error),
                within_s=STEP_TIMEOUT_S,
            )
            scenario.wait_for_writes()
    check_scenario(scenario)


@pytest.mark.requirement("R4")
def test_ephemeral_writes_continue_without_a_quorum(shared_cluster: Cluster) -> None:
    """Without a leader, persistent writes fail, but a node still registers the ephemeral instances it owns.

    `python -m tests.measurements.ephemeral_rate` measures the rate.
    """
    before, without, _ = measure(shared_cluster, 0.05)
    assert min(before, without) > 0


def test_history_records_when_each_fault_was_active(cluster: Cluster) -> None:
    """This covers verified cuts as well as pauses and kills."""
    s1, s2, s3 = cluster.nodes
    with cluster.isolate(s1) as before, cluster.record() as recording:
        with cluster.partition([s1, s2], [s3]) as during:
            s2.pause()
            s2.resume()
        s3.kill()
        before.heal()
    history = recording.history()
    spans = {span.description: span for span in history.faults}
    assert list(spans) == [
        "isolate s1 (blackhole)",
        "partition {s1, s2} | {s3} (blackhole)",
        "s2 paused",
        "s3 killed",
    ]
    for fault in (before, during):
        span = spans[fault.description]
        assert (span.since_ns, span.until_ns) == (
            round(fault.active_since * 1e9),
            round(fault.ended * 1e9),
        )
    assert spans["s2 paused"].until_ns is not None
    assert spans["s3 killed"].until_ns is None
    assert history.count(Outcome.OK) == 0
    assert cluster.histories == [recording.path]
    assert (cluster.recordings, s1.watchers) == ([], [])


def write_error(node: Node) -> Exception | None:
    """Send a write that the history does not record, and return its error if it fails."""
    client = Registers([node], 0)
    try:
        client.do(Call(f="write", key="k98", value="unrecorded"))
    except (Refused, Indeterminate) as error:
        return error
    finally:
        client.close()
    return None


@pytest.mark.cluster(nodes=3, cp=True)
def test_killed_leader_is_replaced_without_losing_writes(
    cluster: Cluster, size: WorkloadSize, check_scenario: CheckScenario
) -> None:
    with run_workload(cluster, size) as scenario:
        leader = scenario.leader()
        scenario.mark_fault()
        leader.kill()
        scenario.wait_for_writes()
    check_scenario(scenario)


@pytest.mark.parametrize("impairment", ["isolated", "paused", "deaf", "flapping"])
def test_history_stays_linearizable_when_the_leader_is_impaired(
    shared_cluster: Cluster, size: WorkloadSize, check_scenario: CheckScenario, impairment: str
) -> None:
    """Clients keep sending to the old leader, which must not respond as if it still led."""
    with run_workload(shared_cluster, size) as scenario:
        leader = scenario.leader()
        others = [node for node in shared_cluster.nodes if node is not leader]
        scenario.mark_fault()
        with ExitStack() as faults:
            match impairment:
                case "isolated":
                    faults.enter_context(shared_cluster.isolate(leader))
                case "paused":
                    leader.pause()
                    faults.callback(leader.resume)
                case "deaf":
                    for node in others:
                        faults.enter_context(shared_cluster.cut(node, leader))
                case _:
                    for _ in range(FLAPS):
                        with shared_cluster.partition([leader], others[:1]):
                            scenario.wait_for_writes()
            if impairment != "flapping":
                shared_cluster.wait_leader(among=others, within_s=STEP_TIMEOUT_S)
            scenario.wait_for_writes()
        scenario.wait_for_writes()
    check_scenario(scenario)
