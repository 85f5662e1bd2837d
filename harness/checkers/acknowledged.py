"""Checks that no acknowledged write is lost: at the end, each key holds its last write or a newer one.

This is weaker than linearizability and easier to trust, because it looks only at the final read of each key.
To check a set this way, use one key per element. A write counts as lost only if the final value is certainly
older: every write of that value completed before the lost one began, or no operation wrote it at all.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cutheal.harness.checkers.formatting import (
    abbreviate,
    explain_first,
    format_key,
    format_operation,
    format_values,
    one_line_summary,
)
from cutheal.harness.checkers.grouping import group_by_key, successful
from cutheal.harness.checkers.models import value_written, why_invalid_cas
from cutheal.harness.checkers.operation import BadOperation, Operation, Outcome, Value
from cutheal.harness.checkers.verdict import Verdict
from cutheal.output.excerpt import pluralize

WRITES = ("write", "cas", "delete")


@dataclass(frozen=True, slots=True, kw_only=True)
class LostWrite:
    """A write that was acknowledged, but that the final read does not reflect.

    Example:
        for lost in check_acknowledged(history.operations).lost:
            print(lost.write.value, lost.found)

    Args:
        write: The newest write or delete of its key that the read should have seen.
        read: The final read.
        found: The value that the read returned.
        instead: The older operation that wrote that value, or None if none did.
    """

    write: Operation
    read: Operation
    found: Value
    instead: Operation | None


@dataclass(frozen=True, slots=True, kw_only=True)
class AcknowledgedResult:
    """The result of `check_acknowledged`. Its `str` describes the lost writes.

    Example:
        result = check_acknowledged(history.operations)
        print(f"{len(result.lost)} of {result.acknowledged} writes were lost")

    Args:
        verdict: Whether all writes survived. It is unknown if a key has no final read, or if no write was
            acknowledged.
        acknowledged: The number of acknowledged writes.
        lost: The lost writes, at most one per key.
        unread: The keys that were not read after their last acknowledged write.
    """

    verdict: Verdict
    acknowledged: int
    lost: tuple[LostWrite, ...] = ()
    unread: tuple[Value, ...] = ()

    def __repr__(self) -> str:
        if self.lost:
            details = [explain_lost_write(lost) for lost in self.lost]
        elif self.unread:
            details = [f"no final read of {format_values(self.unread)}"]
        else:
            details = [f"{pluralize(self.acknowledged, 'write')} acknowledged"]
        return one_line_summary(self.verdict, details)

    def __str__(self) -> str:
        return "\n".join(explain_first(self.lost, explain_lost_write)) or repr(self)


def check_acknowledged(operations: Iterable[Operation]) -> AcknowledgedResult:
    """Check that a register or a map lost no acknowledged write.

    Example:
        require(check_acknowledged(history.operations))

    Args:
        operations: `read`, `write`, `cas` and `delete`, in any order.

    Raises:
        BadOperation: The history contains another function.
    """
    lost, unread = [], []
    acknowledged_count = 0
    for key, subhistory in group_by_key(operations, other=[*WRITES, "read"]).items():
        for operation in subhistory:
            if problem := why_invalid_cas(operation):
                raise BadOperation(f"process {operation.process}: {problem}")
        acknowledged = successful(subhistory, *WRITES)
        if not acknowledged:
            continue
        acknowledged_count += len(acknowledged)
        reads = successful(subhistory, "read")
        if not reads or not all(write.ended_before(reads[-1]) for write in acknowledged):
            unread.append(key)
        elif lost_write := _find_lost_write(subhistory, acknowledged, reads[-1]):
            lost.append(lost_write)

    if lost:
        verdict = Verdict.NO
    elif unread or not acknowledged_count:
        verdict = Verdict.UNKNOWN
    else:
        verdict = Verdict.YES
    return AcknowledgedResult(
        verdict=verdict, acknowledged=acknowledged_count, lost=tuple(lost), unread=tuple(unread)
    )


def explain_lost_write(lost: LostWrite) -> str:
    """Return a sentence that names the lost write and the value that was found instead."""
    if lost.instead is not None:
        final_value = f"{abbreviate(lost.found)}, from the older {format_operation(lost.instead)}"
    elif lost.found is None:
        final_value = "null, as if it had never been written"
    else:
        final_value = f"{abbreviate(lost.found)}, which was never written"
    return (
        f"{format_key(lost.write.key)}: lost: {format_operation(lost.write)}; "
        f"the final value is {final_value}; observed by {format_operation(lost.read)}"
    )


def _find_lost_write(
    subhistory: Sequence[Operation], acknowledged: Sequence[Operation], read: Operation
) -> LostWrite | None:
    """Return the lost write, if the value that was read is older than an acknowledged one."""
    writers = [
        operation
        for operation in subhistory
        if operation.f in WRITES and operation.outcome is not Outcome.FAIL
        if value_written(operation) == read.result
    ]
    last_sent = max(acknowledged, key=lambda write: write.invoked)
    if not all(writer.ended_before(last_sent) for writer in writers):
        return None  # Such a writer may have been the last, which explains the read.
    newer = [write for write in acknowledged if not writers or writers[-1].ended_before(write)]
    newest = max(newer, key=lambda write: write.returned or 0)
    return LostWrite(write=newest, read=read, found=read.result, instead=writers[-1] if writers else None)
