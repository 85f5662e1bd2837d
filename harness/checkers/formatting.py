"""Formats values and operations for the messages of checkers.

Messages put what differs first, so that it survives when pytest or a terminal truncates the line.
"""

from collections.abc import Callable, Iterable, Sequence

from cutheal.harness.checkers.operation import ABSENT, Operation, Outcome, Value
from cutheal.output.excerpt import printable

MAX_LISTED = 10
"""How many values or findings a message lists. The rest are counted."""

MAX_LINE_LENGTH = 200
"""The longest one-line summary. pytest shows at most 240 characters of an object in an assertion."""

MAX_VALUE_LENGTH = 120

RETURNING = ("read", "get", "dequeue", "receive")
"""Functions whose result is meaningful even when it is null."""

_OUTCOME_LABELS = {Outcome.FAIL: "failed", Outcome.INFO: "indeterminate"}


def format_value(value: Value) -> str:
    """Format a value as JSON, the way it appears in a history."""
    if value is None:
        return "null"
    if isinstance(value, tuple):
        return f"[{', '.join(map(format_value, value))}]"
    if isinstance(value, frozenset):
        pairs = sorted(f"{format_value(name)}: {format_value(member)}" for name, member in value)
        return f"{{{', '.join(pairs)}}}"
    if isinstance(value, str):
        escaped = value.replace("\\", "\\\\").replace('"', '\\"')
        return f'"{printable(escaped)}"'
    return str(value)


def abbreviate(value: Value) -> str:
    """Format a value, and keep only the beginning and the end if it is long."""
    text = format_value(value)
    if len(text) <= MAX_VALUE_LENGTH:
        return text
    half = MAX_VALUE_LENGTH // 2
    return f"{text[:half]} ... {text[-half:]}"


def format_values(values: Iterable[Value]) -> str:
    """Format the first few values and count the rest, as in "3, 5 and 7 more"."""
    every = list(values)
    text = ", ".join(map(abbreviate, every[:MAX_LISTED]))
    omitted = len(every) - MAX_LISTED
    return f"{text} and {omitted:,} more" if omitted > 0 else text


def format_key(key: Value) -> str:
    """Name the object that a key identifies. A history without keys has only one object."""
    return "the object" if key is ABSENT else f"key {abbreviate(key)}"


def format_operation(operation: Operation) -> str:
    """Format an operation, as in `write 5 (process 3 on s1, events 10-14)`."""
    succeeded = operation.outcome is Outcome.OK
    # The result of a transaction repeats its steps, with the reads filled in.
    argument = operation.result if operation.f == "txn" and succeeded else operation.value
    call = operation.f if argument in (None, ABSENT) else f"{operation.f} {abbreviate(argument)}"
    if succeeded and (operation.f in RETURNING or operation.result not in (None, ABSENT, argument)):
        call += f" -> {abbreviate(operation.result)}"

    on_node = f" on {operation.serving_node}" if operation.serving_node else ""
    end = "?" if operation.returned is None else operation.returned
    details = [f"process {operation.process}{on_node}", f"events {operation.invoked}-{end}"]
    if not succeeded:
        details.append(_OUTCOME_LABELS.get(operation.outcome, _OUTCOME_LABELS[Outcome.INFO]))
    return printable(f"{call} ({', '.join(details)})")


def one_line_summary(verdict: str, details: Sequence[str]) -> str:
    """Return the verdict and the first detail on one line. This is the `repr` of every result."""
    line = details[0].replace("\n", " ")
    if len(line) > MAX_LINE_LENGTH:
        line = line[: MAX_LINE_LENGTH - 3] + "..."
    others = f" (and {len(details) - 1:,} more)" if len(details) > 1 else ""
    return f"{verdict}: {line}{others}"


def explain_first[T](anomalies: Sequence[T], explain: Callable[[T], str]) -> list[str]:
    """Explain the first few anomalies, and add a line that counts the rest."""
    texts = [explain(anomaly) for anomaly in anomalies[:MAX_LISTED]]
    omitted = len(anomalies) - MAX_LISTED
    return [*texts, f"and {omitted:,} more"] if omitted > 0 else texts
