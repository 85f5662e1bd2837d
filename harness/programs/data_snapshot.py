"""Keeps a result of `data=`, and derives what is needed to compare or show it only on demand.

Most results consist of built-in types. Their pickle is a cheap copy, and equal pickles prove equal data.
Different pickles prove nothing, so `comparable` decides for the values in which they differ.
"""

import hashlib
import pickle
from collections.abc import Hashable, Iterator, Mapping
from functools import cached_property
from io import BytesIO
from typing import Any, NoReturn, TypeGuard
from weakref import WeakValueDictionary

from cutheal.harness.programs.values import comparable

_PLAIN_KEYS: tuple[set[type], ...] = ({str}, {int}, {bytes}, set())
"""Keys of one such type can be sorted, and are their own comparable form."""


class DataSnapshot(Mapping[Hashable, Hashable]):
    """The comparable form of each key and value. Later changes of the original do not affect it."""

    def __init__(self, data: Mapping[Any, object]) -> None:
        self._values = {comparable(key): comparable(value) for key, value in data.items()}
        self.texts = _texts_of(data)
        """The text of each key, and of the entries of its value, in the order of the former."""

    def __getitem__(self, key: Hashable) -> Hashable:
        return self._values[key]

    def __iter__(self) -> Iterator[Hashable]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Mapping):
            return NotImplemented
        return len(self) == len(other) and all(
            key in self and key in other and self[key] == other[key] for key in keys_in_doubt(self, other)
        )

    __hash__ = None  # type: ignore[assignment]

    @cached_property
    def digest(self) -> str:
        """A text that is equal for equal data."""
        return hashlib.sha256(ascii(sorted(map(repr, self.items()))).encode()).hexdigest()


class _PickledSnapshot(DataSnapshot):
    """A snapshot of built-in types."""

    def __init__(self, pickled: bytes, length: int) -> None:
        self._pickled = pickled
        self._length = length

    def __getitem__(self, key: Hashable) -> Hashable:
        return comparable(self._data[key])

    def __contains__(self, key: object) -> bool:
        return key in self._data

    def __iter__(self) -> Iterator[Hashable]:
        return iter(self._data)

    def __len__(self) -> int:
        return self._length

    @cached_property
    def texts(self) -> dict[str, tuple[str, ...]]:  # type: ignore[override]
        """See `DataSnapshot`."""
        return _texts_of(self._data)

    @cached_property
    def pickles(self) -> dict[Hashable, bytes]:
        """The pickle of each value."""
        return {key: pickle.dumps(value) for key, value in self._data.items()}

    @cached_property
    def _data(self) -> dict[Hashable, object]:
        keys, values = pickle.loads(self._pickled)
        return dict(zip(keys, values, strict=True))


_IN_USE = WeakValueDictionary[bytes, _PickledSnapshot]()
"""Nodes that agree share one snapshot, and so do the polls of a node that has not changed."""


class _BuiltinsPickler(pickle.Pickler):
    def reducer_override(self, value: object) -> NoReturn:
        """Refuse what is not exactly of a built-in type. Its pickle might not determine its equality."""
        raise pickle.PicklingError(type(value))


def snapshot_of(data: Mapping[Any, object]) -> DataSnapshot:
    """Return a snapshot of what `data=` has returned."""
    if set(map(type, data)) not in _PLAIN_KEYS:
        return DataSnapshot(data)
    keys, file = sorted(data), BytesIO()
    pickler = _BuiltinsPickler(file)
    pickler.fast = True  # Otherwise the pickle depends on which equal objects are identical.
    try:
        pickler.dump((keys, [data[key] for key in keys]))
    except pickle.PicklingError, ValueError, RecursionError:  # The last two mean a cycle.
        return DataSnapshot(data)
    pickled = file.getvalue()
    return _IN_USE.setdefault(pickled, _PickledSnapshot(pickled, len(keys)))


def is_pickled(values: object) -> TypeGuard[_PickledSnapshot]:
    """Return whether `keys_in_doubt` can rule out most equal keys of a snapshot without comparing them."""
    return isinstance(values, _PickledSnapshot)


def keys_in_doubt(first: Mapping[Hashable, Hashable], second: Mapping[Hashable, Hashable]) -> set[Hashable]:
    """Return all keys that only one of two snapshots has, or whose values differ, and possibly others."""
    if not (is_pickled(first) and is_pickled(second)):
        return {*first, *second}
    return set() if first is second else {key for key, _ in first.pickles.items() ^ second.pickles.items()}


def _texts_of(data: Mapping[Any, object]) -> dict[str, tuple[str, ...]]:
    return {str(key): _as_strings(data[key]) for key in sorted(data, key=str)}


def _as_strings(value: object) -> tuple[str, ...]:
    if isinstance(value, set | frozenset):
        return tuple(sorted(map(str, value)))
    if isinstance(value, list | tuple):
        return tuple(map(str, value))
    return (str(value),)
