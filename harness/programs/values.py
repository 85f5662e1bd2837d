"""Turns what `data=` and `digest=` return into values that are equal exactly when two nodes agree.

Python's own `==` does not do: it equates 1 with True, and tells NaN from NaN and a list from a tuple.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Hashable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import Any

from msgspec import Struct


class _Literal(Struct, frozen=True):
    """A Boolean or a float, which must not equal an integer, or a reference to an enclosing container."""

    text: str

    def __repr__(self) -> str:
        return self.text


class _Printed(_Literal, frozen=True):
    """An object without `__eq__`, of which only the text can be compared."""


class _List(Struct, frozen=True):
    items: tuple[Hashable, ...]

    def __repr__(self) -> str:
        return repr(list(self.items))


class _Set(Struct, frozen=True):
    items: frozenset[Hashable]

    def __repr__(self) -> str:
        return "{" + ", ".join(sorted(map(repr, self.items))) + "}" if self.items else "set()"


class _Mapping(Struct, frozen=True):
    """As in Python, the order of the keys counts only between two `OrderedDict` objects."""

    items: dict[Hashable, Hashable]
    is_ordered: bool

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, _Mapping) or self.items != other.items:
            return False
        return not (self.is_ordered and other.is_ordered) or list(self.items) == list(other.items)

    def __hash__(self) -> int:
        return hash(frozenset(self.items.items()))

    def __repr__(self) -> str:
        pairs = [f"{key!r}: {value!r}" for key, value in self.items.items()]
        return "{" + ", ".join(pairs if self.is_ordered else sorted(pairs)) + "}"


class _Object(Struct, frozen=True):
    """An object with an `__eq__` of its own. Where that and its text disagree, its attributes decide."""

    value: Any
    text: str

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, _Object):
            return False
        looks_equal = self.text == other.text
        try:
            is_equal = bool(self.value == other.value)
        except TypeError, ValueError, ArithmeticError, AttributeError, RecursionError:
            # A table compares cell by cell, and `==` never ends for an object with a cycle.
            return bool(self.value.equals(other.value)) if hasattr(self.value, "equals") else looks_equal
        if is_equal == looks_equal:
            return is_equal
        ours, theirs = _attributes(self.value), _attributes(other.value)
        try:
            if is_equal and ours != theirs:
                return True  # `__eq__` ignores an attribute on purpose, which the text shows.
            # `__eq__` may have taken 1 for True or met a NaN, or the text may leave something out.
            return comparable(ours) == comparable(theirs) if is_equal or ours else _is_nan(self.value)
        except ValueError, RecursionError:  # An attribute is an array, or leads back to the object.
            return is_equal

    def __hash__(self) -> int:
        has_reliable_hash = type(self.value).__hash__ is not None and "nan" not in self.text.lower()
        try:
            return hash(self.value) if has_reliable_hash else 0
        except TypeError, RecursionError:  # A frozen dataclass may contain a list, or itself.
            return 0

    def __str__(self) -> str:
        return self.text

    def __repr__(self) -> str:
        return _detailed_text(self.value)


def comparable(
    value: Any, text_of: Callable[[object], str] = str, enclosing: tuple[int, ...] = ()
) -> Hashable:
    """Return a hashable copy of a value, whose `repr` does not depend on the order of sets and keys."""
    if value is None or type(value) in (str, int):
        return value  # type: ignore[no-any-return]
    if id(value) in enclosing:
        return _Literal(f"<cycle of {len(enclosing) - enclosing.index(id(value))}>")
    enclosing += (id(value),)
    if isinstance(value, Mapping):
        items = {comparable(key): comparable(item, _detailed_text, enclosing) for key, item in value.items()}
        return _Mapping(items, isinstance(value, OrderedDict))
    if isinstance(value, list | tuple | deque):
        return _List(tuple(comparable(item, text_of, enclosing) for item in value))
    if isinstance(value, AbstractSet):
        return _Set(frozenset(comparable(item, text_of) for item in value))
    is_array = hasattr(type(value), "__array_interface__") and hasattr(value, "tolist")
    return comparable(value.tolist(), str, enclosing) if is_array else _comparable_scalar(value, text_of)


def entries_of(value: Hashable) -> tuple[str, ...]:
    """Return the text of each item of a comparable list or set, or else that of the value itself."""
    if isinstance(value, _Set):
        return tuple(sorted(map(str, value.items)))
    return tuple(map(str, value.items)) if isinstance(value, _List) else (str(value),)


def leaves_of(value: Hashable) -> Iterator[str]:
    """Yield the text of each scalar in a comparable value, preceded by the keys that lead to it."""
    if isinstance(value, _Mapping):
        yield from (f"{key}: {leaf}" for key, item in value.items.items() for leaf in leaves_of(item))
    elif isinstance(value, _List | _Set):
        yield from (leaf for item in value.items for leaf in leaves_of(item))
    else:
        yield str(value)


def _comparable_scalar(value: object, text_of: Callable[[object], str]) -> Hashable:
    if isinstance(value, bool):
        return _Literal(repr(value))
    if isinstance(value, float):
        return _Literal(repr(float(value) or 0.0))  # -0.0 equals 0.0.
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if isinstance(value, str | int) and isinstance(value, Hashable):
        return value
    if type(value).__eq__ is not object.__eq__:
        return _Object(value, text_of(value))
    text = text_of(value)
    # The default text is an address, which the next node's object may get once this one is freed.
    return _Object(value, text) if f"{id(value):#x}" in text else _Printed(text)


def _detailed_text(value: object) -> str:
    return str(value) if type(value).__repr__ is object.__repr__ else repr(value)


def _is_nan(value: object) -> bool:
    return value != value  # noqa: PLR0124 - this also holds for Decimal("NaN")


def _attributes(value: object) -> dict[str, object]:
    slots = [name for base in type(value).__mro__ for name in getattr(base, "__slots__", ())]
    in_slots = {name: getattr(value, name, None) for name in slots if not name.startswith("__")}
    return {**getattr(value, "__dict__", {}), **in_slots}
