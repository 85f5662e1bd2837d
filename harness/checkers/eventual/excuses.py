"""Finds the weaker promises under which some findings would be none."""

from collections.abc import Sequence

from cutheal.harness.checkers.eventual.legal_values import ChangeOrder, Circumstances
from cutheal.harness.checkers.grouping import final_reads, group_map_operations
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.promises import DataLoss
from cutheal.harness.checkers.verdict import Finding
from cutheal.harness.faults.facts import FaultKind


def excuses_for(findings: Sequence[Finding], history: History) -> list[str]:
    """Return one sentence for each argument that would excuse all of these findings."""
    by_key = group_map_operations(history.operations)
    subhistories = [by_key[finding.key] for finding in findings]
    stated = Circumstances.of(history)
    any_wins = stated._replace(latest_wins=False)

    def are_legal(circumstances: Circumstances) -> bool:
        for subhistory in subhistories:
            value, *others = {read.result for read in final_reads(subhistory).values()}
            if others or value not in ChangeOrder(subhistory, circumstances).legal_values():
                return False
        return True

    excuses = []
    if are_legal(any_wins):
        excuses.append('If either of two writes that did not see each other may win, pass conflicts="any".')
    elif history.promises.conflicts != "avoid" and all(
        ChangeOrder(subhistory, any_wins).has_conflict() for subhistory in subhistories
    ):
        excuses.append(
            'If your application never changes a key on two nodes at once, pass conflicts="avoid".'
        )
    if are_legal(stated._replace(losses=sorted([*stated.losses, *_exits(history)]))):
        excuses.append("If a node is not meant to keep its data when it is killed, pass durable=False.")
    return excuses


def _exits(history: History) -> list[DataLoss]:
    return [
        DataLoss(fault.since_ns, node)
        for fault in history.faults
        if fault.facts.kind == FaultKind.PROCESS and fault.facts.state != "paused"
        for node in fault.facts.nodes
    ]
