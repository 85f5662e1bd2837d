"""A difference names only the parts of two values that differ."""

import pytest

from cutheal import Instance
from cutheal.output.differences import DIFFERENCES_MAX, describe_differences, differences_if_long


@pytest.mark.parametrize(
    ("seen", "expected", "lines"),
    [
        ({"a": {"b": 1, "c": 2}}, {"a": {"b": 1, "c": 3}}, ["a.c: got 2, expected 3"]),
        ({"a": 1}, {"b": 1}, ["missing 'b'", "unexpected 'a'"]),
        ([1, 2, 2], [1, 2], ["unexpected 2"]),
        ([2, 1], [1, 2], ["item [0]: got 2, expected 1", "item [1]: got 1, expected 2"]),
        ({7: {"a": 1}}, {7: {"a": 2}}, ["item [7].a: got 1, expected 2"]),
        ({"": 1}, {"": 2}, ["item ['']: got 1, expected 2"]),
        ({"a": [1]}, {"a": [2]}, ["a[0]: got 1, expected 2"]),
        ({1, "a"}, {1}, ["unexpected 'a'"]),
        ([1], (1,), ["got [1], expected (1,)"]),
        (Instance("a", 1, weight=2), Instance("a", 2), ["port: got 1, expected 2"]),
        ([0] * 2000, [0] * 2001, ["got 2,000 items, expected 2,001"]),
    ],
)
def test_only_the_differing_parts_are_named(seen: object, expected: object, lines: list[str]) -> None:
    assert describe_differences(seen, expected) == lines


def test_large_values_give_a_few_short_lines() -> None:
    padding = "x" * 5000
    lines = describe_differences([f"{padding}tea{padding}"] * 99, [f"{padding}ale{padding}"] * 99)
    assert len(lines) == DIFFERENCES_MAX + 1
    assert "tea" in lines[0]
    assert "ale" in lines[0]
    assert len(lines[0]) < 140


def test_values_that_cannot_be_compared_have_no_differences() -> None:
    seen: list[object] = ["x" * 99]
    expected = seen.copy()
    seen.append(seen)
    expected.append(expected)
    assert differences_if_long(seen, expected) == []
