"""Validates the operations of a history and groups them by key, which is the first step of most checkers."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from cutheal.harness.checkers.models import value_written, why_unsupported
from cutheal.harness.checkers.operation import FINAL_READ_PREFIX, BadOperation, Operation, Outcome, Value

WritersByValue = dict[Value, list[Operation]]


def group_by_key(
    operations: Iterable[Operation],
    *,
    takes: Sequence[str] = (),
    returns: Sequence[str] = (),
    other: Sequence[str] = (),
) -> Mapping[Value, Sequence[Operation]]:
    """Return the subhistory of each key in invocation order, including failed operations.

    Args:
        operations: The history, in any order.
        takes: The supported functions that need an argument.
        returns: The supported functions that need a result.
        other: The supported functions that need neither.

    Raises:
        BadOperation: A function is not supported, or an argument or result is missing.
    """
    subhistories: dict[Value, list[Operation]] = defaultdict(list)
    for operation in operations:
        if problem := why_unsupported("this model", operation, takes, returns, other):
            raise BadOperation(f"process {operation.process}: {problem}")
        subhistories[operation.key].append(operation)
    for subhistory in subhistories.values():
        subhistory.sort(key=lambda operation: operation.invoked)
    return subhistories


def successful(operations: Iterable[Operation], *functions: str) -> list[Operation]:
    """Return the operations with one of these functions whose outcome is `ok`."""
    return [
        operation for operation in operations if operation.outcome is Outcome.OK and operation.f in functions
    ]


def group_map_operations(operations: Iterable[Operation]) -> Mapping[Value, Sequence[Operation]]:
    """Like `group_by_key`, for `write`, `delete` and `read`."""
    return group_by_key(operations, takes=["write"], returns=["read"], other=["delete"])


def writers_by_value(subhistory: Iterable[Operation]) -> WritersByValue:
    """Return the operations that can have written each value. A delete writes null."""
    writers: WritersByValue = defaultdict(list)
    for operation in subhistory:
        if operation.f != "read" and operation.outcome is not Outcome.FAIL:
            writers[value_written(operation)].append(operation)
    return writers


def final_reads(subhistory: Sequence[Operation]) -> dict[str, Operation]:
    """Return each node's last read of a key, if it is marked as final and follows all changes of the key."""
    changes = (operation for operation in subhistory if operation.f != "read")
    last_change = max((change.returned or change.invoked for change in changes), default=-1)
    last_reads = {read.node: read for read in subhistory if read.f == "read" and read.invoked > last_change}
    return {
        read.node: read
        for read in successful(last_reads.values(), "read")
        if read.process.startswith(FINAL_READ_PREFIX)
    }


def as_integer(operation: Operation, value: Value) -> int:
    """Return the argument or result of an operation, or raise BadOperation if it is not an integer."""
    if not isinstance(value, int):
        raise BadOperation(
            f"process {operation.process}: expected an integer in {operation.f}, got {value!r}"
        )
    return value
