"""Checks the histories of a bundle, and converts every checker's result to the form that the report shows."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from cutheal.execution.clock import monotonic
from cutheal.harness import checkers
from cutheal.harness.checkers import (
    Anomaly,
    BadOperation,
    Finding,
    LostWrite,
    Operation,
    Value,
    model_registry,
)
from cutheal.harness.checkers.acknowledged import explain_lost_write
from cutheal.harness.checkers.eventual.key_timeline import Step, key_timeline
from cutheal.harness.checkers.formatting import RETURNING, format_key, format_operation, format_value
from cutheal.harness.checkers.grouping import group_map_operations
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.linearizable import Counterexample, explain_counterexample
from cutheal.harness.checkers.linearization_search import OrderStep
from cutheal.harness.checkers.transactions import CYCLE_NAMES
from cutheal.harness.checkers.verdict import explain_finding, summarize_finding
from cutheal.output.excerpt import pluralize

BUDGET_REAL_S = 3.0
"""The default time limit per history. It is short because the user is waiting for the test to end."""

FALLBACK_MODELS = ("set", "ids", "holder", "counter")
"""The models to try for a history that no linearizability model supports."""

CYCLE_MEANINGS = {
    Anomaly.G0: "transactions interleaved their writes",
    Anomaly.G1C: "transactions each saw the other's writes",
    Anomaly.G_SINGLE: "a transaction saw only part of another",
    Anomaly.G_NONADJACENT: "transactions saw only part of each other",
    Anomaly.G2_ITEM: "transactions each missed the other's writes",
}
"""Plain descriptions for readers who do not know Adya's names."""

MAX_ORDER_STEPS = 200
"""How many steps from the end of a partial linearization, or of a key's timeline, the report lists."""

MAX_MARKED_STEPS = 3
"""How many of those steps the timeline highlights, in addition to the illegal operation."""

_LONG_JSON_LIST = re.compile(r"(\[[^,\]]+, [^,\]]+,)[^\]]{20,},( [^,\]]+\])")


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportFinding:
    """An anomaly, as the report shows it.

    Args:
        kind: The kind of anomaly.
        title: The label of its button.
        summary: Its part of the headline.
        text: The checker's full explanation.
        culprit: The operation that reveals it, such as a read that misses a write.
        operations: All operations that show it, the most telling one last.
        order: The longest partial linearization, if the anomaly is about linearizability.
        lost: An acknowledged write that was lost.
        lost_count: How many writes were lost.
        is_cycle: Whether the text calls the operations T1, T2 and so on.
        steps: What happened to the key, and what each node showed, if the model compares replicas.
    """

    kind: Anomaly
    title: str
    summary: str
    text: str
    culprit: Operation
    operations: tuple[Operation, ...]
    order: tuple[OrderStep, ...] = ()
    lost: Operation | None = None
    lost_count: int = 1
    is_cycle: bool = False
    steps: Sequence[Step] = ()


@dataclass(frozen=True, slots=True)
class Anomalies:
    """The findings in one history, and a sentence about the part that could not be checked."""

    findings: Sequence[ReportFinding] = ()
    incomplete: str | None = None


def find_anomalies(history: History, model: str | None, budget_real_s: float) -> Anomalies:
    """Check a history against a model, or by default against the first one that supports its operations."""
    if not history.operations:
        return Anomalies()
    if model is None:
        model = next(iter(model_registry.supporting_models(history.operations)), None)
    if model:
        return _check(model, history, budget_real_s)
    for fallback in FALLBACK_MODELS:
        with suppress(BadOperation):
            return _check(fallback, history, budget_real_s)
    return Anomalies()


