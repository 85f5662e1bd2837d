"""Histories that others write: EDN of Jepsen and Porcupine, the operations of etcd's robustness tests."""

import json
import math
import re
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from typing import Any

from cutheal.harness.checkers.operation import BadOperation, Operation
from cutheal.harness.history import BadHistory, Json, Kind

# Reads EDN, the notation in which Jepsen and Porcupine write histories: maps, vectors, keywords.
#
# Own code, because the library there is takes most of a millisecond for each line, and a history has
# millions. Invariant: a value is what it is in JSON, a keyword is its name (`:read` is "read"), and a tag
# says nothing.

_TOKENS = re.compile(
    r"""
        "(?:[^"\\]|\\.)*"           # a text
      | \\(?:\w+|\S)                # a character
      | \#\{ | [\[\](){}]           # the marks of collections
      | ;.*                         # a comment
      | [^\s,\[\](){}";]+ | "       # a word, a number; a text that does not end
    """,
    re.VERBOSE,
)
_ENDS = {"[": "]", "(": ")", "{": "}", "#{": "}"}
_CLOSING = frozenset(_ENDS.values())
_WORDS: dict[str, bool | float | None] = {
    "nil": None,
    "true": True,
    "false": False,
    "##NaN": math.nan,
    "##Inf": math.inf,
    "##-Inf": -math.inf,
}

_NUMBER = re.compile(r"[+-]?\d+(\.\d*)?([eE][+-]?\d+)?[NM]?$")


def edn_value(text: str) -> Json:
    """Return the first value of a text: `[3 nil]` is [3, None]."""
    for _, value in edn_values(["[", text, "]"]):
        return value
    raise BadHistory(f"expected a value, got {text[:60]!r}")


def edn_values(lines: Iterable[str]) -> Iterator[tuple[int, Json]]:
    """Yield each value with the number of the line where it ends; a list at the top level one by one.

    Raises BadHistory.
    """
    outer: list[tuple[str, list[Json]]] = []  # the collections that are open, each with what it has so far
    number = 0
    for number, line in enumerate(lines, start=1):
        for token in _TOKENS.findall(line):
            if token in _ENDS:
                outer.append((token, []))
                continue
            if token in _CLOSING:
                value = _closed(outer, token, number)
                if not outer and token != "}":
                    continue  # the list at the top level: its values were yielded
            elif token[0] in "#;" and not token.startswith(("#_", "##")):
                continue  # a tag, a comment
            else:
                value = _scalar(token, number)
            if outer and (len(outer) > 1 or outer[0][0] == "{"):
                outer[-1][1].append(value)
            else:
                yield number, value
    if outer:
        raise BadHistory(f"line {number}: expected {_ENDS[outer[-1][0]]!r} before the end of the file")


def _closed(outer: list[tuple[str, list[Json]]], token: str, number: int) -> Json:
    """Return the collection that ends here."""
    mark, values = outer.pop() if outer else ("", [])
    if _ENDS.get(mark) != token:
        expected = repr(_ENDS[mark]) if mark else "nothing to close"
        raise BadHistory(f"line {number}: expected {expected}, got {token!r}")
    if mark != "{":
        return values
    if len(values) % 2:
        raise BadHistory(f"line {number}: expected a value for each name of a map, got {len(values)} in all")
    pairs = iter(values)
    return {name if isinstance(name, str) else json.dumps(name): next(pairs) for name in pairs}


def _scalar(token: str, number: int) -> Json:
    first = token[0]
    if token in _WORDS:
        return _WORDS[token]
    if first in ":\\":  # a keyword, a character
        return token[1:]
    if first == '"':
        if token == '"':
            raise BadHistory(f"line {number}: expected the end of a text")
        return json.loads(token, strict=False)
    if first == "#":
        raise BadHistory(f"line {number}: expected no value that is to be left out, got {token!r}")
    return _number(token)


def _number(token: str) -> Json:
    """Return a number, whose size (N) or precision (M) may be any; else the word itself."""
    if not _NUMBER.match(token):
        return token
    bare = token.rstrip("NM")
    return int(bare) if bare.lstrip("+-").isdecimal() else number_with_a_point(bare)


def number_with_a_point(text: str) -> float | Decimal:
    """Return a number that is no whole one; all of it where no float is so large: 1e400 is not 1e500."""
    number = float(text)
    return Decimal(text) if math.isinf(number) else number


