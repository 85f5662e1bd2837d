"""What a check concludes from a series of looks at the nodes' own contents."""

import pytest

from cutheal.harness.cluster.replication.rules.agreed import Agreed
from cutheal.harness.cluster.replication.rules.contents import Contents
from cutheal.harness.cluster.replication.rules.look import Look
from tests.replication.rules.looks import KEY, OTHER_KEY, look, new_keys

EMPTY, OLD, NEW = {}, {KEY: "v1"}, {KEY: "v2"}


def contents_after(first, *others):
    contents = Contents(new_keys())
    contents.begin(first)
    for other in others:
        contents.observe(other)
    return contents


def test_the_problems_are_the_new_differences_and_the_states_of_the_nodes():
    before = look({"host": 1}, {"host": 2})
    after = look({"host": 1, **OLD}, {"host": 2, **NEW}, state_problems=["s3"], is_complete=False)
    assert contents_after(before, after).problems() == [KEY, "s3"]


@pytest.mark.parametrize(
    ("last", "guessed"),
    [
        (look({"host": 1, **OLD}, {"host": 2, **OLD}), ["host"]),
        (look({"host": 1, **OLD}, {"host": 2, **NEW}), []),
        (look({"host": 1, **OLD}, {"host": 2, **OLD}, state_problems=["s1"]), []),
    ],
)
def test_a_failure_rests_on_a_guess_if_only_unrelated_entries_differ(last, guessed):
    contents = contents_after(look(EMPTY))
    contents.filter.begin_wait(restless_from=0)
    contents.observe(last)
    assert contents.guessed_problems() == guessed


@pytest.mark.parametrize(
    ("looks", "reflect_changes", "have_stood_still"),
    [
        ([Look()], False, False),
        ([look(EMPTY), look(EMPTY)], False, True),
        ([look(EMPTY), look(OLD), look(EMPTY)], True, False),
        ([look(EMPTY), look(OLD, is_complete=False)], False, True),
        ([look(EMPTY), look(OLD, do_all_report=False)], False, False),
    ],
)
def test_contents_reflect_changes_once_a_complete_look_has_shown_one(
    looks, reflect_changes, have_stood_still
):
    contents = contents_after(*looks)
    assert (contents.reflect_changes, contents.have_stood_still) == (reflect_changes, have_stood_still)


@pytest.mark.parametrize(
    ("last", "behind"),
    [(look(OLD), []), (look(NEW, OLD), ["s2"]), (look(OLD, NEW), ["s1"]), (look(NEW, EMPTY), [])],
)
def test_a_node_is_left_behind_if_it_alone_holds_what_all_held_last(last, behind):
    assert contents_after(look(EMPTY), look(OLD), last).nodes_left_behind() == behind


@pytest.mark.parametrize(
    ("before", "entry", "keys"),
    [
        ({}, f"/items/{KEY}", [KEY]),
        ({}, f"{KEY} {OTHER_KEY}", []),
        ({}, "customer", []),
        ({KEY: "older"}, KEY, []),
    ],
)
def test_a_new_entry_belongs_to_the_one_key_that_it_is_named_after(before, entry, keys):
    assert list(contents_after(look(before), look({entry: "v1"})).entries_by_key) == keys


DAMAGE = {
    "untouched": ([look({"old": "a b"})], [], []),
    "gone": ([look({})], ["old"], []),
    "shrunk": ([look({"old": "a"})], ["old"], []),
    "gone from one node": ([look({}, {"old": "a b"})], [], []),
    "gone while a node is not ready": ([look({}, is_complete=False)], [], []),
    "grown": ([look({"old": "a b c"})], [], []),
    "a key of the check in place of an item": ([look({"old": f"a {KEY}"})], ["old"], []),
    "changed once": ([look({"old": "a c"})], [], ["old"]),
    "changed twice": ([look({"old": "a c"}), look({"old": "a d"})], [], []),
}


@pytest.mark.parametrize(("looks", "vanished", "altered"), DAMAGE.values(), ids=DAMAGE)
def test_earlier_data_is_damaged_if_all_nodes_have_lost_it_or_changed_it_once(looks, vanished, altered):
    contents = contents_after(look({"old": "a b"}), *looks)
    assert contents.earlier.damage_in(contents.last_look) == (vanished, altered)


OTHER = {OTHER_KEY: "v9"}

# The agreed value of KEY, the contents at that time, the next look, and whether that saves the read.
PROOFS = {
    "its entry is the same": ("v1", OLD, look(OLD | OTHER), True),
    "its entry has changed": ("v1", OLD, look({KEY: "v1 v2"}), False),
    "its entry is gone": ("v1", OLD | OTHER, look(OTHER), False),
    "its entry does not show the value": ("v1", {KEY: "listed"}, look({KEY: "listed"}), False),
    "an empty value has no entry": ("", OTHER, look(OTHER), False),
    "it is still absent": (None, OTHER, look(OTHER), True),
    "it is back": (None, OTHER, look(OLD | OTHER), False),
    "no entry is named, and none has changed": ("v1", {"all": 1}, look({"all": 1}), True),
    "no entry is named, and one has changed": ("v1", {"all": 1}, look({"all": 2}), False),
    "the contents never change": (None, EMPTY, look(EMPTY), False),
    "no node is ready": ("v1", OLD, Look(do_all_report=True), False),
}


@pytest.mark.parametrize(("value", "data", "later", "is_proved"), PROOFS.values(), ids=PROOFS)
def test_a_key_is_read_again_unless_the_contents_prove_it_unchanged(value, data, later, is_proved):
    contents, agreed = contents_after(look(EMPTY), look(data)), Agreed()
    agreed.note(KEY, value, 1, contents)
    contents.observe(later)
    assert agreed.is_proved_unchanged(KEY, contents) is is_proved


def test_contents_with_an_uncompared_entry_prove_nothing():
    contents, agreed = contents_after(look(EMPTY), look(OLD)), Agreed()
    contents.filter.uncompared.add("all")
    agreed.note(KEY, "v1", 1, contents)
    assert not agreed.is_proved_unchanged(KEY, contents)