def _check(model: str, history: History, budget_real_s: float) -> Anomalies:
    if problem := model_registry.why_masking_prevents(model, history):
        return Anomalies(incomplete=problem)
    deadline = monotonic() + budget_real_s
    result = model_registry.check_history(model, history, budget_real_s=budget_real_s)
    if isinstance(result, checkers.AcknowledgedResult):
        return Anomalies([_from_lost_write(lost) for lost in result.lost])
    if isinstance(result, checkers.Conclusion):
        # Lost updates go first. They are easy to understand, and other anomalies often follow from them.
        ordered = sorted(result.findings, key=lambda finding: finding.kind is not Anomaly.LOST_UPDATE)
        converted = [_from_finding(finding, model) for finding in ordered]
        return Anomalies(_with_steps(converted, history) if model == model_registry.EVENTUAL else converted)

    lost_writes = _lost_writes_by_key(history.operations) if result.counterexamples else {}
    findings = [
        _from_counterexample(counterexample, lost_writes.get(counterexample.key), model)
        for counterexample in result.counterexamples
    ]
    if result.undecided and monotonic() > deadline:
        keys = f"{len(result.undecided)} of {pluralize(result.keys, 'key')}"
        return Anomalies(findings, f"{keys} could not be checked within {budget_real_s:g} s")
    return Anomalies(findings)


def _with_steps(findings: Sequence[ReportFinding], history: History) -> list[ReportFinding]:
    subhistories = group_map_operations(history.operations)
    return [
        replace(finding, steps=key_timeline(history, subhistories[finding.culprit.key])[-MAX_ORDER_STEPS:])
        for finding in findings
    ]


def _lost_writes_by_key(operations: Sequence[Operation]) -> dict[Value, Operation]:
    try:
        return {lost.write.key: lost.write for lost in checkers.check_acknowledged(operations).lost}
    except BadOperation:  # The object is not a register or a map.
        return {}


def _from_counterexample(counterexample: Counterexample, lost: Operation | None, model: str) -> ReportFinding:
    key, stuck = format_key(counterexample.key), counterexample.stuck
    if stuck.f in RETURNING:
        source = f"from {stuck.node}" if stuck.node else f"by client {stuck.process}"
        expected, actual = format_value(counterexample.state), format_value(stuck.result)
        summary = f"{key} was {expected}, but {actual} was read {source}"
    else:
        summary = f"{key}: no order of its operations explains all responses"
    last_steps = counterexample.longest[-MAX_MARKED_STEPS:]
    return ReportFinding(
        kind=Anomaly.NOT_LINEARIZABLE,
        title=f"{key}: lost {format_value(lost.value)}" if lost else f"{key}: not linearizable as a {model}",
        summary=summary,
        text=explain_counterexample(counterexample),
        culprit=stuck,
        operations=(*(step.operation for step in last_steps), stuck),
        order=counterexample.longest[-MAX_ORDER_STEPS:],
        lost=lost,
    )


def _from_finding(finding: Finding, model: str) -> ReportFinding:
    title = _LONG_JSON_LIST.sub(r"\1 ...\2", summarize_finding(finding))  # The full text has the whole list.
    summary = title
    if finding.kind in CYCLE_MEANINGS:
        level = model.replace("-", " ")
        summary = f"{CYCLE_MEANINGS[finding.kind]}, which {level} forbids ({CYCLE_NAMES[finding.kind]})"
    # Such a finding names its nodes itself, and ends with the read that reveals it.
    ends_with_culprit = model in (model_registry.EVENTUAL, "deletes")
    nodes = dict.fromkeys(
        operation.serving_node for operation in finding.operations if operation.serving_node
    )
    if nodes and not ends_with_culprit:
        summary += f", on {' and '.join(nodes)}"
    # The operations of a loss are the lost writes, followed by the read that missed them.
    is_loss = finding.kind is Anomaly.LOST
    return ReportFinding(
        kind=finding.kind,
        title=title,
        summary=summary,
        text=explain_finding(finding),
        culprit=finding.operations[-1] if is_loss or ends_with_culprit else finding.operations[0],
        operations=finding.operations,
        lost=finding.operations[0] if is_loss else None,
        lost_count=finding.count,
        is_cycle=finding.is_cycle,
    )


def _from_lost_write(lost: LostWrite) -> ReportFinding:
    title = f"{format_key(lost.write.key)}: {format_operation(lost.write)}: acknowledged and lost"
    return ReportFinding(
        kind=Anomaly.LOST,
        title=title,
        summary=title,
        text=explain_lost_write(lost),
        culprit=lost.read,
        operations=(lost.write, lost.read),
        lost=lost.write,
    )
