"""Checks that deleted values stay deleted, without any assumption about how a store resolves conflicts.

A read of no value proves little by itself, because the write may not have reached that node yet. It shows a
delete only on a node that has had the value before.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from math import inf
from operator import attrgetter

from cutheal.harness.checkers.grouping import final_reads, group_map_operations, successful, writers_by_value
from cutheal.harness.checkers.operation import Operation, Value, end_of
from cutheal.harness.checkers.verdict import Anomaly, Conclusion, Finding, conclude

_INVOKED = attrgetter("invoked")


def check_deletes(operations: Iterable[Operation]) -> Conclusion:
    """Check that no deleted value reappears on a node, and that no final read still returns one.

    The store has to promise that a node never goes back to an earlier state. A node may lag, except in the
    final reads, which are those of processes whose names begin with `last-`. The last operation of each
    finding is the read that saw the deleted value, and its `node` is the culprit.

    Example:
        require(check_deletes(history.operations))

    Args:
        operations: `write`, `delete`, and `read`, which returns null for a missing key.
    """
    subhistories = group_map_operations(operations)
    nodes = {operation.node for subhistory in subhistories.values() for operation in subhistory}
    findings: list[Finding] = []
    checked = 0
    for subhistory in subhistories.values():
        key = _KeyHistory(subhistory, has_replicas=len(nodes) > 1)
        by_value: dict[Value, Finding] = {}
        for finding in (*key.reappearances(), *key.leftovers()):
            by_value.setdefault(finding.operations[-1].result, finding)
        findings += by_value.values()
        checked += key.count_reads_after_a_delete()
    return conclude(checked, findings, None if checked else "no read observed a delete")


class _KeyHistory:
    """The operations on one key."""

    def __init__(self, subhistory: Sequence[Operation], *, has_replicas: bool) -> None:
        self._subhistory = subhistory
        self._reads = successful(subhistory, "read")
        self._deletes = successful(subhistory, "delete")
        self._writers = writers_by_value(subhistory)
        self._last_write_ends = {value: max(map(end_of, calls)) for value, calls in self._writers.items()}
        self._held_since: dict[tuple[str, Value], Operation] = {}
        """For a node and a value, the first operation which proves that the node has had the value."""
        # A replica may acknowledge a write that it has only forwarded.
        for proof in self._reads if has_replicas else successful(subhistory, "read", "write"):
            if (value := proof.result if proof.f == "read" else proof.value) is not None:
                self._held_since.setdefault((proof.node, value), proof)

    def count_reads_after_a_delete(self) -> int:
        """Count each node's reads from the first one on that has shown a delete."""
        first_delete_end = min(map(end_of, self._deletes), default=inf)
        first_value_end: dict[str, float] = {}
        for (node, _), proof in self._held_since.items():
            first_value_end.setdefault(node, end_of(proof))
        informed: set[str] = set()
        count = 0
        for read in self._reads:
            if (
                read.result is None
                and max(first_delete_end, first_value_end.get(read.node, inf)) < read.invoked
            ):
                informed.add(read.node)
            count += read.node in informed
        return count

    def reappearances(self) -> Iterator[Finding]:
        """Yield a finding for each read of a value that its node has had, and has then shown as deleted."""
        last_null_reads: dict[str, Operation] = {}
        for read in self._reads:
            null_read = last_null_reads.get(read.node)
            if read.result is None:
                last_null_reads[read.node] = read
            elif null_read and null_read.ended_before(read) and self._had(read.result, before=null_read):
                yield from self._finding("a deleted value reappeared", null_read, read)

    def leftovers(self) -> Iterator[Finding]:
        """Yield a finding for each final read of a value whose delete has certainly taken effect."""
        finals = list(final_reads(self._subhistory).values())
        null_reads = {read.node: read for read in self._reads if read.result is None}.values()
        what = "a deleted value is still present"
        for read in (read for read in finals if read.result is not None):
            for null_read in null_reads:
                if null_read in finals or self._had(read.result, before=null_read):
                    yield from self._finding(what, null_read, read)
            if self._deletes and self._was_agreed(read.result, before=self._deletes[-1]):
                yield from self._finding(what, read)

    def _had(self, value: Value, *, before: Operation) -> bool:
        proof = self._held_since.get((before.node, value))
        return proof is not None and proof.ended_before(before)

    def _was_agreed(self, value: Value, *, before: Operation) -> bool:
        """Return whether all nodes had settled on a value. A delete can then have meant no other one."""
        earlier = [operation for operation in self._subhistory if operation.invoked < before.invoked]
        return {read.result for read in final_reads(earlier).values()} == {value}

    def _finding(self, what: str, *reads: Operation) -> Iterator[Finding]:
        """Yield a finding about the last read, if a delete lies between its value and the first read."""
        culprit = reads[-1]
        writers = self._writers[culprit.result]
        first = bisect_right(self._deletes, self._last_write_ends.get(culprit.result, inf), key=_INVOKED)
        for index in range(first, bisect_left(self._deletes, reads[0].invoked, key=_INVOKED)):
            if (delete := self._deletes[index]).ended_before(reads[0]):
                what += f" on {culprit.node}" if culprit.node else ""
                evidence = (writers[-1], delete, *reads)
                yield Finding(kind=Anomaly.RESURRECTED, key=culprit.key, what=what, operations=evidence)
                return
