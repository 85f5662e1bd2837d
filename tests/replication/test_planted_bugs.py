"""Each planted bug fails a scenario, with a history that `cutheal check` rejects too."""

import pytest

from cutheal import read_history
from cutheal.harness.checkers.model_registry import check_history
from tests.replication.stores import bugs
from tests.replication.subjects import KEYS, program

EXPOSED_BY = {
    bugs.TombstonesExpireFromFeed: "node_down",
    bugs.CursorOutlivesReplacedNode: "empty_node_in_partition",
    bugs.TombstoneInheritsTimestamp: "partition",
    bugs.OperationsAreNotRelayed: "empty_node",
    bugs.DeleteLeavesSiblings: "partition",
    bugs.DeleteAheadOfWriteIsIgnored: "node_down",
    bugs.DigestOnlyCountsChanges: "unusual_data partition three_way_partition",
    bugs.RepairRepeatsFirstPage: "backlog",
    bugs.DeleteIsJournaledWithNextWrite: "no_fault",
    bugs.SnapshotIsMergedIntoOldData: "backlog",
    bugs.RecoveryTakesFirstCopy: "empty_node_meets_stale_node",
    bugs.QueuedForwardIsAcknowledged: "crash_in_partition",
    bugs.RetriedHintGetsNewTimestamp: "late_messages bridge flapping lost_replies one_way node_down",
    bugs.RestartCompactsTombstones: "crash_in_partition",
    bugs.BulkLoadMisalignsValues: "node_down",
}
"""A bug that depends on timing gets several scenarios."""


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "scenarios"), EXPOSED_BY.items())
def test_a_scenario_finds_the_bug(cluster_factory, bug, scenarios):
    cluster = cluster_factory(program=program(bugs.make_app, {"BUG": bug.__name__}), nodes=3)
    conflicts = "any" if issubclass(bug, bugs.AddWins | bugs.RemoveWins) else "latest"
    with pytest.raises(AssertionError) as failure:  # noqa: PT012
        for scenario in scenarios.split():
            cluster.check_replication(scenario, KEYS, conflicts=conflicts, within_s=8)
    print(failure.value)
    assert check_history("eventual", read_history(cluster.histories[-1])).verdict == "no"
