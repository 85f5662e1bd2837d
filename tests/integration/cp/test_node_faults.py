"""Every kind of write to persistent data survives crashes, pauses and changes of the members (R3)."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal import Cluster
from tests.inconclusive import require_situation
from tests.integration.cp.roles import by_role, restart_alone
from tests.integration.model import RegistryModel, model_cluster
from tests.integration.model.stories import SINGLE_WRITES
from tests.integration.timing import FREQUENT_SNAPSHOTS, NEVER_S, STEADY_LEADER

pytestmark = [pytest.mark.takes_long, pytest.mark.requirement("R3")]

ONE_SNAPSHOT = {"limits.raft_compact_entries": 100}
"""Two sets of stories take about 170 entries, so the snapshot falls into the first set."""


@model_cluster(STEADY_LEADER, cp=True)
def test_writes_while_the_leader_is_killed(cluster: Cluster, model: RegistryModel) -> None:
    leader, first, second = by_role(cluster)
    cases = model.prepare(through=first, elsewhere=second)
    committed = leader.raft.commit_index
    with ThreadPoolExecutor() as background, cluster.isolate(leader, cut="slow(20)"):
        playing = background.submit(model.play, cases)
        cluster.wait_until(lambda: leader.raft.commit_index > committed, True, within_s=60)
        was_leading = leader.raft.state == "leader"
        leader.kill()
        was_playing = not playing.done()
    playing.result()
    leader.restart()
    model.read(cases, leader)
    model.check()
    require_situation(was_leading and was_playing, "the leader dies in the middle of the writes")


@model_cluster(STEADY_LEADER, cp=True)
def test_a_leader_serves_no_stale_read_after_a_pause(cluster: Cluster, model: RegistryModel) -> None:
    """The cut keeps the news of its successor from arriving before the reads."""
    leader, first, second = by_role(cluster)
    cases = model.prepare(through=first, elsewhere=second, stories=SINGLE_WRITES)
    model.read(cases, leader)
    require_situation(leader.raft.state == "leader", "the node that pauses is the leader")
    leader.pause()
    model.play(cases)
    with cluster.isolate(leader, cut="refuse"):
        leader.resume()
        model.assert_unreadable(cases, leader)
    model.read(cases, leader)
    model.check()


@model_cluster(STEADY_LEADER | {"timings.raft_request_timeout_s": NEVER_S}, cp=True)
def test_writes_through_a_follower_after_its_restart(cluster: Cluster, model: RegistryModel) -> None:
    """The leader and its term stay the same, and must not mistake the new requests for the earlier ones.

    Without a timeout, quick retries cannot hide a request that was dropped.
    """
    leader, follower, _ = by_role(cluster)
    term = leader.raft.term
    cases = model.prepare(through=follower, elsewhere=leader)
    follower.restart()
    model.play(cases)
    model.check()
    require_situation(leader.raft.term == term, "the term stays the same")


@pytest.mark.parametrize(
    "source",
    [
        pytest.param("raft.journal", marks=model_cluster(cp=True)),
        pytest.param("raft.snapshot", marks=model_cluster(ONE_SNAPSHOT, cp=True)),
    ],
)
def test_all_nodes_recover_from_their_files(cluster: Cluster, model: RegistryModel, source: str) -> None:
    """The files have the entries of two terms."""
    leader, follower, _ = by_role(cluster)
    first_term = model.prepare(through=follower, elsewhere=leader)
    second_term = model.prepare(through=leader, elsewhere=follower)
    model.play(first_term)
    leader.restart()
    model.play(second_term)
    for node in cluster.nodes:
        node.kill()
    assert (leader.data_dir / source).exists()
    for node in cluster.nodes:
        node.restart()
    model.check()


@pytest.mark.requirement("R16")
@model_cluster(FREQUENT_SNAPSHOTS, cp=True, grow_to=4)
def test_a_node_that_replaces_the_leader_counts_for_the_majority(
    cluster: Cluster, model: RegistryModel
) -> None:
    leader, first, second = by_role(cluster)
    model.play(model.prepare(through=leader, elsewhere=first))
    added = cluster.add_node()
    cluster.remove_node(leader)
    members = {first.name, second.name, added.name}
    cluster.wait_until(lambda: [set(node.raft.members) for node in cluster.nodes], [members] * 3, within_s=60)
    restart_alone(cluster, model, added)
    cases = model.prepare(through=added, elsewhere=first)
    second.kill()
    model.play(cases)
    second.restart()
    model.check()
