"""Finds the weaker promises, and the habits of a store, under which some findings would be none.

Advice that is followed hides the finding, so each kind is given only with evidence from the history.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain, dropwhile, islice

from cutheal.harness.checkers.eventual.legal_values import ChangeOrder, Circumstances
from cutheal.harness.checkers.formatting import abbreviate
from cutheal.harness.checkers.grouping import final_reads, group_map_operations, successful
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.operation import Operation, Outcome, Value
from cutheal.harness.checkers.promises import DataLoss
from cutheal.harness.checkers.verdict import Anomaly, Finding
from cutheal.harness.faults.facts import FaultKind
from cutheal.output.excerpt import excerpt

Subhistory = Sequence[Operation]

_RESPONSE_CHARS_MAX = 240


def excuses_for(
    findings: Sequence[Finding],
    history: History,
    *,
    others: Sequence[Finding] = (),
    guaranteed: Collection[str] = (),
) -> list[str]:
    """Return the advice for some findings. An argument is named only if it would excuse all of them.

    Args:
        findings: The findings.
        history: The history that has them.
        others: Further findings of the same check. A deleted key among them has to be explained too.
        guaranteed: The promises that the system itself makes, "conflicts" or "durable". To weaken one of
            those would only hide a bug or an unsafe setting.
    """
    if not findings:
        return []
    by_key = group_map_operations(history.operations)
    subhistories = [by_key[finding.key] for finding in findings]
    stated = Circumstances.of(history)
    any_wins = stated._replace(latest_wins=False)

    with_deletes = [by_key[other.key] for other in others if _has_later_delete(by_key[other.key])]
    deletes = [next(_misleading_deletes(each, stated), None) for each in (*subhistories, *with_deletes)]
    explanations = chain(
        filter(None, deletes) if all(deletes) else (),
        (text for subhistory in subhistories for text in _misleading_refusals(subhistory, stated)),
    )
    excuses = list(islice(explanations, 1))
    may_conflict = "conflicts" not in guaranteed
    if may_conflict and all(_is_legal(subhistory, any_wins) for subhistory in subhistories):
        excuses.append('If either of two writes that did not see each other may win, pass conflicts="any".')
    elif (
        may_conflict
        and history.promises.conflicts != "avoid"
        and all(ChangeOrder(subhistory, any_wins).has_conflict() for subhistory in subhistories)
    ):
        excuses.append(
            'If your application never changes a key on two nodes at once, pass conflicts="avoid".'
        )
    if (
        history.promises.durable
        and "durable" not in guaranteed
        and _were_never_saved(findings, by_key, history)
    ):
        excuses.append("If a node is not meant to keep its data when it is killed, pass durable=False.")
    return excuses


def _has_later_delete(subhistory: Subhistory) -> bool:
    """Return whether a key was deleted after a write. The delete with which a key begins does not count."""
    return any(operation.f == "delete" for operation in dropwhile(lambda each: each.f != "write", subhistory))


def _is_legal(subhistory: Subhistory, circumstances: Circumstances) -> bool:
    value, *others = {read.result for read in final_reads(subhistory).values()}
    return not others and value in ChangeOrder(subhistory, circumstances).legal_values()


def _misleading_deletes(subhistory: Subhistory, circumstances: Circumstances) -> Iterator[str]:
    """Explain a finding that is none if the response to the delete of a missing key was misleading."""
    for delete in _deletes_of_missing_key(subhistory):
        if not _is_legal(_with_unknown_outcome(subhistory, delete), circumstances):
            continue
        request = f"the delete of {abbreviate(delete.key)}, for which it had shown no value"
        if delete.outcome is Outcome.OK:
            yield (
                f"{delete.node} acknowledged {request}, but the delete had no effect. If your store does "
                "nothing for a missing key, make that delete fail, with status 404 or by raising Refused."
            )
        else:
            yield (
                f"{delete.node} refused {request}, but the delete took effect. If your store leaves a "
                "tombstone for a missing key, make that delete succeed, or let delete= ignore its error."
            )


def _misleading_refusals(subhistory: Subhistory, circumstances: Circumstances) -> Iterator[str]:
    """Explain a finding in which the nodes show the effect of a change that was reported to have none."""
    finals = {read.result for read in final_reads(subhistory).values()}
    unexplained = finals.difference(ChangeOrder(subhistory, circumstances).legal_values())
    changes = [operation for operation in subhistory if operation.f != "read"]
    for change in reversed(changes):
        if change.outcome is not Outcome.FAIL or change.value not in unexplained:
            continue
        if change.f == "delete" and successful(changes[changes.index(change) :], "write"):
            continue  # A value can vanish in many ways, and a later write would have restored it.
        if change.f == "delete" and not _has_vanished(subhistory):
            continue  # A node that never got the value lacks it without any delete.
        response = excerpt(" ".join(change.error.split()), _RESPONSE_CHARS_MAX) or "no reason"
        yield (
            f"The {change.f} of {abbreviate(change.key)} counts as refused ({response}), and yet it seems to "
            "have taken effect. If a request can still take effect, its outcome is unknown. Respond to it "
            "with a 5xx status, or let your function raise Indeterminate."
        )


def _has_vanished(subhistory: Subhistory) -> bool:
    """Return whether a node that has taken or shown a value has none in the end."""
    holders = {write.node for write in successful(subhistory, "write")}
    holders.update(read.node for read in successful(subhistory, "read") if read.result is not None)
    return any(read.result is None and node in holders for node, read in final_reads(subhistory).items())


def _with_unknown_outcome(subhistory: Subhistory, change: Operation) -> Subhistory:
    unknown = replace(change, outcome=Outcome.INFO, returned=None)
    return [unknown if other is change else other for other in subhistory]


def _deletes_of_missing_key(subhistory: Subhistory) -> Iterator[Operation]:
    """Yield the deletes whose node had no value, as far as its own responses have shown."""
    last_values: dict[str, Value] = {}
    for operation in subhistory:
        if operation.f == "delete" and last_values.get(operation.node) is None:
            yield operation
        if operation.outcome is Outcome.OK:
            last_values[operation.node] = operation.result if operation.f == "read" else operation.value


def _were_never_saved(
    findings: Sequence[Finding], by_key: Mapping[Value, Subhistory], history: History
) -> bool:
    """Return whether killed nodes have lost the last writes that they took, and kept no later one.

    A node that has kept a later write does save its data, so something else is wrong.
    """
    exits = exits_of(history)
    stated = Circumstances.of(history)
    # A node may return with an old snapshot, so that no earlier agreement of the replicas counts.
    forgetful = stated._replace(losses=sorted([*stated.losses, *exits]), replicas=())
    lost = [finding.operations[0] for finding in findings if finding.kind is Anomaly.LOST]
    if not lost or not all(_is_legal(by_key[finding.key], forgetful) for finding in findings):
        return False
    kept = [write for subhistory in by_key.values() for write in _winning_writes(subhistory)]

    def has_kept_later_write(write: Operation) -> bool:
        next_exit_ns = min((time_ns for time_ns, _ in exits if time_ns > write.invoked_ns), default=0)
        return any(
            other.node == write.node and write.ended_before(other) and other.invoked_ns < next_exit_ns
            for other in kept
        )

    return not any(map(has_kept_later_write, lost))


def _winning_writes(subhistory: Subhistory) -> list[Operation]:
    """Return the write whose value all nodes have in the end, unless an earlier write had that value too."""
    finals = {read.result for read in final_reads(subhistory).values()}
    return [write for write in successful(subhistory, "write") if {write.value} == finals][:1]


def exits_of(history: History) -> list[DataLoss]:
    """Return when each node has been killed or stopped."""
    return [
        DataLoss(fault.since_ns, node)
        for fault in history.faults
        if fault.facts.kind == FaultKind.PROCESS and fault.facts.state != "paused"
        for node in fault.facts.nodes
    ]
