"""What the checkers say, in words: values, operations, and what is wrong with them.

Invariant: what differs comes first, so that whoever cuts a text at its end does not cut that.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar

from cutheal.harness.checkers.operation import ABSENT, Operation, Outcome, Value
from cutheal.harness.excerpt import counted, printable

if TYPE_CHECKING:
    from cutheal.harness.checkers.acknowledged import LostWrite
    from cutheal.harness.checkers.linearizable import Counterexample
    from cutheal.harness.checkers.verdict import Finding

T = TypeVar("T")

SHOWN_MAX = 12
"""Operations of an order that are shown: its last ones."""

FOUND_MAX = 10
"""Things that are wrong that are told; the others are counted."""

LINE_MAX = 200
"""Characters of an answer on one line: pytest shows no more than 240 of what stands in an assertion."""

LONG = 120
"""Characters of a value that are shown: its beginning and its end."""

RETURNING = ("read", "get", "dequeue", "receive")
"""What returns something even when that is null."""


def explained(counterexample: "Counterexample") -> str:
    """Return lines for people: the end of the longest order, what was open, and what does not fit."""
    longest, stuck = counterexample.longest, counterexample.stuck
    hidden = len(longest) - SHOWN_MAX
    lines = [
        f"{object_name(counterexample.key)}: no order explains {counted(counterexample.total, 'operation')}; "
        f"{counterexample.ordered} can be ordered{', these last' if hidden > 0 else ''}:",
        *([f"    ... {hidden} before"] if hidden > 0 else [f"    at first {_short(counterexample.begin)}"]),
        *(
            f"    {operation_text(step.operation)}; then {_short(step.state)}"
            for step in longest[-SHOWN_MAX:]
        ),
        f"  cannot come next, where it is {_short(counterexample.state)}:",
        f"    {operation_text(stuck)}",
    ]
    if counterexample.tried:
        lines.append("  and no order of these before it helps:")
        lines += [f"    {operation_text(other)}" for other in counterexample.tried[:SHOWN_MAX]]
    return "\n".join(lines)


def misfit(found: "Counterexample") -> str:
    """Return on one line what has no place in any order, and what its object is when it should have one."""
    return f"{object_name(found.key)}: {operation_text(found.stuck)}, where it is {_short(found.state)}"


def explained_loss(lost: "LostWrite") -> str:
    """Return a sentence for people: what was acknowledged, and what is there instead."""
    if lost.instead is not None:
        found = f"{_short(lost.found)}, of before: {operation_text(lost.instead)}"
    elif lost.found is None:
        found = "null, as before any write"
    else:
        found = f"{_short(lost.found)}, which nobody wrote"
    return (
        f"{object_name(lost.write.key)}: lost: {operation_text(lost.write)}; "
        f"at the end it is {found}; read by {operation_text(lost.read)}"
    )


def explained_finding(found: "Finding") -> str:
    """Return lines for people: what is wrong, and the operations that show it."""
    names = [f"T{place}: " if found.is_circle else "" for place in range(1, len(found.operations) + 1)]
    shown = (f"    {name}{operation_text(one)}" for name, one in zip(names, found.operations, strict=True))
    return "\n".join([f"{finding_line(found)}:", *shown])


def finding_line(found: "Finding") -> str:
    """Return where something is wrong, and what."""
    where = "" if found.key is ABSENT else f"{object_name(found.key)}: "
    return where + printable(found.what)


def on_a_line(verdict: str, texts: Iterable[str]) -> str:
    """Return an answer as an assertion shows it: the verdict, and the first thing that is to say."""
    first, *others = [*texts, ""]
    more = f" (and {len(others) - 1:,} more)" if len(others) > 1 else ""
    line = first.replace("\n", " ")
    return f"{verdict}: {line if len(line) <= LINE_MAX else line[: LINE_MAX - 3] + '...'}{more}"


def told(found: Iterable[T], explain: Callable[[T], str]) -> list[str]:
    """Return each of the first things in words, and how many there are besides."""
    every = list(found)
    hidden = len(every) - FOUND_MAX
    return [*map(explain, every[:FOUND_MAX]), *([f"and {hidden:,} more"] if hidden > 0 else [])]


def listed(values: Iterable[Value]) -> str:
    """Return values with commas between them, the first ones where there are many: "3, 5 and 7 more"."""
    every = list(values)
    hidden = len(every) - FOUND_MAX
    return ", ".join(map(_short, every[:FOUND_MAX])) + (f" and {hidden:,} more" if hidden > 0 else "")


def operation_text(operation: Operation) -> str:
    """Return one operation with its process and its events: `write 5 by 3 at s1, events 10-14`."""
    end = "?" if operation.returned is None else operation.returned
    if operation.f == "txn" and operation.outcome is Outcome.OK:
        operation = replace(operation, value=operation.result)  # what was read stands where it was asked for
    what = operation.f if operation.value in (None, ABSENT) else f"{operation.f} {_short(operation.value)}"
    known = operation.outcome is Outcome.OK
    returns = known and (operation.f in RETURNING or operation.result not in (None, ABSENT, operation.value))
    result = f" -> {_short(operation.result)}" if returns else ""
    outcome = {Outcome.OK: "", Outcome.FAIL: ", refused"}.get(operation.outcome, ", outcome unknown")
    node = f" at {operation.node}" if operation.node else ""
    by = f"{operation.process}{node}, events {operation.invoked}-{end}{outcome}"
    return printable(f"{what}{result} by {by}")


def in_words(value: Value) -> str:
    """Return a value as it stands in the history."""
    if value is None:
        return "null"
    if isinstance(value, tuple):
        return f"[{', '.join(map(in_words, value))}]"
    if isinstance(value, frozenset):
        pairs = sorted(f"{in_words(name)}: {in_words(part)}" for name, part in value)
        return f"{{{', '.join(pairs)}}}"
    if isinstance(value, str):
        quoted = value.replace("\\", "\\\\").replace('"', '\\"')
        return f'"{printable(quoted)}"'
    return str(value)


def object_name(key: Value) -> str:
    """Return how the object of a key is called."""
    return "the object" if key is ABSENT else f"key {_short(key)}"


def _short(value: Value) -> str:
    text = in_words(value)
    return text if len(text) <= LONG else f"{text[: LONG // 2]} ... {text[-LONG // 2 :]}"
