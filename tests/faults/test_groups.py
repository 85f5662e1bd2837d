"""Network faults that lie only between groups of nodes, such as data centers."""

from itertools import permutations

import pytest

from cutheal import Schedule
from cutheal.harness.faults.schedule import SchedulePlan
from cutheal.harness.search.exhaustive import every_partition

NODES = ("a1", "a2", "b1", "b2", "c1", "witness")
GROUPS = (("a1", "a2"), ("b1", "b2"), ("c1",))


def cut_edges(schedule):
    return [set(entry.fault.grudge(schedule.nodes).edges) for entry in schedule.faults]


def generate(seed, faults=("partition",), **keywords):
    arguments = {"nodes": NODES, "groups": GROUPS, "for_s": 60, "dwell_s": 2} | keywords
    return Schedule.generate(seed=seed, faults=faults, **arguments)


@pytest.mark.parametrize("kind", ["partition", "one-way", "bridge", "slow", "flaky"])
def test_every_link_between_groups_is_cut_at_some_time_and_no_other(kind):
    edges = set().union(*(edges for seed in range(5) for edges in cut_edges(generate(seed, [kind]))))
    assert edges == {(a, b) for first, second in permutations(GROUPS, 2) for a in first for b in second}


@pytest.mark.parametrize("quorum", [True, False])
def test_the_quorum_is_kept_or_broken_as_requested(quorum):
    for entry in generate(1, nodes=NODES[:5], quorum=quorum).faults:
        assert (max(map(len, entry.sides)) >= 3) == quorum


@pytest.mark.parametrize(
    ("keywords", "named"),
    [
        ({"groups": [["a1"], ["z"]]}, "'z'"),
        ({"groups": [["a1", "b1"], ["b1"]]}, "b1"),
        ({"groups": ["a1", "b1"]}, "'a1'"),
        ({"groups": [["a1", "b1"]]}, "only"),
        ({"groups": GROUPS[:2], "nodes": NODES[:4], "quorum": True}, "quorum=True"),
    ],
)
def test_invalid_groups_are_refused(keywords, named):
    with pytest.raises(ValueError, match=named):
        generate(1, **keywords)


def test_an_exhaustive_search_splits_no_group():
    schedules = every_partition(SchedulePlan(nodes=NODES, for_s=10, faults=("partition",), groups=GROUPS))
    assert len(schedules) == 4
    assert all(("a1", "a2") not in edges for schedule in schedules for edges in cut_edges(schedule))


@pytest.mark.nemesis(faults=["partition"], groups=[["s1", "s3"], ["s2"]], for_s=1)
def test_the_mark_takes_groups(cluster):
    [fault] = cluster.wait_until(lambda: cluster.faults, bool, within_s=600)
    assert set(fault.facts.sides) == {("s1", "s3"), ("s2",)}


def test_a_nemesis_cuts_between_the_groups_of_its_test(cluster):
    s1, s2, s3 = cluster.nodes
    with cluster.nemesis(faults=["partition"], groups={"east": [s1, s3], "west": [s2]}, for_s=6, dwell_s=1):
        pass
    assert {frozenset(fault.facts.sides) for fault in cluster.faults} == {frozenset([("s1", "s3"), ("s2",)])}
