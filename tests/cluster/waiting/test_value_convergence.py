"""Two nodes converge exactly when the values that their `data=` returns are equal."""

import copy
from collections import OrderedDict
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cutheal import Command, ExternalProgram
from cutheal.harness.cluster.waiting.convergence import disagreements

PROGRAMS = {
    keyword: ExternalProgram(Command(["true"]), ready=lambda _: True, **{keyword: lambda contents: contents})
    for keyword in ("data", "digest")
}


def view_of(contents, keyword="data"):
    return PROGRAMS[keyword].view(SimpleNamespace(api=contents))


def differences(first, second, keyword="data"):
    return disagreements({"s1": view_of(first, keyword), "s2": view_of(second, keyword)}, {})


class OnlyText:
    def __init__(self, text):
        self.text = text

    def __str__(self):
        return self.text


@dataclass(repr=False)
class OnlyEquality:
    value: object


@dataclass(slots=True)
class Row:
    value: object
    hidden: int = field(default=0, repr=False)
    read_from: str = field(default="", compare=False)


NOON = datetime(2020, 1, 1, 12, tzinfo=UTC)
EQUAL = [
    (float("nan"), float("nan")),
    (Decimal("nan"), Decimal("nan")),
    (Decimal("1.0"), Decimal("1.00")),
    (0.0, -0.0),
    ([1, 2], (1, 2)),
    ({0, 8}, frozenset([8, 0])),
    ({"x": 1, "y": 2}, {"y": 2, "x": 1}),
    ({"x": 1, "y": 2}, OrderedDict(y=2, x=1)),
    (b"x", memoryview(b"x")),
    (NOON, NOON.astimezone(timezone(timedelta(hours=2)))),
    (OnlyText("a"), OnlyText("a")),
    (OnlyEquality(1), OnlyEquality(1)),
    (Row(float("nan")), Row(float("nan"))),
    (Row(1, read_from="s1"), Row(1, read_from="s2")),
]
DIFFERENT = [
    (1, "1"),
    (1, True),
    (1, 1.0),
    (None, "None"),
    ("x", ["x"]),
    ("x", b"x"),
    ([1, 2], [2, 1]),
    ([1], [1, 1]),
    ([1], {1}),
    ({}, set()),
    ({1: 0}, {True: 0}),
    (OrderedDict(x=1, y=2), OrderedDict(y=2, x=1)),
    (OnlyText("a"), OnlyText("b")),
    (OnlyEquality(1), OnlyEquality(2)),
    (Row(1), Row(True)),
    (Row(1, hidden=1), Row(1, hidden=2)),
    (object(), object()),
]


def outcomes(first, second):
    """Return whether two values converge, alone and nested, as data and as a digest."""
    pairs = [(first, second), ([first], [second]), ({"deep": [first]}, {"deep": [second]})]
    return {not differences({"k": a}, {"k": b}, keyword) for a, b in pairs for keyword in PROGRAMS}


def test_equal_values_converge_at_every_depth():
    assert [pair for pair in EQUAL if outcomes(*pair) != {True}] == []


def test_different_values_never_converge():
    assert [pair for pair in DIFFERENT if outcomes(*pair) != {False}] == []


def test_the_order_of_a_list_is_compared_and_shown():
    assert differences({"log": ["b", "a"]}, {"log": ["a", "b"]}) == ["log: s1 has b, a; s2 has a, b"]
    assert view_of({"log": ["b", "a"]}).data == {"log": ("b", "a")}


def test_values_and_keys_with_the_same_text_are_shown_with_their_types():
    assert differences({"a": 1, "same": 0}, {"a": "1", "same": 0}) == ["a: s1 has 1; s2 has '1'"]
    assert {line.partition(":")[0] for line in differences({1: 0}, {"1": 0})} == {"1", "'1'"}


SCALARS = st.sampled_from([0, 1, 8, True, False, None, 1.0, "1", "True", "None", "", "[1]", "1, 8", b"1"])
VALUES = st.recursive(
    SCALARS | st.builds(float, st.just("nan")),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.sets(SCALARS, max_size=3)
        | st.dictionaries(SCALARS, inner, max_size=3)
    ),
    max_leaves=6,
)


def are_equal(first, second):
    """Compare by brute force, independently of the code under test."""
    if isinstance(first, list | tuple) and isinstance(second, list | tuple):
        return len(first) == len(second) and all(map(are_equal, first, second, strict=False))
    if type(first) is not type(second):
        return False
    if isinstance(first, dict | set):
        ours, theirs = (first.items(), second.items()) if isinstance(first, dict) else (first, second)
        return len(ours) == len(theirs) and all(any(are_equal(a, b) for b in theirs) for a in ours)
    return repr(first) == repr(second)


def similar(value, draw):
    """Return a copy with its items in any order, in which a few parts may have been replaced."""
    if draw(st.integers(0, 9)) == 9:
        return draw(VALUES | st.sampled_from([str(value), [value]]))
    if not isinstance(value, list | set | dict):
        return copy.copy(value)
    items = draw(st.permutations(list(value)))
    if isinstance(value, dict):
        return {key: similar(value[key], draw) for key in items}
    return set(items) if isinstance(value, set) else tuple(similar(item, draw) for item in items)


@pytest.mark.parametrize("keyword", PROGRAMS)
@settings(max_examples=200, deadline=None)
@given(first=st.dictionaries(SCALARS, VALUES, min_size=1, max_size=2), choices=st.data())
def test_two_nodes_converge_exactly_when_their_data_is_equal(keyword, first, choices):
    second = {key: similar(value, choices.draw) for key, value in reversed(first.items())}
    assert (not differences(first, second, keyword)) == are_equal(first, second)
    assert (view_of(first).digest == view_of(second).digest) == are_equal(first, second)
