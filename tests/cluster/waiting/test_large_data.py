"""Comparing much data costs little more than reading it, and gives the result of comparing each value."""

from dataclasses import replace
from itertools import count

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cutheal import ConditionNotMet
from cutheal.harness.cluster.waiting import convergence, own_stalls
from cutheal.harness.cluster.waiting.convergence import disagreements
from cutheal.harness.cluster.waiting.waits import Waits
from cutheal.harness.programs import data_snapshot
from cutheal.harness.programs.data_snapshot import DataSnapshot, snapshot_of
from tests.cluster.waiting.scripted import TIME_SCALE, ScriptedRoster
from tests.cluster.waiting.test_value_convergence import VALUES, are_equal, similar, view_of


def calls_of(monkeypatch, module, name):
    calls, function = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda *arguments: calls.append(arguments) or function(*arguments))
    return calls


def roster_with(monkeypatch, *contents):
    roster = ScriptedRoster(monkeypatch)
    for node, data in zip(roster.nodes, contents, strict=True):
        node.views = {0: view_of(data)}
    return roster


@settings(max_examples=200, deadline=None)
@given(first=st.dictionaries(st.sampled_from("abc"), VALUES), choices=st.data())
def test_pickled_data_is_equal_exactly_when_each_value_is(first, choices):
    kept = [key for key in reversed(first) if choices.draw(st.integers(0, 9)) < 9]
    second = {key if key in kept else key * 2: similar(first[key], choices.draw) for key in reversed(first)}
    expected = are_equal(first, second)
    assert (snapshot_of(first) == snapshot_of(second)) == expected
    assert (snapshot_of(first) == DataSnapshot(second)) == expected
    assert (snapshot_of(first).digest == DataSnapshot(second).digest) == expected
    views = {"s1": view_of(first), "s2": view_of(second)}
    assert (not disagreements(views, {}, explains=False)) == expected


def test_a_view_keeps_what_was_read_when_the_original_changes():
    data = {"k": [1]}
    before = view_of(data)
    data["k"].append(2)
    assert disagreements({"s1": before, "s2": view_of(data)}, {})
    assert (before.data, before.lines[-1]) == ({"k": ("1",)}, "k: 1")
    assert replace(before, pending=1).digest == view_of({"k": (1,)}).digest


def test_equal_nodes_converge_without_a_look_at_single_values(monkeypatch):
    data = {f"key{number}": [number] for number in range(100)}
    compared, shown = (calls_of(monkeypatch, data_snapshot, name) for name in ("comparable", "_as_strings"))
    roster = roster_with(monkeypatch, data, dict(reversed(data.items())), data)
    Waits(roster).wait_converged(within_s=1)
    assert (compared, shown) == ([], [])


def test_a_difference_is_explained_only_when_the_wait_ends(monkeypatch):
    data = {f"key{number}": [number] for number in range(100)}
    roster = roster_with(monkeypatch, data, data | {"key7": [-7], "key8": (8,)}, data)
    explained = calls_of(monkeypatch, convergence, "_describe_holders")
    with pytest.raises(ConditionNotMet, match=r"key7: .*-7.*for 3\.") as failure:
        Waits(roster).wait_converged(within_s=3)
    assert "key8" not in str(failure.value)
    assert len(explained) <= 2


def test_slow_polls_do_not_extend_their_own_deadline_but_the_last_begins_after_it(monkeypatch):
    roster = roster_with(monkeypatch, {"k": 1}, {"k": 2}, {"k": 1})
    polls, read, began_s = count(1), roster.nodes[0].view_or_reason, []

    def read_for_a_second():
        began_s.append(roster.elapsed_s * TIME_SCALE)
        assert next(polls) < 20
        roster.clock.pause(1)
        return read()

    roster.nodes[0].view_or_reason = read_for_a_second
    monkeypatch.setattr(own_stalls, "thread_time", lambda: len(began_s))
    monkeypatch.setattr(roster.timeouts, "stalled_s_since", lambda _: len(began_s))
    with pytest.raises(ConditionNotMet):
        Waits(roster).wait_converged(within_s=2.25)
    assert began_s[-2] < roster.timeouts.real_s(2.25) <= began_s[-1]
