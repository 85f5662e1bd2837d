"""The registry of models: the checker behind each name that `--model` and `cluster.check` accept."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from cutheal.execution.clock import monotonic
from cutheal.files.bundle_files import PRIVATE
from cutheal.harness import checkers
from cutheal.harness.checkers import MODELS, BadOperation, Conclusion, Finding, Operation
from cutheal.harness.checkers.availability import RequestsByNode
from cutheal.harness.checkers.eventual.checker import check_eventual
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.transactions import ISOLATIONS
from cutheal.harness.checkers.verdict import conclude
from cutheal.output.masking import PSEUDONYM

BUDGET_REAL_S = 60.0
"""The default time limit for a linearizability search."""

ANY_SUCCESS = 1e-9
"""The default success rate for "availability": one successful operation is enough."""

ACKNOWLEDGED = "acknowledged"
EVENTUAL = "eventual"

_HISTORY_FILE_NAME = re.compile(r"history-([a-z-]*[a-z])(-\d+)?\.jsonl$")


@dataclass(frozen=True, slots=True)
class PropertyModel:
    """A model that checks one property of a history, without searching for a linearization.

    Args:
        help: The functions that it supports and the property that it checks, for `--help`.
        passed: The message for the verdict yes.
        check: The checker. Its second argument is `--bound`, or None if that was not given.
    """

    help: str
    passed: str
    check: Callable[[History, float | None], Conclusion]


def _isolation_model(isolation: str) -> PropertyModel:
    return PropertyModel(
        "txn with append, w and r steps: no anomaly that this isolation level forbids",
        f"the transactions satisfy {isolation}",
        lambda history, _: checkers.check_transactions(history.operations, isolation),
    )


def _check_bank(history: History, total: float | None) -> Conclusion:
    if total is not None and total % 1:
        raise BadOperation(f"--bound: expected the total of all accounts as an integer, got {total:g}")
    return checkers.check_bank(history.operations, total=None if total is None else int(total))


def _check_availability(history: History, at_least: float | None) -> Conclusion:
    """Check the period of each fault. Unless the fault is a partition, each node is a side of its own."""
    if at_least is None:
        at_least = ANY_SUCCESS
    if not 0 < at_least <= 1:
        raise BadOperation(
            f"--bound: expected a success rate above 0 and up to 1, such as 0.9, got {at_least:g}"
        )
    nodes = sorted({operation.node for operation in history.operations if operation.node})
    if not nodes or not history.faults:
        return conclude(0, [], "the history has no fault, or no operation names its node")
    requests = RequestsByNode(history.operations)
    checked = 0
    findings: list[Finding] = []
    reasons = []
    success_rates: dict[str, float] = {}
    for fault in history.faults:
        sides = [set(side) for side in fault.facts.sides] or [{node} for node in nodes]
        result = requests.check(sides, fault.since_ns, fault.until_ns, at_least)
        checked += result.checked
        during = f" during {fault.description}"
        findings += [replace(finding, what=finding.what + during) for finding in result.findings]
        if result.open:
            reasons.append(result.open)
        success_rates |= {f"{fault.description}: {side}": rate for side, rate in result.figures.items()}
    return conclude(checked, findings, "; ".join(reasons) or None, success_rates)


PROPERTY_MODELS: Mapping[str, PropertyModel] = {
    "set": PropertyModel(
        "add, read: every acknowledged element is present exactly once",
        "every acknowledged element is present exactly once",
        lambda history, _: checkers.check_set(history.operations),
    ),
    "delivery": PropertyModel(
        "enqueue, dequeue: exactly-once delivery, in any order",
        "every element was delivered exactly once",
        lambda history, _: checkers.check_queue(history.operations),
    ),
    "at-least-once": PropertyModel(
        "enqueue, dequeue: at-least-once delivery",
        "every element was delivered",
        lambda history, _: checkers.check_queue(history.operations, may_repeat=True),
    ),
    "ids": PropertyModel(
        "generate: IDs are unique",
        "no ID was generated twice",
        lambda history, _: checkers.check_unique_ids(history.operations),
    ),
    "counter": PropertyModel(
        "add, read: every read returns a possible sum",
        "every read returned a possible sum",
        lambda history, _: checkers.check_counter(history.operations),
    ),
    "holder": PropertyModel(
        "acquire, release: at most one lock holder or leader at a time",
        "there was at most one holder at any time",
        lambda history, _: checkers.check_one_holder(history.operations),
    ),
    "fencing": PropertyModel(
        "acquire, use, release: fencing tokens increase, and stale ones are rejected",
        "each holder got a higher token, and no stale token was accepted",
        lambda history, _: checkers.check_fencing(history.operations),
    ),
    "bank": PropertyModel(
        "transfer, read: the total of all accounts is constant, and equals --bound if that is given",
        "no money was created or lost",
        _check_bank,
    ),
    "sessions": PropertyModel(
        "write, delete, read: read-your-writes and monotonic reads for each client",
        "every client read its own writes, and its reads were monotonic",
        lambda history, _: checkers.check_sessions(history.operations),
    ),
    "deletes": PropertyModel(
        "write, delete, read: deleted values do not reappear, and no final read returns one",
        "no deleted value reappeared",
        lambda history, _: checkers.check_deletes(history.operations),
    ),
    EVENTUAL: PropertyModel(
        "write, delete, read: all nodes end with one value, from a write that nothing has replaced",
        "the nodes agree, with every acknowledged write and without any deleted value",
        lambda history, _: check_eventual(history),
    ),
    "staleness": PropertyModel(
        "write, delete, read: no value is read more than --bound seconds after it was overwritten",
        "no read was staler than allowed",
        lambda history, bound: checkers.check_staleness(history.operations, at_most_real_s=bound or 0.0),
    ),
    "availability": PropertyModel(
        "any function: during each fault, each side reaches the success rate --bound, such as 0.9",
        "each side was available during each fault",
        _check_availability,
    ),
    **{isolation: _isolation_model(isolation) for isolation in ISOLATIONS},
}

MODEL_NAMES = (*MODELS, ACKNOWLEDGED, *PROPERTY_MODELS)


def model_from_file_name(history: Path) -> str | None:
    """Return the model that a history's file name specifies, such as "set" for `history-set.jsonl`."""
    match = _HISTORY_FILE_NAME.search(history.name)
    return match[1] if match and match[1] in MODEL_NAMES else None


def check_history(
    name: str, history: History, bound: float | None = None, budget_real_s: float = BUDGET_REAL_S
) -> Conclusion | checkers.AcknowledgedResult | checkers.LinearizabilityResult:
    """Check a history against the model of this name. A linearizability search stops after the budget."""
    if name in PROPERTY_MODELS:
        return PROPERTY_MODELS[name].check(history, bound)
    if name not in MODELS:
        return checkers.check_acknowledged(history.operations)
    deadline = monotonic() + budget_real_s
    return checkers.check_linearizable(
        history.operations, MODELS[name], is_out_of_time=lambda: monotonic() > deadline
    )


def supporting_models(operations: Sequence[Operation]) -> list[str]:
    """Return the names of the linearizability models that support all of these operations."""
    return [name for name, model in MODELS.items() if not any(map(model.objection, operations))]


def why_masking_prevents(model: str, history: History) -> str | None:
    """Return why a bundle's history cannot be checked. Only "text" needs more of values than equality."""
    if model != "text" or not any(operation.f == "append" for operation in history.operations):
        return None
    if any(PSEUDONYM.search(f"{operation.value} {operation.result}") for operation in history.operations):
        return f"secrets in the values are masked; check the original in the bundle's directory {PRIVATE}/"
    return None
