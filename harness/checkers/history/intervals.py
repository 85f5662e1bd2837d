"""Converts interval records, which describe a whole operation each, into invocation and completion events.

    {"process": 3, "f": "write", "key": "k1", "value": 5, "start": 1200, "end": 1900}

Times have the unit that their name says (`start_ms`). Without one they are nanoseconds, or seconds if any of
them has a fraction. An operation that ends at the very time at which another starts counts as concurrent with
it, because their order is unknown.
"""

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from cutheal.harness.checkers.history import FAULT, NEMESIS, Json, Kind
from cutheal.harness.checkers.history.field_names import EVENT_FIELDS, reject_misspelling
from cutheal.harness.checkers.history.limits import EXCERPT_LENGTH, parse_integer
from cutheal.harness.checkers.operation import BadOperation

Fields = dict[str, Any]

_NS_PER_UNIT = {"ns": 1, "us": 1_000, "ms": 1_000_000, "s": 1_000_000_000}
_TIME_FIELD = r"(?:time_?|t_)?(?:%s)(?:_?time|_?at)?(?:_(ns|us|ms|s))?$"
_START = re.compile(_TIME_FIELD % "start|started|begin|begun|call|called|invoke|invoked", re.IGNORECASE)
_END = re.compile(_TIME_FIELD % "end|ended|finish|finished|return|returned|complete|completed", re.IGNORECASE)
_NUMERIC_STRING = re.compile(r"-?\d+(\.\d+)?$")

_OPERATION_FIELDS = ("process", "f", "key", "value", "node", "result", "error")
_VALUE_IS_RESULT = ("read", "get", "dequeue", "generate")
"""For these functions, a record's `value` is the result and not the argument."""


@dataclass(frozen=True, slots=True)
class Interval:
    """An interval record with its times. `end` is None if the operation never returned."""

    line_number: int
    fields: Fields
    start: float
    end: float | None
    is_in_ns: bool
    """Whether the field names gave a unit, so that the times have been converted."""


def is_interval(record: Json) -> bool:
    """Return whether a record describes a whole operation rather than one event."""
    return (
        isinstance(record, dict)
        and any(map(_START.match, record))
        and str(record.get("type")).lower() != Kind.INVOKE
    )


def parse_interval(line_number: int, record: Json) -> Interval:
    """Validate an interval record, or raise BadOperation."""
    if not isinstance(record, dict):
        raise BadOperation(f"expected an object, got {str(record)[:EXCERPT_LENGTH]!r}")
    unknown_names = [name for name in record if name not in EVENT_FIELDS and not _START.match(name)]
    for name in _OPERATION_FIELDS:
        if name not in record:
            reject_misspelling(name, unknown_names)
    if not any(map(_END.match, record)):
        reject_misspelling("end", unknown_names)

    start, start_unit_ns = _find_time(record, _START)
    end, end_unit_ns = _find_time(record, _END)
    if start is None:
        raise BadOperation("start: expected when the operation began, got nothing")
    shared_unit_ns = start_unit_ns or end_unit_ns
    if shared_unit_ns:
        start = round(start * shared_unit_ns)
        end = None if end is None else round(end * (end_unit_ns or shared_unit_ns))
    if end is not None and end < start:
        raise BadOperation(f"end: expected at least {start}, which is the start, got {end}")
    return Interval(line_number, record, start, end, is_in_ns=shared_unit_ns is not None)


def events_of(intervals: Sequence[Interval]) -> Iterator[tuple[int, int, Fields]]:
    """Yield (line number, index of the interval, event) for all events, in chronological order."""
    # At equal times, invocations (False) sort before completions (True).
    points = [(interval.start, False, index) for index, interval in enumerate(intervals)]
    points += [
        (interval.end, True, index) for index, interval in enumerate(intervals) if interval.end is not None
    ]
    has_fractions = any(time % 1 for time, _, _ in points)
    for time, is_completion, index in sorted(points):
        interval = intervals[index]
        unit = "s" if has_fractions and not interval.is_in_ns else "ns"
        event = _completion(interval.fields, index) if is_completion else _invocation(interval.fields, index)
        yield interval.line_number, index, event | {"time_ns": round(time * _NS_PER_UNIT[unit])}


def _invocation(fields: Fields, index: int) -> Fields:
    event = {name: fields[name] for name in ("process", "f", "key", "value", "node", FAULT) if name in fields}
    if fields.get("process") == NEMESIS:
        event |= {"f": FAULT, "key": index, "value": fields.get("value") or fields.get("f")}
    elif fields.get("f") in _VALUE_IS_RESULT and "result" not in fields:
        event["value"] = None
    return event | {"type": Kind.INVOKE.value}


def _completion(fields: Fields, index: int) -> Fields:
    event = {name: fields[name] for name in ("process", "f", "key", "value", "error") if name in fields}
    if fields.get("process") == NEMESIS:
        event |= {"f": FAULT, "key": index}
    if "result" in fields:
        event["value"] = fields["result"]
    default_type = Kind.INFO if fields.get("error") else Kind.OK
    return event | {"type": str(fields.get("type") or default_type)}


def _find_time(record: Fields, name_pattern: re.Pattern[str]) -> tuple[float | None, int | None]:
    """Return the value of a time field, and its unit in nanoseconds. Each is None if it is not given."""
    for name, value in record.items():
        match = name_pattern.match(name)
        if not match or value is None:
            continue
        number = value
        if isinstance(value, str) and _NUMERIC_STRING.match(value):
            number = float(value) if "." in value else parse_integer(value)
        if type(number) not in (int, float) or not math.isfinite(number):
            raise BadOperation(
                f"{name}: expected a number, such as 1200, got {str(value)[:EXCERPT_LENGTH]!r}"
            )
        unit = match[1]
        return number, _NS_PER_UNIT[unit.lower()] if unit else None
    return None, None
