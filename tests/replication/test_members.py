"""Checks follow the members of a store, in the scenarios that change them and in a test's own function."""

import pytest

from cutheal import Unsupported, Verdict, read_history
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.cluster.replication.rules.stories import STORIES
from cutheal.outcomes.verdicts import Case
from tests.observations import take_problems
from tests.replication.stores import last_writer_wins, member_bugs
from tests.replication.subjects import CONFLICTS, FACTORIES, GROWING, KEYS, MEMBER_SCENARIOS, program

pytestmark = pytest.mark.takes_long

BRIEFLY = {"for_s": 0.5, "stories": [story.name for story in STORIES[:5]]}


def join(node, others):
    for other in others:
        other.api.post("/link", json={"peer": node.name, "address": other.plan.links[node.name]})


def leave(node, others):
    for other in others:
        other.api.post("/unlink", json={"peer": node.name})


def growing(make_app, env=None, **options):
    return program(make_app, env, join=join, leave=leave, **options)


on_correct_store = pytest.mark.cluster(program=growing(last_writer_wins.make_app), nodes=3)


def with_bug(bug):
    return growing(member_bugs.make_app, {"BUG": bug})


def verdict_of_history(cluster):
    return check_history("eventual", read_history(cluster.histories[-1])).verdict


def names_of(nodes):
    return [node.name for node in nodes]


@pytest.mark.slow
@on_correct_store
@pytest.mark.parametrize(
    ("scenario", "members"),
    [
        ("replace_node", ["s2", "s4", "s5"]),
        ("grow_and_shrink", ["s2", "s4", "s5"]),
        ("removed_node_returns", ["s1", "s2", "s4"]),
    ],
)
def test_a_correct_store_passes_and_its_history_alone_says_so(cluster, scenario, members):
    assert cluster.check_replication(scenario, KEYS, conflicts="latest", **BRIEFLY).verdict == "passed"
    assert names_of(cluster.nodes) == members == cluster.nodes[0].api.post("/members", json={}).json()
    assert verdict_of_history(cluster) is Verdict.YES


@pytest.mark.slow
@pytest.mark.parametrize("design", GROWING)
@pytest.mark.parametrize("scenario", MEMBER_SCENARIOS)
def test_each_design_that_can_grow_passes_with_all_stories(cluster_factory, design, scenario):
    cluster = cluster_factory(program=growing(FACTORIES[design]), nodes=3)
    assert cluster.check_replication(scenario, KEYS, conflicts=CONFLICTS[design], for_s=1).verdict == "passed"


@pytest.mark.parametrize(
    ("bug", "scenario", "moment"),
    [
        ("NewNodeCopiesNothing", "replace_node", "replaced by s4"),
        ("NewNodeIgnoresDeletes", "grow_and_shrink", "s4 had joined"),
        ("IgnoresNewMembers", "replace_node", "replaced by s4"),
        pytest.param(
            "SavesMembersOnlyInSnapshots", "removed_node_returns", "s4 had joined", marks=pytest.mark.slow
        ),
        ("TrustsFormerMembers", "removed_node_returns", "the removed s3 had returned"),
    ],
)
def test_a_bug_of_membership_fails_at_its_moment(cluster_factory, bug, scenario, moment):
    cluster = cluster_factory(program=with_bug(bug), nodes=3)
    with pytest.raises(AssertionError, match=rf"\A.*{moment}"):
        cluster.check_replication(scenario, KEYS, within_s=5, **BRIEFLY)
    assert verdict_of_history(cluster) is Verdict.NO


@pytest.mark.cluster(program=program(last_writer_wins.make_app), nodes=3)
def test_the_scenarios_do_not_apply_to_a_store_with_fixed_members(cluster):
    for scenario in MEMBER_SCENARIOS:
        result = cluster.check_replication(scenario, KEYS)
        assert (result.verdict, "join=" in result.notes[0]) == ("not applicable", True)
    assert cluster.check_replication("no_fault", KEYS, **BRIEFLY).verdict == "passed"


# ---- a function as the scenario ----


