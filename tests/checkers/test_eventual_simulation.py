"""Simulated stores of five designs, under random delivery, lost responses and wipes, against the checkers."""

from contextlib import suppress
from typing import NamedTuple

import pytest
from hypothesis import find, given, settings
from hypothesis import strategies as st

from cutheal import check_deletes
from cutheal.harness.checkers.eventual.checker import check_eventual
from tests.checkers.scripts import NODES, history_of

ABSENT = "-"


class Change(NamedTuple):
    time: int
    value: str
    seen: frozenset[int]


class LastWriterWins:
    """Each node has a set of changes. A design is a rule that derives a value from such a set."""

    conflicts = "latest"

    def __init__(self):
        self.known = {node: set() for node in NODES}

    def change(self, node, other, time, value):
        del other
        self.known[node].add(Change(time, value, frozenset(change.time for change in self.known[node])))

    def read(self, node, other):
        del other
        return max(
            self.candidates(self.known[node]), key=self.rank, default=Change(0, ABSENT, frozenset())
        ).value

    def candidates(self, changes):
        return changes

    def rank(self, change):
        return change.time

    def send(self, source, target):
        self.known[target] |= self.known[source]


class LamportClocks(LastWriterWins):
    conflicts = "any"

    def rank(self, change):
        return len(change.seen), -change.time


class AddWins(LamportClocks):
    def candidates(self, changes):
        replaced = {time for change in changes for time in change.seen}
        return [change for change in changes if change.value != ABSENT and change.time not in replaced]


class RemoveWins(AddWins):
    def candidates(self, changes):
        deletes = {change.time for change in changes if change.value == ABSENT}
        return [change for change in super().candidates(changes) if deletes <= change.seen]


class Primary(LastWriterWins):
    def change(self, _node, other, time, value):
        super().change(NODES[0], other, time, value)


class Quorum(LastWriterWins):
    def change(self, node, other, time, value):
        super().change(node, other, time, value)
        self.send(node, other)

    def read(self, node, other):
        self.send(other, node)
        return super().read(node, other)


class WithoutTombstones(LastWriterWins):
    def change(self, node, other, time, value):
        super().change(node, other, time, value)
        if value == ABSENT:
            self.known[node].clear()


class FirstWriterWins(LastWriterWins):
    def rank(self, change):
        return -change.time


class KeepsDeletesToItself(LastWriterWins):
    def send(self, source, target):
        self.known[target] |= {change for change in self.known[source] if change.value != ABSENT}


DESIGNS = [LastWriterWins, LamportClocks, AddWins, RemoveWins, Primary, Quorum]
USUAL = ["write", "repeat", "delete", "read", "send"] * 3 + ["settle", "cut", "write?", "delete?", "arrive"]


def schedules(actions):
    return st.lists(st.tuples(st.sampled_from(actions), st.permutations(NODES)), min_size=3, max_size=25)


def simulate(design, schedule, ending=None):
    """Return the history of a schedule, at whose end every node hears from every other.

    `ending` replaces the result of the final reads.
    """
    store, script, under_way = design(), [], []
    for time, (action, (node, other, _)) in enumerate(schedule, start=1):
        value = ABSENT if action.startswith("delete") else "same" if action == "repeat" else f"v{time}"
        if action in ("write", "repeat", "delete"):
            store.change(node, other, time, value)
            script.append(f"{node} {action.replace('repeat', 'write')} {value}")
        elif action.endswith("?"):
            under_way.append((node, other, value))
            script.append(f"{node} {action} {value}")
        elif action == "arrive":
            with suppress(IndexError):
                *nodes, late_value = under_way.pop()
                store.change(*nodes, time, late_value)
        elif action == "send":
            store.send(node, other)
        else:
            script.append(observe_or_break(store, action, node, other))
    return history_of("; ".join([*script, f"end {ending or settle(store)}"]), conflicts=design.conflicts)


def observe_or_break(store, action, node, other):
    match action:
        case "read":
            return f"{node} read {store.read(node, other)}"
        case "settle":
            return f"all {settle(store)}"
        case "wipe":
            store.known[node].clear()
            return f"wipe {node}"
        case _:
            return action


def settle(store):
    for source in NODES:
        for target in NODES:
            store.send(source, target)
    return " ".join(store.read(node, node) for node in NODES)


@pytest.mark.parametrize("design", DESIGNS)
@settings(deadline=None)
@given(schedules([*USUAL, "wipe"]))
def test_eventual_accepts_a_correct_store(design, schedule):
    assert check_eventual(simulate(design, schedule)).findings == ()


@pytest.mark.parametrize("design", DESIGNS)
@settings(deadline=None)
@given(
    schedules([*USUAL, "wipe"]), schedules(["wipe", "wipe", "read", "send", "settle", "cut"]), st.booleans()
)
def test_no_loss_of_data_excuses_the_return_of_a_value_that_all_nodes_have_shown_deleted(
    design, earlier, later, was_shown
):
    deletion = ["write", *["settle"] * was_shown, "delete", "settle"]
    schedule = [*earlier, ("settle", NODES), *((action, NODES) for action in deletion), *later]
    assert check_eventual(simulate(design, schedule)).findings == ()
    (finding,) = check_eventual(simulate(design, schedule, ending=f"v{len(earlier) + 2}")).findings
    assert finding.kind == "resurrected"


@settings(deadline=None)
@given(st.sampled_from(DESIGNS), schedules([action for action in USUAL if action != "repeat"]))
def test_deletes_accepts_a_correct_store(design, schedule):
    assert check_deletes(simulate(design, schedule).operations).findings == ()


@pytest.mark.parametrize(
    ("design", "kind"),
    [(WithoutTombstones, "resurrected"), (FirstWriterWins, "lost"), (KeepsDeletesToItself, "diverged")],
)
def test_some_schedule_exposes_a_broken_store(design, kind):
    def shows_the_bug(schedule):
        return [finding.kind for finding in check_eventual(simulate(design, schedule)).findings] == [kind]

    search = settings(max_examples=5000, derandomize=True, phases=["generate"])
    assert find(schedules(USUAL), shows_the_bug, settings=search)
