"""Every kind of write to persistent data needs a majority, and reaches every node after the heal (R3)."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal import Cluster
from tests.inconclusive import require_situation
from tests.integration.cp.roles import by_role, require_stale_leader, restart_alone
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.oracle.operations import Deregister
from tests.integration.oracle.stories import SINGLE_WRITES, Story
from tests.integration.profiles import CORRECTED
from tests.integration.timing import FAULTS_GO_UNNOTICED, FREQUENT_SNAPSHOTS, STEADY_LEADER

pytestmark = [pytest.mark.takes_long, pytest.mark.requirement("R3")]

STALE_LEADER = STEADY_LEADER | FAULTS_GO_UNNOTICED


@oracle_cluster(STEADY_LEADER, cp=True)
def test_a_slow_follower_serves_no_stale_read(cluster: Cluster, oracle: RegistryOracle) -> None:
    leader, fast, slow = by_role(cluster)
    cases = oracle.prepare(through=leader, elsewhere=slow) + oracle.prepare(through=fast, elsewhere=slow)
    with cluster.isolate(slow, cut="slow(40)"):
        oracle.play(cases)
    oracle.check()


@oracle_cluster(STEADY_LEADER | {"timings.raft_request_timeout_s": 40}, cp=True)
def test_a_follower_that_is_catching_up_serves_no_stale_read(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    """The reads are waiting at the heal. They get their index in one round trip, and the log takes two."""
    leader, _, behind = by_role(cluster)
    cases = oracle.prepare(through=leader, elsewhere=leader, stories=SINGLE_WRITES)
    with ThreadPoolExecutor() as background, cluster.cut(leader, behind, cut="slow(100)"):
        with cluster.isolate(behind, cut="refuse"):
            require_situation(leader.raft.state == "leader", "the leader stays in place")
            oracle.play(cases)
            reading = background.submit(oracle.read, cases, behind)
            cluster.wait_until(lambda: behind.raft.leader, None, within_s=60)
            assert behind.raft.applied_index < leader.raft.commit_index
            assert not reading.done(), reading.result()
        reading.result()
    oracle.check()


@pytest.mark.parametrize(
    "minority_size",
    [
        pytest.param(1, marks=oracle_cluster(STALE_LEADER, cp=True), id="1 of 3"),
        pytest.param(
            1, marks=oracle_cluster(STALE_LEADER | FREQUENT_SNAPSHOTS, cp=True), id="1 of 3-with snapshots"
        ),
        pytest.param(2, marks=oracle_cluster(STALE_LEADER, cp=True, nodes=5, profile=CORRECTED), id="2 of 5"),
    ],
)
def test_a_leader_in_the_minority_serves_nothing_and_its_log_is_replaced(
    cluster: Cluster, oracle: RegistryOracle, minority_size: int
) -> None:
    """The old leader keeps appending to its log, which so diverges from that of the majority."""
    nodes = by_role(cluster)
    old, minority, majority = nodes[0], nodes[:minority_size], nodes[minority_size:]
    in_the_minority = oracle.prepare(through=old, elsewhere=minority[-1])
    in_the_majority = oracle.prepare(through=majority[0], elsewhere=majority[1])
    oracle.read(in_the_majority, old)
    with cluster.partition(minority, majority):
        oracle.assert_unreadable(in_the_majority, old)
        oracle.assert_unavailable(in_the_minority)
        require_stale_leader(old)
        oracle.play(in_the_majority)
        oracle.wait_held(in_the_majority, by=majority)
    oracle.read(in_the_majority, old)
    oracle.check()
    restart_alone(cluster, oracle, minority[-1])


@pytest.mark.parametrize("conflicts", [1, 2])
@oracle_cluster(STALE_LEADER, cp=True)
def test_the_last_entries_of_a_log_stay_replaced_after_a_restart(
    cluster: Cluster, oracle: RegistryOracle, conflicts: int
) -> None:
    """The old leader's log is shorter than that of its successor, or just as long."""
    old, first, second = by_role(cluster)
    uncommitted = oracle.prepare(through=old, elsewhere=old, stories=SINGLE_WRITES[:conflicts])
    committed = oracle.prepare(through=first, elsewhere=second, stories=SINGLE_WRITES[:1])
    with cluster.isolate(old, cut="refuse"):
        oracle.assert_unavailable(uncommitted)
        assert require_stale_leader(old) == conflicts
        oracle.play(committed)
    restart_alone(cluster, oracle, old)
    oracle.check()


@oracle_cluster(STEADY_LEADER | {"timings.raft_request_timeout_s": 15}, cp=True)
def test_a_follower_that_hears_no_result_does_not_call_a_write_failed(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    """Its writes reach the leader and are committed. By their timeout, it no longer knows of a leader."""
    leader, deaf, _ = by_role(cluster)
    cases = oracle.prepare(through=deaf, elsewhere=deaf, stories=SINGLE_WRITES)
    later = oracle.prepare(through=deaf, elsewhere=deaf)
    with cluster.cut(leader, deaf, cut="hold"):
        oracle.attempt(cases)
        oracle.wait_executed(cases, leader)
        require_situation(deaf.raft.leader is None, "the follower has lost its leader")
    oracle.play(later)  # The results of the first writes arrive now, and belong to none of these.
    oracle.check()


@oracle_cluster(STALE_LEADER, cp=True, nodes=4)
def test_two_nodes_of_four_are_no_majority(cluster: Cluster, oracle: RegistryOracle) -> None:
    leader, near, *far = by_role(cluster)
    with_the_leader = oracle.prepare(through=near, elsewhere=leader)
    without_it = oracle.prepare(through=far[0], elsewhere=far[1])
    with cluster.partition([leader, near], far):
        oracle.assert_unreadable(with_the_leader, leader)
        oracle.assert_unavailable(with_the_leader + without_it)
        require_stale_leader(leader)
        assert "leader" not in [node.raft.state for node in far]
    oracle.play(without_it)
    oracle.check()


@oracle_cluster(STEADY_LEADER | FREQUENT_SNAPSHOTS, cp=True)
def test_a_follower_learns_of_deletes_from_a_snapshot(cluster: Cluster, oracle: RegistryOracle) -> None:
    leader, follower, isolated = by_role(cluster)
    cases = oracle.prepare(through=leader, elsewhere=follower)
    later = oracle.prepare(through=follower, elsewhere=leader)
    with cluster.isolate(isolated):
        oracle.play(cases)
        oracle.play(later)  # These writes push all the first ones out of the log.
        missed = leader.raft.commit_index - isolated.api.raft()["last_index"]
        assert missed > 2 * FREQUENT_SNAPSHOTS["limits.raft_compact_entries"]
    oracle.read(cases, isolated)
    oracle.check()
    restart_alone(cluster, oracle, isolated)


@oracle_cluster(STALE_LEADER, cp=True)
def test_a_longer_log_of_an_older_term_wins_no_election(cluster: Cluster, oracle: RegistryOracle) -> None:
    """The first leader returns just as its successor dies. Only the third node has the committed write."""
    first, *others = by_role(cluster)
    uncommitted = oracle.prepare(through=first, elsewhere=first)
    committed = oracle.prepare(others[0], others[1], stories=[Story([Deregister("a")])])
    with cluster.isolate(first):
        oracle.assert_unavailable(uncommitted)
        require_stale_leader(first)
        oracle.play(committed)
        second = cluster.wait_leader(among=others, within_s=60)
        assert first.api.raft()["last_index"] > second.api.raft()["last_index"]
        second.kill()
    oracle.read(committed, first)
    second.restart()
    oracle.check()
