"""The numbers of a drill's calls, and the forms in which `done()` may return them.

`done()` may return any iterable of at most `NUMBERS_MAX` items, or a `Counter`. A set cannot show a
duplicate, so the table of drills then says "duplicates not checked". `done()` may fail while the system is
down.
"""

import re
import reprlib
from collections import Counter
from collections.abc import Collection, Container, Iterable, Mapping
from itertools import count, islice
from numbers import Number

from cutheal.harness.cluster.drills.plan import CALL

NUMBERS_MAX = 1_000_000

_DIGITS = re.compile(r"-?[0-9]{1,40}(?=(\.0*)?$)")
_PADDING = "\ufeff \t\r\n"

_NUMBERS = count(1)
"""All drills of a process share these, because the work of an earlier drill may be finished late."""


class NotNumbers(TypeError):
    """`done()` has returned something else than numbers."""

    def __init__(self, what: str) -> None:
        super().__init__(
            f"{CALL}: done() must return the numbers of the finished work, such as [1, 2, 3], got {what}"
        )


def new_number(taken: Container[int]) -> int:
    """Return a number that no call has had."""
    return next(number for number in _NUMBERS if number not in taken)


def parse_numbers(result: object) -> Counter[int]:
    """Count the numbers in a result of `done()`: integers, digits as text, or rows with one column."""
    if isinstance(result, Counter):
        result = result.elements()
    # The keys of another mapping would hide the counts that its values may be.
    if not isinstance(result, Iterable) or isinstance(result, str | bytes | bytearray | Mapping):
        raise NotNumbers(reprlib.repr(result))
    items = list(islice(result, NUMBERS_MAX + 1))
    if len(items) > NUMBERS_MAX:
        raise NotNumbers(f"over {NUMBERS_MAX:,} items")
    return Counter(number for number in map(_number_in, items) if number is not None)


def _number_in(item: object) -> int | None:
    """Return None for a blank line."""
    if type(item) is int:
        return item
    if isinstance(item, bytes | bytearray | memoryview):
        item = bytes(item).decode(errors="replace")
    if isinstance(item, str | Number):
        text = str(item).strip(_PADDING)
        if not text:
            return None
        if digits := _DIGITS.match(text):
            return int(digits[0])
    elif isinstance(item, Collection) and len(item) == 1:
        (column,) = item.values() if isinstance(item, Mapping) else item
        return _number_in(column)
    raise NotNumbers(f"the item {reprlib.repr(item)}")
