"""Tells what happened to one key: its changes, what each node showed, and the faults in between."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby, pairwise
from typing import NamedTuple

from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.eventual.legal_values import replicas_of
from cutheal.harness.checkers.history import FaultSpan, History
from cutheal.harness.checkers.models import value_written
from cutheal.harness.checkers.operation import Operation, Outcome, Value
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.output.excerpt import join_words

_OUTCOMES = {Outcome.OK: "acknowledged", Outcome.FAIL: "refused", Outcome.INFO: "outcome unknown"}


class Step(NamedTuple):
    """An event, or else a run of reads with what each node returned last."""

    time_ns: int
    event: str | None = None
    shown: Mapping[str, Value] = {}


def key_timeline(history: History, subhistory: Sequence[Operation]) -> list[Step]:
    """Return the steps from a key's first change to its last read. Reads without news share a step."""
    fault_steps: list[Step] = []
    since_ns, until_ns = subhistory[0].invoked_ns, subhistory[-1].invoked_ns
    earlier_loss_ns = _last_loss_before(subhistory[0], history)
    for fault in history.faults:
        if fault.until_ns is None or fault.until_ns > since_ns or fault.since_ns == earlier_loss_ns:
            fault_steps += [step for step in _steps_of_fault(fault, history) if step.time_ns < until_ns]
    steps = [*fault_steps, *_steps_of_operations(subhistory, [step.time_ns for step in fault_steps])]
    merged: list[Step] = []
    for step in sorted(steps, key=lambda step: step.time_ns):
        last = merged[-1].shown if merged else {}
        if not (last and step.shown):
            merged.append(step)
        elif all(last.get(node, value) == value for node, value in step.shown.items()):
            merged[-1] = merged[-1]._replace(shown={**last, **step.shown})
        else:
            merged.append(step._replace(shown={**last, **step.shown}))
    return merged


def narrate(history: History, subhistory: Sequence[Operation]) -> list[str]:
    """Return one phrase for each step that leads up to a key's final reads. Retries share a phrase."""
    steps = key_timeline(history, subhistory)
    replica_count = len(replicas_of(history))
    phrases: list[str] = []
    for step, following in pairwise(steps):
        values = set(step.shown.values())
        if step.event:
            phrases.append(step.event)
        elif len(step.shown) == replica_count and len(values) == 1:
            if phrases and phrases[-1] != "all nodes agree":
                phrases.append("all nodes agree")
        elif following.event and len(values) == 1:
            verb = "shows" if len(step.shown) == 1 else "show"
            phrases.append(f"{join_words(sorted(step.shown))} {verb} {describe_value(values.pop())}")
    runs = [(phrase, len(list(run))) for phrase, run in groupby(phrases)]
    return [phrase if count == 1 else f"{phrase} {count} times" for phrase, count in runs]


def _last_loss_before(operation: Operation, history: History) -> int | None:
    """Return when the operation's node last lost its data. That can break even keys that it creates later."""
    times_ns = [loss.time_ns for loss in history.losses if loss.node == operation.node]
    return max((time_ns for time_ns in times_ns if time_ns < operation.invoked_ns), default=None)


def _steps_of_operations(subhistory: Sequence[Operation], fault_times_ns: Sequence[int]) -> Iterator[Step]:
    shown: dict[str, Value] = {}
    previous: Operation | None = None
    for operation in subhistory:
        if operation.f != "read":
            yield from _steps_of_change(operation, _describe_gap(previous, operation, shown), fault_times_ns)
            if operation.outcome is not Outcome.FAIL:
                previous = operation
                shown.clear()
        elif operation.outcome is Outcome.OK:
            shown[operation.node] = operation.result
            yield Step(operation.invoked_ns, shown={operation.node: operation.result})


def _describe_gap(previous: Operation | None, change: Operation, shown: Mapping[str, Value]) -> str | None:
    """Return the time since a conflicting change. A store that orders changes by a clock depends on it."""
    if previous is None or previous.node == change.node:
        return None
    if change.node in shown and shown[change.node] == value_written(previous):
        return None
    if previous.returned_ns is not None and change.invoked_ns < previous.returned_ns:
        return "at the same time"
    gap_ms = (change.invoked_ns - (previous.returned_ns or previous.invoked_ns)) / 1e6
    if gap_ms >= 1000:
        return f"{gap_ms / 1000:.1f} s later"
    return f"{gap_ms:.0f} ms later" if gap_ms >= 10 else f"{gap_ms:.1f} ms later"


def _steps_of_change(change: Operation, gap: str | None, fault_times_ns: Sequence[int]) -> Iterator[Step]:
    """A change that was pending when a fault began or ended gets a second step for its response."""
    call = "delete" if change.f == "delete" else f"write {describe_value(change.value)}"

    def step(time_ns: int, *details: str | None) -> Step:
        listed = ", ".join(filter(None, details))
        return Step(time_ns, f"{change.node} {call}{f' ({listed})' if listed else ''}".lstrip())

    ended_ns = change.returned_ns or change.invoked_ns
    if any(change.invoked_ns < time_ns < ended_ns for time_ns in fault_times_ns):
        yield step(change.invoked_ns, gap, "sent")
        yield step(ended_ns, _OUTCOMES[change.outcome])
    else:
        yield step(
            change.invoked_ns, gap, None if change.outcome is Outcome.OK else _OUTCOMES[change.outcome]
        )


def _steps_of_fault(fault: FaultSpan, history: History) -> Iterator[Step]:
    match fault.facts:
        case FaultFacts(kind=FaultKind.PROCESS, nodes=[node], state="paused"):
            start, end = f"{node} is paused", f"{node} resumes"
        case FaultFacts(kind=FaultKind.PROCESS, nodes=[node], state=state):
            is_empty = (fault.since_ns, node) in history.wipes
            start, end = f"{node} is {state}", f"{node} restarts{' empty' if is_empty else ''}"
        case _:
            start = fault.name or fault.description
            overlaps = any(_is_active_cut(other, fault.until_ns) for other in history.faults)
            end = f"heal {start}" if overlaps or not fault.facts.cut else "heal"
    yield Step(fault.since_ns, start)
    if fault.until_ns is not None and fault.until_ns > fault.since_ns and not _stays_down(fault, history):
        yield Step(fault.until_ns, end)


def _stays_down(fault: FaultSpan, history: History) -> bool:
    """Return whether a node went from one state straight to another, as a dead one that is removed does."""
    following = (other.facts for other in history.faults if other.since_ns == fault.until_ns)
    return fault.facts.kind == FaultKind.PROCESS and any(
        facts.kind == FaultKind.PROCESS and facts.nodes == fault.facts.nodes for facts in following
    )


def _is_active_cut(fault: FaultSpan, time_ns: int | None) -> bool:
    if time_ns is None or not fault.facts.cut:
        return False
    return fault.since_ns < time_ns and (fault.until_ns is None or time_ns < fault.until_ns)
