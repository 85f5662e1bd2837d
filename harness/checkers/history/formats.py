"""Detects the file format of a history, and splits it into records.

The formats are JSON (one object per line, an array, or an array inside an object), EDN as Jepsen and
Porcupine write it (one map per line, or a vector), and Jepsen's log. The first characters tell them apart.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from itertools import chain

import msgspec

from cutheal.files.text_files import MAX_DIGITS, is_deeper, too_deep, too_many_digits
from cutheal.harness.checkers.history import BadHistory, Json, edn, etcd
from cutheal.harness.checkers.history.limits import EXCERPT_LENGTH, MAX_DEPTH, parse_fraction
from cutheal.harness.checkers.operation import BadOperation
from cutheal.outcomes.errors import CuthealError

Records = Iterator[tuple[int, Json]]
"""Parsed records, each with the number of its last line."""

_JEPSEN_LOG_LINE = re.compile(r"(?:^|\s)(-?\d+|:nemesis)\s+:(invoke|ok|fail|info)\s+:(\S+)\s+(.*)$")
"""The process, the type, the function, and either the value or the error in EDN."""

_EDN_START = re.compile(r"[\[(\s]*(?:#[\w.]+)?\{\s*:")
_SEPARATORS = re.compile(r"[\s,]*")
_EVENT_MARKERS = frozenset({"process", "type", "f"})
"""An object with none of these fields is not an event."""

_DETECTION_LINES = 3
"""How many non-empty lines are used to detect the format."""

_DECODER = json.JSONDecoder(parse_float=parse_fraction)
"""It also accepts Infinity and NaN, which are not JSON, but which Python writes."""


class TornLine(CuthealError):
    """The last line of a history is incomplete, because its writer was killed."""


def records(lines: Iterable[str]) -> Records:
    """Yield the events or interval records of a history in any format, as JSON values.

    Raises:
        BadHistory: A line is invalid.
        TornLine: The last line is incomplete. All records before it have been yielded.
    """
    lines = iter(lines)
    head: list[str] = []
    non_empty = 0
    for line in lines:
        head.append(line)
        non_empty += not line.isspace()
        if non_empty == _DETECTION_LINES:
            break
    parse = _detect_format("".join(head).lstrip())
    for line_number, record in parse(chain(head, lines)):
        if type(record) is dict and _EVENT_MARKERS.isdisjoint(record):
            for inner in _unwrap(record, line_number):
                yield line_number, inner
        else:
            yield line_number, record


def _unwrap(record: dict[str, Json], line_number: int) -> Iterator[Json]:
    """Yield the records in an object that is not an event: a wrapper around a list, or one of etcd's."""
    lists = [value for value in record.values() if isinstance(value, list)]
    is_wrapper = len(lists) == 1 and all(isinstance(element, dict) for element in lists[0])
    for inner in lists[0] if is_wrapper else [record]:
        if not etcd.is_etcd_record(inner):
            yield inner
            continue
        try:
            yield from etcd.convert_record(inner)
        except BadOperation as error:
            raise BadHistory(f"line {line_number}: {error}") from None


def _detect_format(start: str) -> Callable[[Iterable[str]], Records]:
    if _EDN_START.match(start):
        return edn.edn_values
    if start.startswith("["):
        return _json_stream
    if start.startswith("{"):
        first_line = start.partition("\n")[0]
        return _json_stream if _is_unfinished_json(first_line) else _json_lines
    return _jepsen_log


def _is_unfinished_json(line: str) -> bool:
    try:
        json.loads(line)
    except (ValueError, RecursionError) as error:
        return _ran_out_of_input(error, line)
    return False


def _ran_out_of_input(error: Exception, text: str) -> bool:
    return isinstance(error, json.JSONDecodeError) and error.pos >= len(text.rstrip())


