"""Partition shapes are pure functions from nodes, or their names, to grudges."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import combinations, permutations
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.faults.topology import (
    Grudge,
    bridge,
    groups,
    halves,
    isolate,
    majority,
    majority_ring,
    minority,
    one_way,
)


@dataclass(frozen=True)
class Peer:
    """Anything with a name can stand for a node."""

    name: str


FIVE = ["s1", "s2", "s3", "s4", "s5"]

name_lists = st.integers(min_value=3, max_value=12).map(lambda n: [f"s{i}" for i in range(n)])


def reachable_from(name: str, names: Sequence[str], grudge: Grudge) -> frozenset[str]:
    """Return the nodes that can exchange messages with this one, including itself."""
    cut = set(grudge.edges)
    return frozenset(n for n in names if (n, name) not in cut and (name, n) not in cut)


@given(st.lists(st.sets(st.sampled_from(FIVE), min_size=1), min_size=2, max_size=4))
def test_exactly_the_pairs_without_a_common_group_are_cut(sides: list[set[str]]) -> None:
    named = set().union(*sides)
    expected = {
        (a, b) for a, b in permutations(named, 2) if not any(a in side and b in side for side in sides)
    }
    assert set(groups(*sides).edges) == expected


@pytest.mark.parametrize(
    ("make", "named"),
    [
        (lambda: groups(["s1"], []), "group 2"),
        (lambda: groups(["s1"], ["s9"], known=FIVE), "s9"),
        (lambda: one_way([], ["s1"]), "sources"),
        (lambda: one_way(["s1"], ["s9"], known=FIVE), "s9"),
        (lambda: one_way(["s1"], ["s1"]), "s1"),
        (lambda: halves(["s1"]), "got 1"),
        (lambda: isolate("s9", FIVE), "s9"),
        (lambda: bridge(FIVE, "s9"), "s9"),
        (lambda: majority_ring(["s1", "s2"]), "got 2"),
        (lambda: minority(["s1", "s2"], Random(1)), "got 2"),
        (lambda: minority(FIVE, Random(1), including="s9"), "s9"),
        (lambda: halves(["s1", "s1"]), "s1, s1"),
    ],
)
def test_invalid_arguments_are_rejected_and_named(make: Callable[[], Grudge], named: str) -> None:
    with pytest.raises(ValueError, match=named):
        make()


def test_nodes_work_like_names_and_a_single_one_is_not_a_list() -> None:
    """`bridge(cluster.nodes)` must work, and a string must not be read as a list of letters."""
    nodes = [Peer(name) for name in FIVE]
    assert bridge(nodes, nodes[0]) == bridge(FIVE, "s1")
    assert groups(nodes[:2], nodes[2:], known=nodes) == halves(nodes) == halves(FIVE)
    assert isolate(nodes[0], nodes) == isolate("s1", FIVE)
    of_nodes = minority(nodes, Random(1), including=nodes[0], excluding=nodes[1])
    assert of_nodes == minority(FIVE, Random(1), including="s1", excluding="s2")
    for make in (groups, one_way):
        for first, second in (("s1", ["s2"]), (nodes[0], nodes[1:])):
            with pytest.raises(TypeError, match="s1"):
                make(first, second)  # type: ignore[operator]


def test_shapes_of_small_clusters() -> None:
    assert halves(FIVE[:2]) == isolate("s1", FIVE[:2]) == groups(["s1"], ["s2"])
    assert bridge(FIVE[:3]) == majority_ring(FIVE[:3]) == groups(["s1", "s2"], ["s2", "s3"])
    assert halves(FIVE) == groups(["s1", "s2"], ["s3", "s4", "s5"])
    assert isolate("s2", FIVE) == groups(["s2"], ["s1", "s3", "s4", "s5"])
    assert bridge(FIVE) == groups(["s1", "s2", "s3"], ["s3", "s4", "s5"])
    assert one_way(["s1", "s2"], ["s2", "s3"]).edges == (("s1", "s2"), ("s1", "s3"), ("s2", "s3"))
    minorities = [minority(FIVE, Random(seed), including="s1") for seed in range(9)]
    assert {len(reachable_from("s1", FIVE, grudge)) for grudge in minorities} == {1, 2}, "of any size"


@given(name_lists)
def test_each_node_of_a_majority_ring_reaches_a_different_majority(names: list[str]) -> None:
    grudge = majority_ring(names)
    views = {name: reachable_from(name, names, grudge) for name in names}
    assert all(len(view) > len(names) / 2 for view in views.values())
    assert all(views[a] != views[b] for a, b in combinations(names, 2))
    assert {(b, a) for a, b in grudge.edges} == set(grudge.edges)


@given(name_lists, st.integers(), st.sampled_from([minority, majority]))
def test_random_side_follows_the_seed_and_can_include_or_exclude_a_node(
    names: list[str], seed: int, cut_off: Callable[..., Grudge]
) -> None:
    """A node in a minority reaches less than half of the nodes, and in a smallest majority just over half."""
    node, half = names[-1], len(names) // 2
    assert cut_off(names, Random(seed)) == cut_off(names, Random(seed))
    inside = len(reachable_from(node, names, cut_off(names, Random(seed), including=node)))
    outside = len(reachable_from(node, names, cut_off(names, Random(seed), excluding=node)))
    if cut_off is majority:
        assert inside == half + 1
        assert inside + outside == len(names)
    else:
        assert inside < len(names) / 2
        assert outside > len(names) / 2
