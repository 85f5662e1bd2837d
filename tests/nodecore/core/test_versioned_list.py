"""Versioned lists converge even if they arrive late, twice or out of order (R11, R13)."""

from functools import reduce
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.nodecore.core.hybrid_clock import HybridClock
from cutheal.nodecore.core.model.records import Instance, InstanceId
from cutheal.nodecore.core.model.versioned_list import (
    ZERO_VERSION,
    Entry,
    Version,
    VersionedList,
    merge_lists,
)

pytestmark = pytest.mark.requirement("R11", "R13")
WRITERS = ("s1", "s2")
INSTANCES = [Instance(ip=f"10.0.0.{number}", port=80, service="g@@a") for number in range(3)]

steps = st.lists(
    st.tuples(st.sampled_from(["register", "deregister", "delete", "replace"]), st.integers(0, 2)),
    min_size=1,
    max_size=6,
)


def lists_for_writes(history: list[tuple[str, int]]) -> list[VersionedList]:
    """Return a minimal versioned list for each write in a history."""
    lists = []
    for number, (kind, index) in enumerate(history, 1):
        version, instance = Version(number, WRITERS[number % 2]), INSTANCES[index]
        entry = {instance.identity: Entry(version, instance)}
        match kind:
            case "register":
                lists.append(VersionedList(entries=entry, filled=version))
            case "deregister":
                lists.append(VersionedList(entries={instance.identity: Entry(version, None)}))
            case "delete":
                lists.append(VersionedList(deleted=version))
            case _:
                lists.append(VersionedList(entries=entry, filled=version, deleted=version))
    return lists


def expected_instances(history: list[tuple[str, int]]) -> dict[InstanceId, Instance]:
    """Return the instances that a single node lists after executing the writes in order."""
    listed: dict[InstanceId, Instance] = {}
    for kind, index in history:
        if kind in ("delete", "replace"):
            listed.clear()
        if kind in ("register", "replace"):
            listed[INSTANCES[index].identity] = INSTANCES[index]
        if kind == "deregister":
            listed.pop(INSTANCES[index].identity, None)
    return listed


@given(steps, st.randoms(use_true_random=False))
def test_merge_is_commutative_associative_and_idempotent(history: list[tuple[str, int]], rng: Random) -> None:
    """The result is the same as on a single node that executes the writes in order."""
    lists = lists_for_writes(history)
    shuffled = lists + [rng.choice(lists) for _ in range(4)]
    rng.shuffle(shuffled)
    split = rng.randint(1, len(lists))
    merged = merge_lists(reduce(merge_lists, shuffled[:split]), reduce(merge_lists, shuffled[split:]))
    assert merged == reduce(merge_lists, lists)
    assert {entry.identity: entry for entry in merged.listed_instances().instances} == expected_instances(
        history
    )


@given(st.lists(st.one_of(st.none(), st.integers(0, 10**10)), max_size=20), st.floats(0, 1e4))
def test_new_version_exceeds_all_issued_and_observed_ones(history: list[int | None], now: float) -> None:
    """This holds even if other clocks are far ahead, or many versions are issued at the same time."""
    clock, highest = HybridClock("s1", 5.0), 0
    for seen in history:
        if seen is None:
            assert clock.next(now).number > highest
            highest = clock.max_number
        else:
            clock.observe(seen)
            highest = max(highest, seen)


@pytest.mark.requirement("R14")
def test_versions_increase_across_a_restart() -> None:
    """The monotonic time starts again, as after a reboot, and the offset supplies the wall-clock time."""
    before = HybridClock("s1", 1_000_000.0).next(now=9_000.0)
    assert HybridClock("s1", 1_009_001.0).next(now=1.0) > before > ZERO_VERSION