@on_correct_store
def test_a_node_may_stay_down_for_good_with_a_change_that_only_it_had(cluster):
    def lose_a_node(run):
        with cluster.isolate("s3"):
            run.play()
            cluster["s3"].kill()

    result = cluster.check_replication(lose_a_node, KEYS, **BRIEFLY)
    assert (result.scenario, result.verdict, cluster["s3"].condition) == ("lose_a_node", "passed", "killed")
    assert read_history(cluster.histories[-1]).promises.replicas == ("s1", "s2")


@on_correct_store
def test_a_node_that_returns_after_an_agreement_may_bring_newer_values(cluster):
    def come_back(run):
        with cluster.isolate("s3"):
            run.play()
            cluster["s3"].kill()
        run.wait_agreed()
        cluster["s3"].restart()

    assert cluster.check_replication(come_back, KEYS, **BRIEFLY).verdict == "passed"
    assert read_history(cluster.histories[-1]).promises.replicas == ("s1", "s2", "s3")


@pytest.mark.cluster(program=with_bug("NewNodeCopiesNothing"), nodes=3)
def test_a_new_node_is_compared_before_it_leaves(cluster):
    def visit(_run):
        cluster.remove_node(cluster.add_node())

    with pytest.raises(AssertionError, match=r"(?s)during visit\(\).*s4.*check_replication\(visit, "):
        cluster.check_replication(visit, KEYS, within_s=2, **BRIEFLY)


@on_correct_store
def test_a_function_without_any_fault_is_a_gap(cluster):
    assert cluster.check_replication(lambda run: run.play(), KEYS, **BRIEFLY).verdict == "not tested"
    assert take_problems(cluster) == [Case.UNSTARTED_FAULT]


@on_correct_store
def test_no_agreement_is_expected_during_a_cut(cluster):
    def impatient(run):
        with cluster.isolate("s3"):
            run.wait_agreed()

    with pytest.raises(Unsupported, match="isolate s3"):
        cluster.check_replication(impatient, KEYS, **BRIEFLY)
    take_problems(cluster)  # The cut was too short to meet traffic for certain.


# ---- cluster.check ----


def await_writes(cluster, clients):
    earlier = clients.acknowledged
    cluster.wait_until(lambda: clients.acknowledged > earlier + 20, True, within_s=60)


@on_correct_store
def test_the_clients_of_a_check_follow_the_members(cluster):
    with cluster.check("eventual", KEYS, conflicts="latest") as clients:
        new = cluster.add_node()
        cluster.wait_until(
            lambda: any(each.node == new.name for each in clients.history().operations), True, within_s=60
        )
        cluster.remove_node("s1")
        count = len(clients.history().operations)
        cluster["s2"].kill()
        cluster.remove_node("s2")
        await_writes(cluster, clients)
    history = read_history(cluster.histories[-1])
    assert "s1" not in {operation.node for operation in history.operations[count:]}
    assert history.promises.replicas == ("s3", "s4")
    assert [fault.name for fault in history.faults if "s2" in fault.name] == ["s2 killed", "s2 removed"]


@pytest.mark.slow
@pytest.mark.cluster(program=with_bug("NewNodeCopiesNothing"), nodes=3)
@pytest.mark.parametrize("leaves", [False, True])
def test_a_check_fails_for_an_added_node_that_never_replicates(cluster, leaves):
    def grow():
        with cluster.check("eventual", KEYS, within_s=2) as clients:
            await_writes(cluster, clients)
            new = cluster.add_node()
            if leaves:
                cluster.remove_node(new)

    with pytest.raises(AssertionError, match="s4"):
        grow()


@pytest.mark.slow
@on_correct_store
def test_a_new_node_that_leaves_during_a_fault_is_a_gap(cluster):
    with cluster.check("eventual", KEYS) as clients:
        await_writes(cluster, clients)
        new = cluster.add_node()
        with cluster["s1"].pause():
            cluster.remove_node(new)
    assert take_problems(cluster) == [Case.UNCHECKED_DATA]
