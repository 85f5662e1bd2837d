"""`cluster.check` with the models "eventual" and "deletes", which read every node at the end."""

from collections import defaultdict

import pytest

from cutheal import Inconclusive, WorkloadPlan
from cutheal.outcomes.verdicts import Case
from tests.observations import take_observed, take_unchecked
from tests.replication.stores import add_wins, quirks
from tests.replication.subjects import KEYS, on_store, program

pytestmark = pytest.mark.takes_long

both_models = pytest.mark.parametrize("model", ["eventual", "deletes"])


def wait_for_changes(cluster, clients, count=100):
    goal = clients.acknowledged + count
    cluster.wait_until(lambda: clients.acknowledged, lambda reached: reached >= goal, within_s=60)


@both_models
@pytest.mark.cluster(program=program(add_wins.make_app), nodes=3)
def test_a_correct_store_passes_under_a_nemesis(cluster, model):
    with cluster.check(model, KEYS) as clients:
        with cluster.nemesis(for_s=2):
            pass
        wait_for_changes(cluster, clients)
    assert clients.history().faults


@both_models
@on_store(quirks.KeepsDeletesToItself)
def test_a_replica_without_clients_has_to_get_the_deletes(cluster, model):
    check = cluster.check(model, KEYS, nodes=["s1"], within_s=0.5)
    with pytest.raises(AssertionError, match="s2"), check as clients:  # noqa: PT012
        wait_for_changes(cluster, clients, 200)
        clients.stop()
        cluster.wait_until(lambda: cluster["s2"].view().data, bool, within_s=60)


@both_models
@on_store(quirks.IgnoresDeletes, nodes=1)
def test_a_store_that_ignores_deletes_fails(cluster, model):
    with pytest.raises(AssertionError, match="deleted"), cluster.check(model, KEYS, within_s=0) as clients:
        wait_for_changes(cluster, clients, 300)


@on_store(quirks.KeepsCustomersToItself)
@pytest.mark.parametrize(("key", "count"), [("customer1", 1), ("product1", 0)])
def test_a_key_of_the_test_must_not_differ_both_before_and_after_a_check(cluster, key, count):
    with cluster.isolate("s1"):
        cluster["s1"].api.put(f"/keys/{key}", json="new")
        cluster.run_for(0.5)
    with cluster.check("eventual", KEYS, within_s=5) as clients:
        wait_for_changes(cluster, clients)
    assert len(take_observed(cluster, Case.DIFFERING_DATA)) == count


@on_store(quirks.RetriesAWriteLate)
def test_the_nodes_have_to_agree_for_a_while(cluster):
    check = cluster.check("eventual", KEYS, within_s=3)
    with pytest.raises(AssertionError, match="revived"), check as clients:  # noqa: PT012
        wait_for_changes(cluster, clients)
        clients.stop()
        cluster.wait_converged(within_s=10)
        cluster["s1"].api.post("/arm", json={})


@on_store()
def test_a_node_that_is_still_down_is_never_taken_for_correct(cluster):
    cluster["s3"].kill()
    with pytest.raises(Inconclusive, match="s3 is killed"), cluster.check("eventual", KEYS) as clients:
        wait_for_changes(cluster, clients, 1)
    with cluster.check("deletes", KEYS) as clients:
        wait_for_changes(cluster, clients, 300)
    assert any("s3 is killed" in note for note in take_unchecked(cluster))


@on_store(quirks.InMemory)
def test_the_clients_and_the_history_follow_the_promises(cluster):
    with cluster.check("eventual", KEYS, conflicts="avoid", durable=False) as clients:
        with cluster.isolate("s3"):
            wait_for_changes(cluster, clients)
            cluster["s3"].kill()
        cluster["s3"].restart()
    history, nodes_by_key = clients.history(), defaultdict(set)
    for change in (operation for operation in history.operations if operation.f != "read"):
        nodes_by_key[change.key].add(change.node)
    assert {len(nodes) for nodes in nodes_by_key.values()} == {1}
    assert [loss.node for loss in history.losses] == ["s3"]


@on_store()
def test_keys_may_be_integers(cluster):
    with cluster.check("eventual", KEYS, plan=WorkloadPlan(clients=3, keys=range(3))) as clients:
        wait_for_changes(cluster, clients, 10)
    assert {operation.key for operation in clients.history().operations} == {0, 1, 2}


def test_other_models_take_no_promises(cluster):
    with pytest.raises(ValueError, match="eventual"):
        cluster.check("deletes", KEYS, durable=False)
