"""Condenses pytest's report of a failure into one line.

For example, "AssertionError: assert 3 == 5" from the statement `assert len(rows) == 5` becomes
"len(rows) was 3, expected 5". Only pytest's own output and the test's source are parsed here. What cutheal
knows about its own exceptions arrives as `FailureFacts`.
"""

import ast
import re
from textwrap import dedent

from cutheal.outcomes.failure_facts import FailureFacts, TimedOutWait

MAX_LENGTH = 160
"""The longest reason, in characters."""

_SUBJECT_LENGTH = 60
"""How much of a reason may say what was awaited. The rest is for what was seen."""

_CHAIN_SEPARATOR = re.compile(r"^(?:During handling of|The above exception was).*:$", re.MULTILINE)
_MODULE_PREFIX = re.compile(r"^(?:[A-Za-z_]\w*\.)+(?=[A-Z]\w*(?::|$))")
"""The module that pytest prints in front of the name of an exception."""

_SELF_EXPLANATORY = (
    "AssertionError",
    "ConditionNotMet",
    "Failed",
    "NodeDied",
    "NotReached",  # Early bundles have `ConditionNotMet` under this name.
    "NotRecovered",
    "ProcessDied",
)
"""Exceptions whose name adds nothing to their message."""

_CHECKER_CALL = re.compile(
    r"^(?:>|E +(?:assert|AssertionError|\+)).*(?:\bcheck_[a-z]|\brequire\(|verdict)",
    re.MULTILINE | re.IGNORECASE,
)
"""A checker in the failing source line, or in pytest's explanation of an assertion."""

_DEFAULT_SERVICE_PREFIX = "public##DEFAULT_GROUP@@"
"""The default namespace and group in the key of a nodecore service."""

_WAIT_METHODS = ("wait_until", "until")


def failure_reason(error: str, facts: FailureFacts, statement: str = "", speed: float = 1.0) -> str:
    """Return one line that says why a test failed. It is empty if there is no error.

    Args:
        error: pytest's full report of the failure.
        facts: What cutheal knows about the exception.
        statement: The source of the statement that failed.
        speed: The time dilation factor. Durations are shown on the nodes' clock.
    """
    message = exception_message(error)
    if not message:
        return ""
    statement = statement.strip()
    if facts.node_exit:
        reason = facts.node_exit.summary
    elif facts.wait:
        reason = _explain_wait(facts.wait, facts.divergence, statement, speed)
    elif facts.divergence:
        own_message = None if message[0].startswith("assert ") else message[0].rstrip(":")
        if own_message:
            reason = f"{facts.divergence}; {own_message}"
        else:
            reason = _with_subject(facts.divergence, _asserted_in(statement), MAX_LENGTH)
    else:
        reason = _explain_comparison(message[0], statement) or message[0].rstrip(":")
    parts = [reason, facts.client_errors] if facts.client_errors else [reason]
    return "; ".join(map(_truncate, parts))


def mentions_checker(error: str) -> bool:
    """Return whether the assertion in pytest's report is about the result of a checker."""
    return _CHECKER_CALL.search(error) is not None


def error_lines(error: str) -> list[str]:
    """Return the lines of pytest's report that describe the exception, which pytest marks with "E"."""
    lines = error.strip().splitlines()
    marked = [line[1:] for line in lines if line.startswith("E ")]
    if marked:
        return dedent("\n".join(marked)).splitlines()
    is_native_traceback = error.startswith("Traceback")
    return lines[-1:] if is_native_traceback else lines


def exception_message(error: str) -> list[str]:
    """Return the lines of the most informative exception in a chain, without a redundant class name."""
    chain = _CHAIN_SEPARATOR.split(error)
    lines = error_lines(chain[-1])
    if lines and len(lines[0]) > MAX_LENGTH:
        # Libraries often wrap a short root cause in a long message.
        lines = error_lines(chain[0])
    if not lines:
        return []
    first, *rest = (line.strip() for line in lines)
    first = _MODULE_PREFIX.sub("", first)
    class_name, separator, text = first.partition(": ")
    if separator and class_name in _SELF_EXPLANATORY:
        first = text
    return [first, *rest]


def _truncate(text: str, length: int = MAX_LENGTH) -> str:
    return text if len(text) <= length else f"{text[: length - 3]}..."


def _with_subject(difference: str, subject: str | None, length: int) -> str:
    """Add the code whose value differs, as far as there is room. A difference may name only an index."""
    room = length - len(f"{difference}, in ")
    if subject is None or room <= len("..."):
        return _truncate(difference, length)
    return f"{difference}, in {_truncate(subject, room)}"


def _asserted_in(statement: str) -> str | None:
    assertion = next(iter(_parse(statement).body), None)
    return _source_of(assertion.test, statement) if isinstance(assertion, ast.Assert) else None


def _explain_wait(wait: TimedOutWait, divergence: str | None, statement: str, speed: float) -> str:
    duration = f"{wait.waited_real_s * speed:.1f} s"
    call = _find_wait_call(statement)
    subject = _subject_of(call.args[0], statement) if call and call.args else None
    if divergence:
        ending = f" (waited {duration})"
        difference = divergence.removeprefix(_DEFAULT_SERVICE_PREFIX)
        return _with_subject(difference, subject, MAX_LENGTH - len(ending)) + ending
    if call is None or len(call.args) < 2:
        condition = _truncate(wait.condition, _SUBJECT_LENGTH)
        return f"{condition}: timed out after {duration}; last seen: {wait.last_seen}"
    ending = f" after {duration}"
    seen = _truncate(f"{subject} was {wait.last_seen}", MAX_LENGTH - len(ending) - len("..."))
    return f"{seen}{ending}, expected {_source_of(call.args[1], statement)}"


def _subject_of(observed: ast.expr, statement: str) -> str:
    expression = observed.body if isinstance(observed, ast.Lambda) else observed
    return _truncate(_source_of(expression, statement), _SUBJECT_LENGTH)


def _explain_comparison(message: str, statement: str) -> str | None:
    """Explain a failed `assert left == right`. Return None unless pytest shows both sides unambiguously."""
    assertion = next(iter(_parse(statement).body), None)
    if not isinstance(assertion, ast.Assert) or not message.startswith("assert "):
        return None
    comparison = assertion.test
    if not isinstance(comparison, ast.Compare) or isinstance(comparison.left, ast.Constant):
        return None
    operator = _operator_symbol(comparison.ops[0])
    sides = message.removeprefix("assert ").split(f" {operator} ")
    if len(sides) != 2:
        return None
    actual, expected = sides
    if operator != "==":
        expected = f"{operator} {expected}"
    return f"{_source_of(comparison.left, statement)} was {actual}, expected {expected}"


def _operator_symbol(operator: ast.cmpop) -> str:
    # `ast` cannot unparse an operator alone, so unparse "0 <operator> 0".
    zero = ast.Constant(0)
    return ast.unparse(ast.Compare(zero, [operator], [zero])).strip("0 ")


def _parse(statement: str) -> ast.Module:
    """Parse a statement. The tree is empty if the text is only a fragment."""
    try:
        return ast.parse(statement)
    except SyntaxError, ValueError:
        return ast.Module([], [])


def _find_wait_call(statement: str) -> ast.Call | None:
    for node in ast.walk(_parse(statement)):
        if isinstance(node, ast.Call) and getattr(node.func, "attr", None) in _WAIT_METHODS:
            return node
    return None


def _source_of(expression: ast.expr, statement: str) -> str:
    """Return an expression as its author wrote it, on one line."""
    source = ast.get_source_segment(statement, expression) or ast.unparse(expression)
    return " ".join(source.split())
