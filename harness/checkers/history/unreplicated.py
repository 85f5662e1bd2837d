"""Decides which writes of a history may be lost, among those that a leader took while a replica was away.

With asynchronous replication, such a write is rightly gone if that replica takes over. It has to survive only
while its leader stays in place. That is certain after the last fault has begun, and after the last operation
on its key that another node has served.
"""

from collections import defaultdict
from collections.abc import Sequence
from math import inf

from cutheal.harness.checkers.history import FaultSpan
from cutheal.harness.checkers.operation import Operation, Value


def rows_that_may_be_lost(
    unreplicated_rows: Sequence[int], operations: Sequence[Operation], faults: Sequence[FaultSpan]
) -> set[int]:
    """Return those of some indexes into `operations` that another fault or another leader has followed."""
    last_fault_ns = max((fault.since_ns for fault in faults), default=-inf)
    last_served: defaultdict[Value, dict[str, int]] = defaultdict(dict)
    for operation in operations:
        if operation.returned is not None:
            by_node = last_served[operation.key]
            by_node[operation.serving_node] = max(operation.returned, by_node.get(operation.serving_node, 0))

    def may_be_lost(write: Operation) -> bool:
        others = (last for node, last in last_served[write.key].items() if node != write.serving_node)
        return write.invoked_ns <= last_fault_ns or write.invoked < max(others, default=-inf)

    return {row for row in unreplicated_rows if may_be_lost(operations[row])}