def _json_lines(lines: Iterable[str]) -> Records:
    has_records = False
    for line_number, line in enumerate(lines, start=1):
        if not line or line.isspace():
            continue
        try:
            record = _decode_line(line)
        except (ValueError, RecursionError) as error:
            is_last = has_records and line[0] == "{" and line[-1] != "\n"
            if is_last and isinstance(error, json.JSONDecodeError):
                raise TornLine from None
            raise _invalid_json(error, line_number, line) from None
        if len(line) > 2 * MAX_DEPTH:  # A shorter line cannot exceed the limit, and most lines are shorter.
            _check_depth(record, line, line_number)
        yield line_number, record
        has_records = True


def _decode_line(line: str) -> Json:
    if len(line) > MAX_DIGITS:  # msgspec does not limit the length of a fraction.
        return _DECODER.decode(line)
    # msgspec is much faster, but rejects lone surrogates and numbers beyond the range of a float.
    try:
        return msgspec.json.decode(line)
    except msgspec.DecodeError:
        return _DECODER.decode(line)


def _check_depth(record: Json, text: str, line_number: int) -> None:
    if text.count("[") + text.count("{") > MAX_DEPTH and is_deeper(record, MAX_DEPTH):
        raise _invalid_json(RecursionError(), line_number, text)


def _json_stream(lines: Iterable[str]) -> Records:
    """Yield the elements of an array, or a sequence of objects, regardless of line breaks."""
    text, position, line_number = "", 0, 0
    in_array = array_ended = False
    for line_number, line in enumerate(lines, start=1):
        text, position = text[position:] + line, 0
        while (position := _skip_separators(text, position)) < len(text):
            if text[position] == "[" and not in_array and not array_ended:
                in_array = True
                position += 1
            elif text[position] == "]" and in_array:
                in_array, array_ended = False, True
                position += 1
            elif decoded := _decode_at(text, position, line_number):
                record, position = decoded
                yield line_number, record
            else:
                break
    if in_array or text[position:].strip():
        raise BadHistory(f"line {line_number}: expected the end of the JSON before the end of the file")


def _decode_at(text: str, position: int, line_number: int) -> tuple[Json, int] | None:
    """Return the value at a position and the position after it, or None if it continues in the next line."""
    try:
        record, end = _DECODER.raw_decode(text, position)
    except (ValueError, RecursionError) as error:
        if _ran_out_of_input(error, text):
            return None
        raise _invalid_json(error, line_number, text[position : position + EXCERPT_LENGTH]) from None
    if end - position > 2 * MAX_DEPTH:
        _check_depth(record, text[position:end], line_number)
    return record, end


def _skip_separators(text: str, position: int) -> int:
    match = _SEPARATORS.match(text, position)
    return match.end() if match else position


def _invalid_json(error: Exception, line_number: int, text: str) -> BadHistory:
    where = f"line {line_number}: the JSON"
    if isinstance(error, RecursionError):
        return BadHistory(str(too_deep(where, MAX_DEPTH)))
    if isinstance(error, BadOperation):
        return BadHistory(f"line {line_number}: {error}")
    if not isinstance(error, json.JSONDecodeError):
        return BadHistory(str(too_many_digits(where)))
    return BadHistory(f"line {line_number}: expected JSON, got {text.strip()[:EXCERPT_LENGTH]!r} ({error})")


def _jepsen_log(lines: Iterable[str]) -> Records:
    """Yield the events in Jepsen's log, and skip its other lines."""
    first_unmatched: tuple[int, str] | None = None
    has_events = False
    for line_number, line in enumerate(lines, start=1):
        match = _JEPSEN_LOG_LINE.search(line)
        if match is None:
            if first_unmatched is None and line.strip():
                first_unmatched = (line_number, line.strip()[:EXCERPT_LENGTH])
            continue
        has_events = True
        process, kind, f, rest = match.groups()
        try:
            value = edn.edn_value(rest)
        except BadOperation as error:
            raise BadHistory(f"line {line_number}: {error}") from None
        value_field = "value" if kind in ("invoke", "ok") else "error"
        yield line_number, {"process": process.lstrip(":"), "type": kind, "f": f, value_field: value}
    if first_unmatched and not has_events:
        line_number, excerpt = first_unmatched
        raise BadHistory(f"line {line_number}: expected JSON, EDN or a Jepsen log, got {excerpt!r}")
