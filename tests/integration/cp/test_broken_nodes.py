"""The checkers catch nodes with deliberate bugs, in every run (try `--trials 10`).

These nodes respond to requests that a correct node refuses. The checkers see only the recorded history.
"""

from collections.abc import Callable
from itertools import count

import pytest

from cutheal import Cluster, Node
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.workload.workload import perform
from tests.doubles.local_cp import GIVEN_UP, BrokenNodecore
from tests.integration.cp.conftest import SUMMARY_PROPERTY
from tests.integration.cp.registers import Registers
from tests.integration.cp.scenario import (
    STEP_TIMEOUT_S,
    HistoryViolation,
    Scenario,
    WorkloadSize,
    run_workload,
)

Property = Callable[[str, object], None]


@pytest.mark.cluster(nodes=3, cp=True, program=BrokenNodecore(broken="acknowledges_early"))
def test_acknowledgment_before_commit_is_caught(
    cluster: Cluster, size: WorkloadSize, record_property: Property
) -> None:
    """The node acknowledges a write without a majority, and later drops it."""
    with run_workload(cluster, size) as scenario:
        isolated = follower_of(scenario)
        with cluster.isolate(isolated):
            cluster.wait_until(lambda: isolated.raft.leader, None, within_s=STEP_TIMEOUT_S)
            value = write_until_acknowledged(scenario, isolated)
            isolated.log.wait_for(f"{GIVEN_UP}.*{value}", within_s=STEP_TIMEOUT_S)
    assert_caught(scenario, record_property, loses_write=True)


@pytest.mark.cluster(nodes=3, cp=True, program=BrokenNodecore(broken="reads_stale"))
def test_stale_read_served_as_linearizable_is_caught(
    cluster: Cluster, size: WorkloadSize, record_property: Property
) -> None:
    """The isolated node serves reads from its own state while the others accept writes."""
    with run_workload(cluster, size) as scenario:
        isolated = follower_of(scenario)
        with cluster.isolate(isolated):
            others = [node for node in cluster.nodes if node is not isolated]
            write_until_acknowledged(scenario, cluster.wait_leader(within_s=STEP_TIMEOUT_S, among=others))
            cluster.wait_until(
                lambda: send_recorded(scenario, isolated, Call(f="read", key=scenario.spare_key)),
                Kind.OK,
                within_s=STEP_TIMEOUT_S,
            )
    assert_caught(scenario, record_property, loses_write=False)


def follower_of(scenario: Scenario) -> Node:
    """Return a node that is not the leader."""
    leader = scenario.leader()
    return next(node for node in scenario.cluster.nodes if node is not leader)


def write_until_acknowledged(scenario: Scenario, node: Node) -> str:
    """Write new values to a node until it acknowledges one, and return that value."""
    values = (f"manual-{number}-" for number in count(1))
    tried: list[str] = []

    def attempt() -> Kind:
        tried.append(next(values))
        return send_recorded(scenario, node, Call(f="write", key=scenario.spare_key, value=tried[-1]))

    scenario.cluster.wait_until(attempt, Kind.OK, within_s=STEP_TIMEOUT_S)
    return tried[-1]


def send_recorded(scenario: Scenario, node: Node, call: Call) -> Kind:
    """Send one operation to one node, and record it in the history."""
    client = Registers([node], 0)
    try:
        return perform(scenario.recording.writer, "manual", client, call)[0]
    finally:
        client.close()


def assert_caught(scenario: Scenario, record_property: Property, *, loses_write: bool) -> None:
    """Assert that the checkers find the expected kind of violation."""
    with pytest.raises(HistoryViolation) as violation:
        scenario.check()
    assert violation.value.counterexamples
    if loses_write:
        assert violation.value.lost_writes
    record_property(SUMMARY_PROPERTY, f"caught: {str(violation.value).splitlines()[1]}")
