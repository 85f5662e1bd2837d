"""Compares the final reads of every node with each other, and with the legal values of their key."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from math import inf

from cutheal.harness.checkers.eventual.legal_values import ChangeOrder, Circumstances
from cutheal.harness.checkers.formatting import MAX_LISTED, abbreviate, format_key
from cutheal.harness.checkers.grouping import final_reads, group_map_operations, successful
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.operation import FINAL_READ_PREFIX, Operation, Outcome, Value
from cutheal.harness.checkers.verdict import Anomaly, Conclusion, Finding, conclude
from cutheal.output.excerpt import join_words, pluralize

PROBLEMS = {
    Anomaly.UNEXPECTED: "a value appeared that was never written",
    Anomaly.FAILED_WRITE_VISIBLE: "a refused write took effect",
    Anomaly.RESURRECTED: "a deleted value came back on all nodes",
    Anomaly.LOST: "an acknowledged write was lost on all nodes",
    Anomaly.DIVERGED: "the nodes differ",
}
"""The kinds of findings, in the order in which they are reported."""

_DELETE_WITHOUT_EFFECT = "a deleted value is still on all nodes"

_CHANGES_IN_EVIDENCE = 3


def check_eventual(history: History) -> Conclusion:
    """Check that all nodes end with one legal value for each key, under the promises in the history."""
    subhistories = group_map_operations(history.operations)
    circumstances = Circumstances.of(history)
    findings, unread = [], []
    checked = 0
    for key, subhistory in subhistories.items():
        finals = final_reads(subhistory)
        if len(history.replica_changes) > 1:  # A node that has left may have been read before that.
            finals = {node: finals[node] for node in finals if node in circumstances.replicas}
        if missing := [node for node in circumstances.replicas if node not in finals]:
            unread.append((key, missing))
            continue
        checked += len(successful(subhistory, "write", "delete"))
        if finding := _examine(subhistory, finals, circumstances):
            findings.append(finding)

    def rank(finding: Finding) -> tuple[int, int]:
        """The key with the fewest changes has the story that is easiest to follow."""
        changes = sum(operation.f != "read" for operation in subhistories[finding.key])
        return list(PROBLEMS).index(finding.kind), changes

    return conclude(checked, sorted(findings, key=rank), _describe_unread(unread) if unread else None)


def legal_values_by_key(history: History) -> dict[Value, list[Value]]:
    """Return the values that each key may have in the end, unless it is changed again."""
    circumstances = Circumstances.of(history)
    subhistories = group_map_operations(history.operations)
    return {key: ChangeOrder(subhistories[key], circumstances).legal_values() for key in subhistories}


def describe_problems(findings: Sequence[Finding], history: History) -> dict[Anomaly, str]:
    """Return `PROBLEMS` in the words that fit these findings of a history."""
    subhistories, circumstances = group_map_operations(history.operations), Circumstances.of(history)
    effects = {
        _has_delete_taken_effect(subhistories[finding.key], circumstances)
        for finding in findings
        if finding.kind is Anomaly.RESURRECTED
    }
    has_no_effect = False in effects and True not in effects
    return PROBLEMS | ({Anomaly.RESURRECTED: _DELETE_WITHOUT_EFFECT} if has_no_effect else {})


def _has_delete_taken_effect(subhistory: Sequence[Operation], circumstances: Circumstances) -> bool | None:
    """Return whether a key's last acknowledged delete was seen to remove its value, or None if no read tells.

    A value that a read finds only after a further fault or heal may have been away meanwhile.
    """
    for delete in successful(subhistory, "delete")[-1:]:
        reads = [read for read in successful(subhistory, "read") if read.invoked > delete.invoked]
        if any(read.result is None for read in reads):
            return True
        later_ns = (time_ns for time_ns in circumstances.boundaries_ns if time_ns > (delete.returned_ns or 0))
        next_boundary_ns = next(later_ns, inf)
        if any(read.node == delete.node and read.invoked_ns < next_boundary_ns for read in reads):
            return False
    return None


def describe_value(value: Value) -> str:
    """Format what a node holds under a key."""
    return "no value" if value is None else abbreviate(value)


def describe_ending(legal: Sequence[Value], finals: Mapping[str, Operation]) -> str:
    """Return a clause such as `expected no value; s1 and s2 have "v1"`."""
    expected = [describe_value(value) for value in legal[-MAX_LISTED:]]
    if len(legal) > MAX_LISTED:
        expected.append(pluralize(len(legal) - MAX_LISTED, "other value"))
    holders = defaultdict(list)
    for node in sorted(finals):
        holders[finals[node].result].append(node or "the store")
    held = [
        f"{join_words(nodes)} {'has' if len(nodes) == 1 else 'have'} {describe_value(value)}"
        for value, nodes in holders.items()
    ]
    agreement = ", the same on all nodes" if len(held) > 1 and len(legal) > 1 else ""
    return f"expected {join_words(expected, 'or')}{agreement}; {', but '.join(held)}"


def _examine(
    subhistory: Sequence[Operation], finals: Mapping[str, Operation], circumstances: Circumstances
) -> Finding | None:
    order = ChangeOrder(subhistory, circumstances)
    legal = order.legal_values()
    reads = {read.result: read for read in finals.values()}
    if len(reads) == 1 and reads.keys() <= set(legal):
        return None
    changes = [operation for operation in subhistory if operation.f != "read"]
    kind, evidence = _classify(
        changes, sorted(reads.values(), key=lambda read: read.result not in legal), order
    )
    has_no_effect = (
        kind is Anomaly.RESURRECTED and _has_delete_taken_effect(subhistory, circumstances) is False
    )
    what = f"{_DELETE_WITHOUT_EFFECT if has_no_effect else PROBLEMS[kind]}: {describe_ending(legal, finals)}"
    return Finding(kind=kind, key=subhistory[0].key, what=what, operations=tuple(evidence))


def _classify(
    changes: Sequence[Operation], reads: Sequence[Operation], order: ChangeOrder
) -> tuple[Anomaly, list[Operation]]:
    """Return the kind of a violation and its evidence, given one final read of each value."""

    def writes_seen_by(read: Operation) -> list[Operation]:
        return [change for change in changes if change.f == "write" and change.value == read.result]

    for read in (read for read in reads if read.result is not None):
        writes = writes_seen_by(read)
        if not writes:
            return Anomaly.UNEXPECTED, [read]
        if all(write.outcome is Outcome.FAIL for write in writes):
            return Anomaly.FAILED_WRITE_VISIBLE, [writes[-1], read]
    if len(reads) > 1:
        return Anomaly.DIVERGED, [*changes[-_CHANGES_IN_EVIDENCE:], *reads]
    (read,) = reads
    successors = order.successors(read.result)
    if lost := successful(successors, "write"):
        return Anomaly.LOST, [lost[-1], read]
    return Anomaly.RESURRECTED, [*writes_seen_by(read)[-1:], *successors[-1:], read]


def _describe_unread(unread: Sequence[tuple[Value, Sequence[str]]]) -> str:
    key, nodes = unread[0]
    where = f" on {join_words(nodes)}" if any(nodes) else ""
    others = f", and neither do {len(unread) - 1:,} more" if len(unread) > 1 else ""
    return (
        f"{format_key(key)} has no final read{where}{others}; after the faults, read each key on each node "
        f"with a process whose name begins with {FINAL_READ_PREFIX!r}"
    )