# Operations as etcd's robustness tests keep them (`operations.json`), taken apart into those of a map.
#
#     {"ClientId": 3, "Input": {"Type": "range", ...}, "Call": 12, "Output": {...}, "Return": 17}
#
# A transaction is an operation on each of its keys: if all of them have an order together, each key has one.
# Invariant: nothing is said that the record does not prove. What certainly changes no key, such as a
# defragmentation, is left out; a value that has a lease may be gone at any time.

Fields = dict[str, Any]

CLIENT = "ClientId"
"""Stands in each of these operations, and in nobody else's."""

_CHANGE_NO_KEY = ("leaseGrant", "leaseRevoke", "defragment", "compact")
"""What a `leaseRevoke` deletes is told by the writes that have a lease."""


def is_of_etcd(record: Json) -> bool:
    """Tell whether a record is one of etcd's tests."""
    return isinstance(record, dict) and {"Input", "Output", "Call"} <= record.keys()


def operations_of_etcd(record: Json) -> Iterator[Fields]:
    """Yield what a record says, an operation for each key: `{"f": "write", "key": "key7", "start": 12, ...}`.

    Raises BadOperation.
    """
    try:
        yield from _operations(record)
    except (KeyError, TypeError, AttributeError):
        raise BadOperation(
            f"expected an operation of etcd's robustness tests, got {str(record)[:60]!r}"
        ) from None


def read_of_another(operations: Sequence[Operation]) -> Operation | None:
    """Return a read of what nobody here has written, which in the file of one client is no mistake."""
    written = {(one.key, one.value) for one in operations if one.f == "write"}
    reads = (one for one in operations if one.f == "read" and one.result is not None)
    return next((one for one in reads if (one.key, one.result) not in written), None)


def _operations(record: Fields) -> Iterator[Fields]:
    asked, told = record["Input"], record["Output"]
    kind = asked["Type"]
    if kind in _CHANGE_NO_KEY or told.get("ClientError"):
        return
    is_known = not any(told.get(name) for name in ("Error", "PartialResponse", "Persisted"))
    if kind == "range":
        done = _reads(asked["Range"], told.get("Range") or {}) if is_known else iter(())
    else:
        done = _known(asked["Txn"], told.get("Txn") or {}) if is_known else _unsure(asked["Txn"])
    client = record.get(CLIENT, record.get("ClientID"))
    common = {CLIENT: client, "process": client, "start": record["Call"]}
    for one in done:
        yield common | {"end": record.get("Return"), "type": Kind.OK if is_known else Kind.INFO} | one


def _known(asked: Fields, told: Fields) -> Iterator[Fields]:
    """Yield what a transaction did whose answer came."""
    branch = "OperationsOnFailure" if told.get("Failure") else "OperationsOnSuccess"
    for one, result in zip(asked.get(branch) or (), told.get("Results") or (), strict=False):
        if one["Type"] == "range-operation":
            yield from _reads(one["Range"], result)
        else:
            yield from _write(one)


def _unsure(asked: Fields) -> Iterator[Fields]:
    """Yield what a transaction may have done."""
    for branch in ("OperationsOnSuccess", "OperationsOnFailure"):
        for one in asked.get(branch) or ():
            if one["Type"] != "range-operation":
                yield from _write(one)


def _write(one: Fields) -> Iterator[Fields]:
    if one["Type"] == "delete-operation":
        yield {"f": "delete", "key": one["Delete"]["Key"], "value": None}
        return
    put = one["Put"]
    yield {"f": "write", "key": put["Key"], "value": _text(put)}
    if put.get("LeaseID"):
        yield {"f": "delete", "key": put["Key"], "value": None, "type": Kind.INFO, "end": None}


def _reads(asked: Fields, told: Fields) -> Iterator[Fields]:
    """Yield a read of each key that came; of one that was asked for alone, also that it was not there."""
    if asked.get("Revision"):
        return  # of the past
    found = {pair["Key"]: _text(pair) for pair in told.get("KVs") or ()}
    if not asked.get("End"):
        found.setdefault(asked["Start"], None)
    for key, value in found.items():
        yield {"f": "read", "key": key, "value": value}


def _text(pair: Fields) -> str | None:
    """Return a value; of a long one its tests keep the hash."""
    value = pair.get("Value") or {}
    return f"hash {value['Hash']}" if value.get("Hash") else value.get("Value", "")
