"""Converts the `operations.json` of etcd's robustness tests into operations on a map.

    {"ClientId": 3, "Input": {"Type": "range", ...}, "Call": 12, "Output": {...}, "Return": 17}

A transaction becomes one operation per key. That is sound: if the transactions are linearizable, so is each
key. The conversion claims only what a record proves. Requests that cannot change a key, such as a
defragmentation, are dropped, and a value with a lease may disappear at any time.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from cutheal.harness.checkers.history import Json, Kind
from cutheal.harness.checkers.history.limits import EXCERPT_LENGTH
from cutheal.harness.checkers.operation import BadOperation, Operation

Fields = dict[str, Any]

CLIENT_FIELD = "ClientId"
"""A field that only etcd's records have. The converted operations keep it, so that they can be recognized."""

_IGNORED_REQUESTS = ("leaseGrant", "leaseRevoke", "defragment", "compact")
"""The deletions of a `leaseRevoke` are covered by the indeterminate delete that follows each leased write."""


def is_etcd_record(record: Json) -> bool:
    """Return whether a record comes from etcd's robustness tests."""
    return isinstance(record, dict) and {"Input", "Output", "Call"} <= record.keys()


def convert_record(record: Json) -> Iterator[Fields]:
    """Yield one interval record per key, such as `{"f": "write", "key": "key7", "start": 12, ...}`.

    Raises:
        BadOperation: The record does not have the structure that etcd writes.
    """
    try:
        yield from _convert(record)
    except KeyError, TypeError, AttributeError:
        excerpt = str(record)[:EXCERPT_LENGTH]
        raise BadOperation(f"expected an operation of etcd's robustness tests, got {excerpt!r}") from None


def find_foreign_read(operations: Sequence[Operation]) -> Operation | None:
    """Return a read of a value that was not written here, a sign that other clients' files are missing."""
    written = {(operation.key, operation.value) for operation in operations if operation.f == "write"}
    reads = (operation for operation in operations if operation.f == "read" and operation.result is not None)
    return next((read for read in reads if (read.key, read.result) not in written), None)


def _convert(record: Fields) -> Iterator[Fields]:
    request, response = record["Input"], record["Output"]
    if request["Type"] in _IGNORED_REQUESTS or response.get("ClientError"):
        return
    succeeded = not any(response.get(name) for name in ("Error", "PartialResponse", "Persisted"))
    calls: Iterable[Fields]
    if request["Type"] == "range":
        calls = _reads(request["Range"], response.get("Range") or {}) if succeeded else ()
    elif succeeded:
        calls = _executed_branch(request["Txn"], response.get("Txn") or {})
    else:
        calls = _possible_writes(request["Txn"])
    client = record.get(CLIENT_FIELD, record.get("ClientID"))
    common = {
        CLIENT_FIELD: client,
        "process": client,
        "start": record["Call"],
        "end": record.get("Return"),
        "type": Kind.OK if succeeded else Kind.INFO,
    }
    for call in calls:
        yield common | call


def _executed_branch(request: Fields, response: Fields) -> Iterator[Fields]:
    """Yield the reads and writes of a transaction that completed."""
    branch = "OperationsOnFailure" if response.get("Failure") else "OperationsOnSuccess"
    for step, result in zip(request.get(branch) or (), response.get("Results") or (), strict=False):
        if step["Type"] == "range-operation":
            yield from _reads(step["Range"], result)
        else:
            yield from _writes(step)


def _possible_writes(request: Fields) -> Iterator[Fields]:
    """Yield the writes of both branches of an indeterminate transaction."""
    for branch in ("OperationsOnSuccess", "OperationsOnFailure"):
        for step in request.get(branch) or ():
            if step["Type"] != "range-operation":
                yield from _writes(step)


def _writes(step: Fields) -> Iterator[Fields]:
    if step["Type"] == "delete-operation":
        yield {"f": "delete", "key": step["Delete"]["Key"], "value": None}
        return
    put = step["Put"]
    yield {"f": "write", "key": put["Key"], "value": _value_of(put)}
    if put.get("LeaseID"):
        yield {"f": "delete", "key": put["Key"], "value": None, "type": Kind.INFO, "end": None}


def _reads(request: Fields, response: Fields) -> Iterator[Fields]:
    """Yield a read for each key in the response. A single key that is missing counts as a read of null."""
    if request.get("Revision"):
        return  # A read of an old revision says nothing about the present.
    values = {pair["Key"]: _value_of(pair) for pair in response.get("KVs") or ()}
    if not request.get("End"):
        values.setdefault(request["Start"], None)
    for key, value in values.items():
        yield {"f": "read", "key": key, "value": value}


def _value_of(pair: Fields) -> str | None:
    """Return the value of a key-value pair. etcd's tests keep only the hash of a long one."""
    value = pair.get("Value") or {}
    return f"hash {value['Hash']}" if value.get("Hash") else value.get("Value", "")
