"""Tells a node that has stopped replicating from one that replicates wrongly."""

from collections.abc import Sequence

from cutheal.harness.checkers.eventual.checker import legal_values_by_key
from cutheal.harness.checkers.eventual.legal_values import replicas_of
from cutheal.harness.checkers.grouping import final_reads, group_map_operations, successful
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.models import value_written
from cutheal.harness.checkers.operation import Operation, Value


def stuck_nodes(history: History, since_ns: int) -> list[str]:
    """Return the nodes that lack a change, and that have shown no change of another node since some time.

    The history cannot tell when a change has arrived that no read had shown by then. A node with such a
    change is not listed.
    """
    subhistories, legal = group_map_operations(history.operations), legal_values_by_key(history)

    def is_stuck(node: str) -> bool:
        last_loss_ns = max((loss.time_ns for loss in history.losses if loss.node == node), default=0)
        lacks_change = False
        for key, subhistory in subhistories.items():
            finals = final_reads(subhistory)
            own = _values_without_replication(node, subhistory, last_loss_ns, since_ns)
            if node not in finals or finals[node].result not in own:
                return False
            # A peer that shows an illegal value is not ahead of this node.
            lacks_change |= any(read.result in set(legal[key]) - own for read in finals.values())
        return lacks_change

    return list(filter(is_stuck, replicas_of(history)))


def _values_without_replication(
    node: str, subhistory: Sequence[Operation], last_loss_ns: int, since_ns: int
) -> set[Value]:
    """Return what a node may show for a key if it has received nothing from other nodes since some time."""
    on_node = [step for step in subhistory if step.node == node and step.invoked_ns > last_loss_ns]
    earlier_reads = [read for read in successful(on_node, "read") if read.invoked_ns <= since_ns]
    known, position = (earlier_reads[-1].result, earlier_reads[-1].invoked) if earlier_reads else (None, -1)
    return {known, *(value_written(step) for step in on_node if step.f != "read" and step.invoked > position)}
