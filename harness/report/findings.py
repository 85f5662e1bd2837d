"""What is wrong with a history, so that the page can show it in its place."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from cutheal.clock import monotonic
from cutheal.harness import checkers, questions
from cutheal.harness.checkers import MODELS, BadOperation, Finding, LostWrite, Operation, Value, explain
from cutheal.harness.checkers.linearizable import Counterexample, OrderStep
from cutheal.harness.excerpt import counted
from cutheal.harness.history import History

BUDGET_REAL_S = 3.0
"""For each history where nobody says more: somebody waits for the end of the test."""

TRIED = ("set", "ids", "holder", "counter")
"""Questions that are asked of a history whose operations no model has."""

LOST = "acknowledged and lost"
CIRCLES = {
    "G0": "transactions have mixed their writes",
    "G1c": "transactions have each seen the other",
    "G-single": "a transaction has seen only a part of another one",
    "G-nonadjacent": "transactions have seen only a part of each other",
    "G2-item": "transactions have each missed what the other wrote",
}
"""What the names of circles of transactions mean, for who does not know them."""

_HIDDEN = re.compile(r" and ([\d,]+) more$")
_LIST = re.compile(r"(\[[^,\]]+, [^,\]]+,)[^\]]{20,},( [^,\]]+\])")
ORDER_MAX = 200
"""Last operations of an order that are told."""
STEPS_MAX = 3
"""Last operations of an order that are marked besides the one that does not fit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoryFinding:
    """One thing that is wrong.

    Args:
        culprit: the operation that shows it, such as the read that misses something.
        said: what a person would say, as far as it can be said in one.
        text: all of it.
        operations: that show it, the one that tells most last.
        order: the one that explains most; of linearizability alone.
        gone: what was acknowledged, and is not there any more.
        gone_count: how many there are of these.
        is_circle: whether the text calls the operations T1, T2 and so on.

    """

    title: str
    said: str
    text: str
    culprit: Operation
    operations: tuple[Operation, ...]
    order: tuple[OrderStep, ...] = ()
    gone: Operation | None = None
    gone_count: int = 1
    is_circle: bool = False


Judged = tuple[Sequence[StoryFinding], str]
"""What is wrong with a history, and what was not found out."""


def judge(history: History, model: str | None, budget_real_s: float) -> Judged:
    """Judge a history.

    Args:
        model: a name that `cutheal check --model` knows; None: the first that has all operations.
        budget_real_s: when it ends, what is not decided stays so.

    """
    operations = history.operations
    if not operations:
        return [], ""
    if model is None:
        model = next((name for name in MODELS if not any(map(MODELS[name].objection, operations))), None)
    if model:
        return _judged_as(model, history, budget_real_s)
    for name in TRIED:
        with suppress(BadOperation):
            return _judged_as(name, history, budget_real_s)
    return [], ""


def _judged_as(name: str, history: History, budget_real_s: float) -> Judged:
    until = monotonic() + budget_real_s
    answer = questions.judge(name, history, budget_real_s=budget_real_s)
    if isinstance(answer, checkers.LostJudgement):
        return [_lost(one) for one in answer.lost], ""
    if isinstance(answer, checkers.Conclusion):
        return [_answered(found, name) for found in sorted(answer.findings, key=_is_less_telling)], ""
    lost = _lost_by_key(history.operations) if answer.counterexamples else {}
    found = [_without_order(one, lost.get(one.key), name) for one in answer.counterexamples]
    late = f"{counted(len(answer.undecided), 'key')} of {answer.keys} not judged within {budget_real_s:g} s"
    return found, late if answer.undecided and monotonic() > until else ""


def _without_order(found: Counterexample, gone: Operation | None, model: str) -> StoryFinding:
    what = f"lost {explain.in_words(gone.value)}" if gone else f"not linearizable as a {model}"
    return StoryFinding(
        title=f"{explain.object_name(found.key)}: {what}",
        said=_said(found),
        text=explain.explained(found),
        culprit=found.stuck,
        operations=(*(step.operation for step in found.longest[-STEPS_MAX:]), found.stuck),
        order=found.longest[-ORDER_MAX:],
        gone=gone,
    )


def _lost_by_key(operations: Sequence[Operation]) -> dict[Value, Operation]:
    """Return which acknowledged write of a key is not there at the end."""
    with suppress(BadOperation):  # of an object that is no register
        return {one.write.key: one.write for one in checkers.check_acknowledged(operations).lost}
    return {}


def _said(found: Counterexample) -> str:
    """Return what a client was told, beside what it should have been."""
    stuck, name = found.stuck, explain.object_name(found.key)
    by = f" from {stuck.node}" if stuck.node else f" by client {stuck.process}"
    if stuck.f not in explain.RETURNING:
        return f"{name}: no order of its operations explains all answers"
    return f"{name} was {explain.in_words(found.state)}, and {explain.in_words(stuck.result)} was read{by}"


def _is_less_telling(found: Finding) -> bool:
    """Of transactions, a lost update is what people know; the others are often what it has led to."""
    return not found.what.startswith("lost update")


def _answered(found: Finding, question: str) -> StoryFinding:
    is_lost = found.what.startswith(f"{LOST}: ")
    first, *others = found.operations
    hidden = _HIDDEN.search(found.what)
    nodes = list(dict.fromkeys(one.node for one in found.operations))
    name = found.what.partition(": ")[0]
    plainly = CIRCLES.get(name.partition(",")[0]) if found.is_circle else None
    title = _LIST.sub(r"\1 ...\2", explain.finding_line(found))  # all of a long list is in the text below
    said = f"{plainly}, which {question.replace('-', ' ')} forbids ({name})" if plainly else title
    return StoryFinding(
        title=title,
        said=said + (f", at {' and '.join(nodes)}" if any(nodes) else ""),
        text=explain.explained_finding(found),
        culprit=found.operations[-1] if is_lost else first,  # which has looked for them
        operations=found.operations,
        gone=first if is_lost else None,
        gone_count=len(others) + (int(hidden[1].replace(",", "")) if hidden else 0),
        is_circle=found.is_circle,
    )


def _lost(lost: LostWrite) -> StoryFinding:
    title = f"{explain.object_name(lost.write.key)}: {explain.operation_text(lost.write)}: {LOST}"
    return StoryFinding(
        title=title,
        said=title,
        text=explain.explained_loss(lost),
        culprit=lost.read,
        operations=(lost.write, lost.read),
        gone=lost.write,
    )
