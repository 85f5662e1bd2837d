"""Every kind of write to persistent data survives crashes, pauses and changes of the members (R3)."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal import Cluster
from tests.inconclusive import require_situation
from tests.integration.cp.roles import by_role, restart_alone
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.oracle.stories import SINGLE_WRITES
from tests.integration.timing import FREQUENT_SNAPSHOTS, NEVER_S, STEADY_LEADER

pytestmark = [pytest.mark.takes_long, pytest.mark.requirement("R3")]

ONE_SNAPSHOT = {"limits.raft_compact_entries": 100}
"""Two sets of stories take about 170 entries, so the snapshot falls into the first set."""


@oracle_cluster(STEADY_LEADER, cp=True)
def test_writes_while_the_leader_is_killed(cluster: Cluster, oracle: RegistryOracle) -> None:
    leader, first, second = by_role(cluster)
    cases = oracle.prepare(through=first, elsewhere=second)
    committed = leader.raft.commit_index
    with ThreadPoolExecutor() as background, cluster.isolate(leader, cut="slow(20)"):
        playing = background.submit(oracle.play, cases)
        cluster.wait_until(lambda: leader.raft.commit_index > committed, True, within_s=60)
        was_leading = leader.raft.state == "leader"
        leader.kill()
        was_playing = not playing.done()
    playing.result()
    leader.restart()
    oracle.read(cases, leader)
    oracle.check()
    require_situation(was_leading and was_playing, "the leader dies in the middle of the writes")


@oracle_cluster(STEADY_LEADER, cp=True)
def test_a_leader_serves_no_stale_read_after_a_pause(cluster: Cluster, oracle: RegistryOracle) -> None:
    """The cut keeps the news of its successor from arriving before the reads."""
    leader, first, second = by_role(cluster)
    cases = oracle.prepare(through=first, elsewhere=second, stories=SINGLE_WRITES)
    oracle.read(cases, leader)
    require_situation(leader.raft.state == "leader", "the node that pauses is the leader")
    leader.pause()
    oracle.play(cases)
    with cluster.isolate(leader, cut="refuse"):
        leader.resume()
        oracle.assert_unreadable(cases, leader)
    oracle.read(cases, leader)
    oracle.check()


@oracle_cluster(STEADY_LEADER | {"timings.raft_request_timeout_s": NEVER_S}, cp=True)
def test_writes_through_a_follower_after_its_restart(cluster: Cluster, oracle: RegistryOracle) -> None:
    """The leader and its term stay the same, and must not mistake the new requests for the earlier ones.

    Without a timeout, quick retries cannot hide a request that was dropped.
    """
    leader, follower, _ = by_role(cluster)
    term = leader.raft.term
    cases = oracle.prepare(through=follower, elsewhere=leader)
    follower.restart()
    oracle.play(cases)
    oracle.check()
    require_situation(leader.raft.term == term, "the term stays the same")


@pytest.mark.parametrize(
    "source",
    [
        pytest.param("raft.journal", marks=oracle_cluster(cp=True)),
        pytest.param("raft.snapshot", marks=oracle_cluster(ONE_SNAPSHOT, cp=True)),
    ],
)
def test_all_nodes_recover_from_their_files(cluster: Cluster, oracle: RegistryOracle, source: str) -> None:
    """The files have the entries of two terms."""
    leader, follower, _ = by_role(cluster)
    first_term = oracle.prepare(through=follower, elsewhere=leader)
    second_term = oracle.prepare(through=leader, elsewhere=follower)
    oracle.play(first_term)
    leader.restart()
    oracle.play(second_term)
    for node in cluster.nodes:
        node.kill()
    assert (leader.data_dir / source).exists()
    for node in cluster.nodes:
        node.restart()
    oracle.check()


@pytest.mark.requirement("R16")
@oracle_cluster(FREQUENT_SNAPSHOTS, cp=True, grow_to=4)
def test_a_node_that_replaces_the_leader_counts_for_the_majority(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    leader, first, second = by_role(cluster)
    oracle.play(oracle.prepare(through=leader, elsewhere=first))
    added = cluster.add_node()
    cluster.remove_node(leader)
    members = {first.name, second.name, added.name}
    cluster.wait_until(lambda: [set(node.raft.members) for node in cluster.nodes], [members] * 3, within_s=60)
    restart_alone(cluster, oracle, added)
    cases = oracle.prepare(through=added, elsewhere=first)
    second.kill()
    oracle.play(cases)
    second.restart()
    oracle.check()
