"""Describes what a call has returned, so that it can be compared between runs without leaving its process."""

import zlib
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

DEPTH_MAX = 3
PARTS_MAX = 30
"""How far the attributes and elements of a value are followed."""

_SCALARS = (type(None), bool, int, float, str, bytes)


def features_of(value: object) -> frozenset[int]:
    """Return digests of the types and the parts of a value, without running any code of its class."""
    return frozenset(zlib.crc32(text.encode(errors="replace")) for text in _describe(value, "", DEPTH_MAX))


def _describe(value: object, path: str, depth: int) -> Iterator[str]:
    kind = type(value)
    yield f"{path} {kind.__name__}"
    if kind in _SCALARS:
        with suppress(ValueError):  # An integer can be too large to print.
            yield from (f"{path} is {bool(value)}", f"{path} = {value!r}")
    elif depth:
        parts = _parts_of(value)
        yield f"{path} has {len(parts)}"
        for name, part in parts:
            yield from _describe(part, f"{path}.{name}", depth - 1)


def _parts_of(value: object) -> list[tuple[object, object]]:
    with suppress(TypeError, RuntimeError):  # It hides its state, or another thread is changing it.
        if issubclass(type(value), dict):
            items = islice(dict.items(value), PARTS_MAX)  # type: ignore[arg-type, var-annotated]
            return [(name if type(name) is str else "", part) for name, part in items]
        for sequence in (list, tuple):
            if issubclass(type(value), sequence):
                return list(enumerate(islice(sequence.__iter__(value), PARTS_MAX)))  # type: ignore[arg-type]
        state = object.__getstate__(value)
        attributes = state if isinstance(state, tuple) else (state,)  # A pair means that it has slots.
        return [item for mapping in attributes if mapping for item in _parts_of(mapping)]
    return []
