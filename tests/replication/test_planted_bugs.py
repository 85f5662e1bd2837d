"""Each planted bug fails a scenario, with a history that `cutheal check` rejects too."""

import pytest

from cutheal import read_history
from cutheal.harness.checkers.model_registry import check_history
from tests.replication.stores import bugs, unseen_bugs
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
    bugs.RetriedHintGetsNewTimestamp: "flapping " * 6,
    bugs.RestartCompactsTombstones: "crash_in_partition",
    bugs.BulkLoadMisalignsValues: "node_down",
}
"""A bug that depends on timing gets several scenarios, or several attempts."""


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


EXPOSED_BY_SHORT_ROUNDS = {
    unseen_bugs.VoteComparesOnlyLogLength: "failover",
    unseen_bugs.CommitIndexPrecedesLogRepair: "failover",
    unseen_bugs.TruncationIsNotJournaled: "failover",
    unseen_bugs.ChangeIsAcknowledgedByIndex: "failover",
    unseen_bugs.SnapshotIsLabeledAfterWriting: "concurrent_clients",
    unseen_bugs.CompactionDropsPendingEntries: "concurrent_clients",
    unseen_bugs.FailedWriteIsRolledBack: "concurrent_clients",
    unseen_bugs.NumberIsTakenBeforeDiskWrite: "concurrent_clients",
    unseen_bugs.ChangeCounterRestartsAtZero: "concurrent_clients",
    unseen_bugs.PositionIsSavedBeforeBatch: "crash_in_catch_up",
    unseen_bugs.TimestampIsPlainWallClock: "clock_skew",
}

REPAIRED_BY_READS = {unseen_bugs.FailedWriteIsRolledBack}
"""Only the nodes' own contents show these bugs, so the history is legal."""

ATTEMPTS = 4
"""Which node wins an election is a matter of chance. Each attempt gets a cluster with a short log."""


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("bug", "scenario"), EXPOSED_BY_SHORT_ROUNDS.items())
def test_a_scenario_with_short_rounds_finds_the_bug(cluster_factory, bug, scenario):
    options = {"leader": "/leader"} if issubclass(bug, unseen_bugs.Elections) else {}
    options["netns"] = scenario == "clock_skew"
    with pytest.raises(AssertionError) as failure:  # noqa: PT012
        for _ in range(ATTEMPTS):
            cluster = cluster_factory(
                program=program(unseen_bugs.make_app, {"BUG": bug.__name__}, **options), nodes=3
            )
            cluster.check_replication(scenario, KEYS, within_s=8)
            cluster.close()
    if bug in REPAIRED_BY_READS:
        failure.match("The nodes' own contents or states differ")
    else:
        assert check_history("eventual", read_history(cluster.histories[-1])).verdict == "no"
