"""Checkers for sets, queues and unique IDs: no element may be lost, invented or duplicated.

An element counts as lost only if it was acknowledged before the read that misses it. It counts as unexpected
only if no operation can have added it, because an indeterminate `add` may have taken effect.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from cutheal.harness.checkers.formatting import format_values
from cutheal.harness.checkers.grouping import group_by_key, successful
from cutheal.harness.checkers.operation import BadOperation, Operation, Outcome, Value
from cutheal.harness.checkers.verdict import Anomaly, Conclusion, Finding, conclude

MAX_EVIDENCE = 10
"""How many operations a finding keeps, in addition to the read that reveals it."""


def check_set(operations: Iterable[Operation]) -> Conclusion:
    """Check that the final read of a set contains every acknowledged element once, and nothing else.

    Example:
        require(check_set(history.operations))

    Args:
        operations: `add` adds an element, and `read` returns all elements as a list.
    """
    findings: list[Finding] = []
    checked = unread = 0
    for key, subhistory in group_by_key(operations, takes=["add"], returns=["read"]).items():
        adds = [add for add in successful(subhistory, "add") if not add.may_be_lost]
        reads = successful(subhistory, "read")
        if not reads:
            unread += len(adds)
            continue
        final_read = reads[-1]
        present = Counter(_elements(final_read))
        expected = [add for add in adds if add.ended_before(final_read)]
        checked += len(expected)
        unread += len(adds) - len(expected)
        if lost := [add for add in expected if add.value not in present]:
            findings.append(_lost_elements(key, lost, final_read))
        findings += _unexpected_elements(key, subhistory, "add", dict.fromkeys(present, final_read))
        if duplicates := [element for element, count in present.items() if count > 1]:
            findings.append(_finding(Anomaly.DUPLICATE, key, "duplicated", duplicates, [final_read]))
    return conclude(
        checked, findings, f"no read follows {unread} of the acknowledged adds" if unread else None
    )


def check_queue(operations: Iterable[Operation], *, may_repeat: bool = False) -> Conclusion:
    """Check that a queue delivered every element exactly once, in any order.

    Example:
        require(check_queue(history.operations))

    Args:
        operations: `enqueue` adds an element, and `dequeue` returns one, or null if the queue is empty. An
            element that was never dequeued counts as lost only if the queue was found empty afterwards.
        may_repeat: Accept at-least-once delivery. `figures["repeated"]` then counts the redeliveries.
    """
    findings: list[Finding] = []
    checked = remaining = repeated = 0
    for key, subhistory in group_by_key(operations, takes=["enqueue"], returns=["dequeue"]).items():
        dequeues = successful(subhistory, "dequeue")
        deliveries = [dequeue for dequeue in dequeues if dequeue.result is not None]
        checked += len(deliveries)
        first_deliveries = {delivery.result: delivery for delivery in reversed(deliveries)}
        findings += _unexpected_elements(key, subhistory, "enqueue", first_deliveries)

        delivered = Counter(delivery.result for delivery in deliveries)
        attempted = Counter(operation.value for operation in subhistory if operation.f == "enqueue")
        surplus = {element: count for element, count in (delivered - attempted).items() if attempted[element]}
        repeated += sum(surplus.values())
        if surplus and not may_repeat:
            evidence = [delivery for delivery in deliveries if delivery.result in surplus]
            what = "delivered more often than enqueued"
            findings.append(_finding(Anomaly.DUPLICATE, key, what, list(surplus), evidence))

        undelivered = _undelivered(successful(subhistory, "enqueue"), delivered)
        empty_dequeues = [dequeue for dequeue in dequeues if dequeue.result is None]
        lost = [
            enqueue for enqueue in undelivered if empty_dequeues and enqueue.ended_before(empty_dequeues[-1])
        ]
        # Each indeterminate dequeue may have removed one element.
        excused = sum(
            operation.f == "dequeue" and operation.outcome is Outcome.INFO for operation in subhistory
        )
        if len(lost) > excused:
            findings.append(_lost_elements(key, lost, empty_dequeues[-1], excused))
        else:
            remaining += len(undelivered)
    inconclusive = (
        f"{remaining} of the acknowledged elements may still be in the queue" if remaining else None
    )
    return conclude(checked, findings, inconclusive, {"repeated": repeated} if may_repeat else None)


def check_unique_ids(operations: Iterable[Operation]) -> Conclusion:
    """Check that no ID was generated twice.

    Example:
        require(check_unique_ids(history.operations))

    Args:
        operations: `generate` returns an ID.
    """
    findings = []
    checked = 0
    for key, subhistory in group_by_key(operations, returns=["generate"]).items():
        by_id: dict[Value, list[Operation]] = defaultdict(list)
        for operation in successful(subhistory, "generate"):
            by_id[operation.result].append(operation)
            checked += 1
        for identifier, generators in by_id.items():
            if len(generators) > 1:
                findings.append(_finding(Anomaly.DUPLICATE, key, "generated twice", [identifier], generators))
    return conclude(checked, findings)


def _elements(read: Operation) -> Sequence[Value]:
    if not isinstance(read.result, tuple):
        raise BadOperation(f"process {read.process}: expected read to return a list, got {read.result!r}")
    return read.result


def _undelivered(enqueues: Iterable[Operation], delivered: Counter[Value]) -> list[Operation]:
    """Return the enqueues that are left over after each delivery is matched with one of them."""
    unmatched = delivered.copy()
    left_over = []
    for enqueue in enqueues:
        unmatched[enqueue.value] -= 1
        if unmatched[enqueue.value] < 0:
            left_over.append(enqueue)
    return left_over


def _unexpected_elements(
    key: Value, subhistory: Iterable[Operation], add_function: str, observed: Mapping[Value, Operation]
) -> Iterator[Finding]:
    """Yield findings for the observed elements that no operation can have added."""
    adds = [operation for operation in subhistory if operation.f == add_function]
    failed = {add.value: add for add in adds if add.outcome is Outcome.FAIL}
    possible = {add.value for add in adds if add.outcome is not Outcome.FAIL}
    unexpected = [element for element in observed if element not in possible]
    if rejected := [element for element in unexpected if element in failed]:
        evidence = [operation for element in rejected for operation in (failed[element], observed[element])]
        what = f"present although the {add_function} failed"
        yield _finding(Anomaly.FAILED_WRITE_VISIBLE, key, what, rejected, evidence)
    if invented := [element for element in unexpected if element not in failed]:
        evidence = [observed[element] for element in invented]
        yield _finding(Anomaly.UNEXPECTED, key, "present but never added", invented, evidence)


def _lost_elements(key: Value, lost: Sequence[Operation], final_read: Operation, excused: int = 0) -> Finding:
    """Return the finding for elements that the final read missed. `excused` of them may be dequeued."""
    kind, what = Anomaly.LOST, "acknowledged and lost"
    if excused:
        kind, what = Anomaly.SOME_LOST, f"{len(lost) - excused} of these {what}"
    return _finding(kind, key, what, [add.value for add in lost], [*lost[:MAX_EVIDENCE], final_read])


def _finding(
    kind: Anomaly, key: Value, what: str, elements: Sequence[Value], evidence: Sequence[Operation]
) -> Finding:
    distinct = tuple(dict.fromkeys(evidence))
    return Finding(
        kind=kind,
        key=key,
        what=f"{what}: {format_values(elements)}",
        operations=distinct[: MAX_EVIDENCE + 1],
        count=len(elements),
        lists_elements=True,
    )
