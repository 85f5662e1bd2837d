"""Short phrases for client operations, as the headline and the timeline show them."""

import re

from cutheal.harness.checkers.formatting import RETURNING, format_value
from cutheal.harness.checkers.operation import ABSENT, Operation, Value

MAX_VALUE_LENGTH = 40

_BARE_WORD = re.compile(r"[\w.:/-]+")
_MICRO_OPERATION_LENGTH = 3
"""A step of a transaction is [function, key, value]."""


def describe_request(operation: Operation) -> str:
    """Return what a client requested, such as "write k1 = 5"."""
    if operation.f == "txn":
        return describe_transaction(operation.value)
    key = None if operation.key in (None, ABSENT) else _short(operation.key)
    if operation.value in (None, ABSENT):
        return f"{operation.f} {key}" if key else operation.f
    value = _short(operation.value)
    if not key:
        return f"{operation.f} {value}"
    if operation.f in ("write", "cas"):
        return f"{operation.f} {key} = {value}"
    return f"{operation.f} {value} to {key}"


def describe_effect(operation: Operation) -> str:
    """Return the function and the value that it wrote or read, such as "read 5"."""
    if operation.f == "delete" and {operation.value, operation.result} <= {None, ABSENT}:
        return operation.f
    shows_result = operation.f in RETURNING or operation.value is ABSENT
    return f"{operation.f} {_short(operation.result if shows_result else operation.value)}"


def describe_response(operation: Operation) -> str:
    """Return the response that a client received, such as "s1 acknowledged write k1 = 5"."""
    subject = operation.serving_node or f"client {operation.process}"
    has_result = operation.f in RETURNING or operation.result not in (ABSENT, None, operation.value)
    if operation.f == "txn" or not has_result:
        return f"{subject} acknowledged {describe_request(operation)}"
    return f"{subject} returned {_short(operation.result)} for {describe_request(operation)}"


def describe_transaction(steps: Value) -> str:
    """Return the steps of a transaction, such as "append 5 to x, read y"."""
    phrases = []
    for step in steps if type(steps) is tuple else ():
        if isinstance(step, tuple) and len(step) == _MICRO_OPERATION_LENGTH:
            f, key, value = step
            phrases.append(_describe_step(str(f), _short(key), value))
    return ", ".join(phrases) or format_value(steps)


def _describe_step(f: str, key: str, value: Value) -> str:
    if f in ("r", "read"):
        return f"read {key}" if value is None else f"read {key} = {format_value(value)}"
    if f == "append":
        return f"append {format_value(value)} to {key}"
    return f"write {key} = {format_value(value)}"


def _short(value: Value) -> str:
    """Format a value, without quotes if it is a single word, and abbreviated if it is long."""
    is_bare_word = isinstance(value, str) and _BARE_WORD.fullmatch(value)
    text = str(value) if is_bare_word else format_value(value)
    if len(text) <= MAX_VALUE_LENGTH:
        return text
    return f"{text[: MAX_VALUE_LENGTH // 2]} ... {text[-MAX_VALUE_LENGTH // 4 :]}"
