"""Compares two readings of a table. The value of a Redis key is treated as a small table too."""

import math
import zlib
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from decimal import Decimal

from cutheal.harness.sweep.effects.changes import AMOUNT_SCALE, Action, Change, Effect

Row = tuple[object, ...]

VALUES_ROWS_MAX = 200
"""The values of a larger change are not recorded, only its counts."""


@dataclass(frozen=True)
class Table:
    """One reading of a table.

    Attributes:
        key: The positions of the columns that identify a row. Without any, equal rows are interchangeable.
        size: The number of rows, if the table was too large to read. `rows` then has at most one row, with
            the sum of each column.
        references: The positions of its foreign keys. Like `key`, they hold what the server generates.

    """

    columns: tuple[str, ...] = ()
    key: tuple[int, ...] = ()
    rows: Sequence[Row] = ()
    size: int | None = None
    references: tuple[int, ...] = ()


def changes_between(before: Table, after: Table, template: Change) -> Effect:
    """Return how a table has changed. `template` has the store and the target of each change."""
    if before == after:
        return Counter()
    columns = after.columns or before.columns
    effect: Effect = Counter()
    inserted, deleted = template._replace(action=Action.INSERT), template._replace(action=Action.DELETE)
    if before.size is not None or after.size is not None:
        growth = _size(after) - _size(before)
        effect.update({inserted: growth, deleted: -growth})
        if before.size is not None and after.size is not None and not growth:
            for old_sums, new_sums in zip(before.rows, after.rows, strict=False):
                _add_sums(effect, template, columns, old_sums, new_sums)
        return +effect
    removed, added, updated = _match_rows(before, after)
    effect.update({inserted: len(added), deleted: len(removed)})
    keeps_values = len(added) + len(updated) <= VALUES_ROWS_MAX
    for old_row, new_row in [*updated, *((None, row) for row in added)]:
        for position, (column, new) in enumerate(zip(columns, new_row, strict=False)):
            is_generated = position in after.key or position in after.references
            change = template._replace(column=column)
            if old_row is None or old_row[position] != new:
                effect[change._replace(action=Action.UPDATE)] += old_row is not None
                amount = 0 if is_generated else _distance(old_row[position] if old_row else 0, new)
                effect[change._replace(action=Action.ADD)] += amount
                digest = _digest(new is None if is_generated else new)
                effect[change._replace(action=Action.STORE, value_digest=digest)] += keeps_values
    return +effect


def _size(table: Table) -> int:
    return len(table.rows) if table.size is None else table.size


def _add_sums(effect: Effect, template: Change, columns: Sequence[str], old_sums: Row, new_sums: Row) -> None:
    for column, old, new in zip(columns, old_sums, new_sums, strict=False):
        if amount := _scaled(_number(new) - _number(old)):
            effect[template._replace(action=Action.UPDATE, column=column)] = 1
            effect[template._replace(action=Action.ADD, column=column)] = amount


def _match_rows(before: Table, after: Table) -> tuple[list[Row], list[Row], list[tuple[Row, Row]]]:
    """Return the removed rows, the new rows, and the old and the new version of each changed row."""
    old_counts, new_counts = Counter(before.rows), Counter(after.rows)
    removed, added = list((old_counts - new_counts).elements()), list((new_counts - old_counts).elements())
    if before.columns != after.columns:
        return removed, added, []
    if not after.key:
        pairs = list(zip(sorted(removed, key=repr), sorted(added, key=repr), strict=False))
        return removed[len(pairs) :], added[len(pairs) :], pairs
    old_rows, new_rows = _by_key(removed, after.key), _by_key(added, after.key)
    pairs = [(old_rows.pop(key), new_rows.pop(key)) for key in list(new_rows) if key in old_rows]
    return list(old_rows.values()), list(new_rows.values()), pairs


def _by_key(rows: Iterable[Row], key: Sequence[int]) -> dict[Row, Row]:
    return {tuple(row[position] for position in key): row for row in rows}


def _distance(old: object, new: object) -> int:
    if isinstance(old, str | bytes) and isinstance(new, str | bytes):
        return _scaled(len(new) - len(old))
    return _scaled(_number(new) - _number(old))


def _number(value: object) -> float:
    return float(value) if isinstance(value, int | float | Decimal) else 0.0


def _scaled(difference: float) -> int:
    is_usable = math.isfinite(difference) and abs(difference) < 2**40
    return round(abs(difference) * AMOUNT_SCALE) if is_usable else 0


def _digest(value: object) -> int:
    return zlib.crc32(repr(value).encode(errors="replace"))


def parse_number(text: str | bytes) -> object:
    """Return the number that a server has sent as text, or else the text."""
    for number_type in (int, float):
        try:
            number = number_type(text)
        except ValueError:
            continue
        return number if abs(number) < 2**63 else text
    return text
