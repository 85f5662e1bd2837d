"""Every kind of write to persistent data needs a majority, and reaches every node after the heal (R3)."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal import Cluster
from tests.inconclusive import require_situation
from tests.integration.cp.roles import by_role, require_stale_leader, restart_alone
from tests.integration.model import RegistryModel, model_cluster
from tests.integration.model.operations import Deregister
from tests.integration.model.stories import SINGLE_WRITES, Story
from tests.integration.profiles import CORRECTED
from tests.integration.timing import FAULTS_GO_UNNOTICED, FREQUENT_SNAPSHOTS, STEADY_LEADER

pytestmark = [pytest.mark.takes_long, pytest.mark.requirement("R3")]

STALE_LEADER = STEADY_LEADER | FAULTS_GO_UNNOTICED


@model_cluster(STEADY_LEADER, cp=True)
def test_a_slow_follower_serves_no_stale_read(cluster: Cluster, model: RegistryModel) -> None:
    leader, fast, slow = by_role(cluster)
    cases = model.prepare(through=leader, elsewhere=slow) + model.prepare(through=fast, elsewhere=slow)
    with cluster.isolate(slow, cut="slow(40)"):
        model.play(cases)
    model.check()


@model_cluster(STEADY_LEADER | {"timings.raft_request_timeout_s": 40}, cp=True)
def test_a_follower_that_is_catching_up_serves_no_stale_read(cluster: Cluster, model: RegistryModel) -> None:
    """The reads are waiting at the heal. They get their index in one round trip, and the log takes two."""
    leader, _, behind = by_role(cluster)
    cases = model.prepare(through=leader, elsewhere=leader, stories=SINGLE_WRITES)
    with ThreadPoolExecutor() as background, cluster.cut(leader, behind, cut="slow(100)"):
        with cluster.isolate(behind, cut="refuse"):
            require_situation(leader.raft.state == "leader", "the leader stays in place")
            model.play(cases)
            reading = background.submit(model.read, cases, behind)
            cluster.wait_until(lambda: behind.raft.leader, None, within_s=60)
            assert behind.raft.applied_index < leader.raft.commit_index
            assert not reading.done(), reading.result()
        reading.result()
    model.check()


@pytest.mark.parametrize(
    "minority_size",
    [
        pytest.param(1, marks=model_cluster(STALE_LEADER, cp=True), id="1 of 3"),
        pytest.param(
            1, marks=model_cluster(STALE_LEADER | FREQUENT_SNAPSHOTS, cp=True), id="1 of 3-with snapshots"
        ),
        pytest.param(2, marks=model_cluster(STALE_LEADER, cp=True, nodes=5, profile=CORRECTED), id="2 of 5"),
    ],
)
def test_a_leader_in_the_minority_serves_nothing_and_its_log_is_replaced(
    cluster: Cluster, model: RegistryModel, minority_size: int
) -> None:
    """The old leader keeps appending to its log, which so diverges from that of the majority."""
    nodes = by_role(cluster)
    old, minority, majority = nodes[0], nodes[:minority_size], nodes[minority_size:]
    in_the_minority = model.prepare(through=old, elsewhere=minority[-1])
    in_the_majority = model.prepare(through=majority[0], elsewhere=majority[1])
    model.read(in_the_majority, old)
    with cluster.partition(minority, majority):
        model.assert_unreadable(in_the_majority, old)
        model.assert_unavailable(in_the_minority)
        require_stale_leader(old)
        model.play(in_the_majority)
        model.wait_held(in_the_majority, by=majority)
    model.read(in_the_majority, old)
    model.check()
    restart_alone(cluster, model, minority[-1])


@pytest.mark.parametrize("conflicts", [1, 2])
@model_cluster(STALE_LEADER, cp=True)
def test_the_last_entries_of_a_log_stay_replaced_after_a_restart(
    cluster: Cluster, model: RegistryModel, conflicts: int
) -> None:
    """The old leader's log is shorter than that of its successor, or just as long."""
    old, first, second = by_role(cluster)
    uncommitted = model.prepare(through=old, elsewhere=old, stories=SINGLE_WRITES[:conflicts])
    committed = model.prepare(through=first, elsewhere=second, stories=SINGLE_WRITES[:1])
    with cluster.isolate(old, cut="refuse"):
        model.assert_unavailable(uncommitted)
        assert require_stale_leader(old) == conflicts
        model.play(committed)
    restart_alone(cluster, model, old)
    model.check()


@model_cluster(STEADY_LEADER | {"timings.raft_request_timeout_s": 15}, cp=True)
def test_a_follower_that_hears_no_result_does_not_call_a_write_failed(
    cluster: Cluster, model: RegistryModel
) -> None:
    """Its writes reach the leader and are committed. By their timeout, it no longer knows of a leader."""
    leader, deaf, _ = by_role(cluster)
    cases = model.prepare(through=deaf, elsewhere=deaf, stories=SINGLE_WRITES)
    later = model.prepare(through=deaf, elsewhere=deaf)
    with cluster.cut(leader, deaf, cut="hold"):
        model.attempt(cases)
        model.wait_executed(cases, leader)
        require_situation(deaf.raft.leader is None, "the follower has lost its leader")
    model.play(later)  # The results of the first writes arrive now, and belong to none of these.
    model.check()


@model_cluster(STALE_LEADER, cp=True, nodes=4)
def test_two_nodes_of_four_are_no_majority(cluster: Cluster, model: RegistryModel) -> None:
    leader, near, *far = by_role(cluster)
    with_the_leader = model.prepare(through=near, elsewhere=leader)
    without_it = model.prepare(through=far[0], elsewhere=far[1])
    with cluster.partition([leader, near], far):
        model.assert_unreadable(with_the_leader, leader)
        model.assert_unavailable(with_the_leader + without_it)
        require_stale_leader(leader)
        assert "leader" not in [node.raft.state for node in far]
    model.play(without_it)
    model.check()


@model_cluster(STEADY_LEADER | FREQUENT_SNAPSHOTS, cp=True)
def test_a_follower_learns_of_deletes_from_a_snapshot(cluster: Cluster, model: RegistryModel) -> None:
    leader, follower, isolated = by_role(cluster)
    cases = model.prepare(through=leader, elsewhere=follower)
    later = model.prepare(through=follower, elsewhere=leader)
    with cluster.isolate(isolated):
        model.play(cases)
        model.play(later)  # These writes push all the first ones out of the log.
        missed = leader.raft.commit_index - isolated.api.raft()["last_index"]
        assert missed > 2 * FREQUENT_SNAPSHOTS["limits.raft_compact_entries"]
    model.read(cases, isolated)
    model.check()
    restart_alone(cluster, model, isolated)


@model_cluster(STALE_LEADER, cp=True)
def test_a_longer_log_of_an_older_term_wins_no_election(cluster: Cluster, model: RegistryModel) -> None:
    """The first leader returns just as its successor dies. Only the third node has the committed write."""
    first, *others = by_role(cluster)
    uncommitted = model.prepare(through=first, elsewhere=first)
    committed = model.prepare(others[0], others[1], stories=[Story([Deregister("a")])])
    with cluster.isolate(first):
        model.assert_unavailable(uncommitted)
        require_stale_leader(first)
        model.play(committed)
        second = cluster.wait_leader(among=others, within_s=60)
        assert first.api.raft()["last_index"] > second.api.raft()["last_index"]
        second.kill()
    model.read(committed, first)
    second.restart()
    model.check()
