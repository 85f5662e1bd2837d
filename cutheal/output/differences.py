"""Describes how a value differs from the expected one, in short lines that name only the differing parts."""

from collections.abc import Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import fields, is_dataclass
from itertools import islice
from typing import Any

from cutheal.output.excerpt import excerpts_at_difference, printable

DIFFERENCES_MAX = 10
_SHORT_CHARS_MAX = 80
"""Two values that are no longer than this together are easier to read than their differences."""
_VALUE_CHARS_MAX = 48
_ITEMS_CHARS_MAX = 64
_SEARCHED_ITEMS_MAX = 1000
"""Items need not be hashable, so finding the missing ones takes quadratic time."""


def differences_if_long(seen: object, expected: object) -> list[str]:
    """Return `describe_differences`, or nothing if both values are short enough to compare at a glance."""
    try:
        is_short = len(repr(seen)) + len(repr(expected)) <= _SHORT_CHARS_MAX
        return [] if is_short else describe_differences(seen, expected)
    except Exception:  # noqa: BLE001 - a user's `__eq__` or `__repr__` must not hide the failure
        return []


def describe_differences(seen: object, expected: object) -> list[str]:
    """Return the first differences, such as "s3.orders: missing 7" for nested dictionaries of lists."""
    found = islice(_compare(seen, expected, ()), DIFFERENCES_MAX + 1)
    lines = [printable(f"{_describe_path(path)}: {text}" if path else text) for path, text in found]
    if len(lines) > DIFFERENCES_MAX:
        lines[-1] = "... and more differences"
    return lines


_Path = tuple[str, ...]
"""The steps to a part of a value, each of the form `.name` or `[index]`."""


def _describe_path(path: _Path) -> str:
    text = "".join(path)
    return text[1:] if text.startswith(".") else f"item {text}"


def _step_to(key: object) -> str:
    text = _shorten(str(key))
    is_name = any(map(str.isalpha, text))
    return f".{text}" if is_name else f"[{_shorten(repr(key))}]"


def _compare(seen: Any, expected: Any, path: _Path) -> Iterator[tuple[_Path, str]]:
    if seen is expected or seen == expected:
        return
    is_explained = False
    for difference in _compare_parts(seen, expected, path):
        is_explained = True
        yield difference
    if not is_explained:
        actual, wanted = excerpts_at_difference([repr(seen), repr(expected)], _VALUE_CHARS_MAX)
        yield path, f"got {actual}, expected {wanted}"


def _compare_parts(seen: Any, expected: Any, path: _Path) -> Iterator[tuple[_Path, str]]:
    if isinstance(seen, Mapping) and isinstance(expected, Mapping):
        missing = [key for key in expected if key not in seen]
        yield from _members(missing, [key for key in seen if key not in expected], path)
        for key in expected:
            if key in seen:
                yield from _compare(seen[key], expected[key], (*path, _step_to(key)))
    elif isinstance(seen, AbstractSet) and isinstance(expected, AbstractSet):
        yield from _members(sorted(expected - seen, key=repr), sorted(seen - expected, key=repr), path)
    elif type(seen) is type(expected):
        if names := _field_names(seen):
            for name in names:
                yield from _compare(getattr(seen, name), getattr(expected, name), (*path, f".{name}"))
        elif isinstance(seen, list | tuple):
            yield from _compare_sequences(seen, expected, path)


def _field_names(value: Any) -> Sequence[str]:
    if is_dataclass(value):
        return [field.name for field in fields(value) if field.compare]
    return getattr(value, "_fields", ()) or getattr(value, "__struct_fields__", ())


def _compare_sequences(
    seen: Sequence[Any], expected: Sequence[Any], path: _Path
) -> Iterator[tuple[_Path, str]]:
    if len(seen) != len(expected):
        if min(len(seen), len(expected)) <= _SEARCHED_ITEMS_MAX:
            yield from _members(_without(expected, seen), _without(seen, expected), path)
            return
        yield path, f"got {len(seen):,} items, expected {len(expected):,}"
    for index, (actual, wanted) in enumerate(zip(seen, expected, strict=False)):
        yield from _compare(actual, wanted, (*path, _step_to(index)))


def _without(items: Sequence[Any], others: Sequence[Any]) -> list[Any]:
    """Remove one item for each equal one among the others, so that a duplicate remains."""
    remaining = list(items)
    for other in others:
        if other in remaining:
            remaining.remove(other)
    return remaining


def _members(missing: Sequence[Any], unexpected: Sequence[Any], path: _Path) -> Iterator[tuple[_Path, str]]:
    for label, items in (("missing", missing), ("unexpected", unexpected)):
        if items:
            yield path, f"{label} {_list_items(items)}"


def _list_items(items: Sequence[Any]) -> str:
    shown: list[str] = []
    for item in items:
        # A class with a `__str__` of its own, such as `Instance`, is usually briefer there.
        text = _shorten(repr(item) if isinstance(item, str | bytes) else str(item))
        if shown and len(", ".join([*shown, text])) > _ITEMS_CHARS_MAX:
            return f"{', '.join(shown)} and {len(items) - len(shown):,} more"
        shown.append(text)
    return ", ".join(shown)


def _shorten(text: str) -> str:
    return excerpts_at_difference([text], _ITEMS_CHARS_MAX)[0]
