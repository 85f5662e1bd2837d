"""Finds the `try` and `with` blocks around a line, which decide what becomes of an error that it raises."""

import ast
import linecache
import re
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import count
from typing import NamedTuple

from cutheal.harness.sweep.recording.call_sites import Location

_UNRELATED_EXCEPTION = re.compile(
    r"(Key|Value|Type|Attribute|Index|Import|Integrity|Validation|Decode|Assertion|Cancelled)Error$"
    r"|DoesNotExist$|Found(Error)?$|Returned$|Denied$|StopIteration$|Http404$|HTTPException$"
)
_KNOWN_MANAGER = re.compile(
    r"\b(atomic|begin|closing|open|suppress)$|\.(cursor|connect|pipeline|transaction)$"
)
"""The context managers of libraries. Any other may handle an error, depending on the data."""
_BLOCKS = ("body", "orelse", "finalbody", "handlers", "cases")


class Guard(NamedTuple):
    """A block that sees an error.

    Attributes:
        position: Its number among the blocks of its function, which survives edits elsewhere.
        handler_line: The line that may catch a server's error and not pass it on, if there is one.
        has_branch: Whether it is an unknown context manager, or has a handler with a condition.
        is_suppress: Whether it is a `suppress` block, for any kind of error.

    """

    position: int
    handler_line: int | None
    has_branch: bool = False
    is_suppress: bool = False


def guards_at(filename: str, line: int) -> tuple[Guard, ...]:
    """Return the blocks around a line within its function, innermost first."""
    return _guards_by_line(filename).get(line, ())


def may_handle_error(location: Location) -> bool:
    """Return whether a frame may do anything with a server's error other than pass it on."""
    guards = guards_at(location.filename, location.frame.line)
    return any(guard.handler_line or guard.has_branch for guard in guards)


def is_in_handler(filename: str, line: int) -> bool:
    """Return whether a line is in the body of an `except` clause."""
    return any(line in lines for lines in _handler_bodies(filename))


@cache
def _handler_bodies(filename: str) -> list[range]:
    handlers = (node for node in ast.walk(_parse(filename)) if isinstance(node, ast.ExceptHandler))
    return [range(handler.lineno, (handler.end_lineno or 0) + 1) for handler in handlers]


@cache
def _guards_by_line(filename: str) -> dict[int, tuple[Guard, ...]]:
    by_line: dict[int, tuple[Guard, ...]] = {}
    _visit(_parse(filename).body, (), count(), by_line)
    return by_line


def _parse(filename: str) -> ast.Module:
    try:
        return ast.parse("".join(linecache.getlines(filename)))
    except SyntaxError, ValueError:  # The file has changed, or is a template.
        return ast.Module([], [])


def _visit(
    nodes: list[ast.stmt],
    guards: tuple[Guard, ...],
    positions: Iterator[int],
    by_line: dict[int, tuple[Guard, ...]],
) -> None:
    for node in nodes:
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        if guards and hasattr(node, "lineno"):
            lines = range(node.lineno, (node.end_lineno or node.lineno) + 1)
            by_line.update(dict.fromkeys(lines, () if is_function else guards))
        if is_function:
            _visit(vars(node)["body"], (), count(), by_line)
            continue
        for name in _BLOCKS:
            is_guarded = name == "body" and isinstance(node, ast.Try | ast.TryStar | ast.With | ast.AsyncWith)
            inner = (_guard(next(positions), node), *guards) if is_guarded else guards
            if is_guarded and inner[0].handler_line == node.lineno:  # `with suppress(...), connect():`
                by_line[node.lineno] = inner
            _visit(getattr(node, name, []), inner, positions, by_line)


def _guard(position: int, node: ast.stmt) -> Guard:
    if isinstance(node, ast.With | ast.AsyncWith):
        calls = [item.context_expr for item in node.items if isinstance(item.context_expr, ast.Call)]
        suppressed = [call.args for call in calls if "suppress" in ast.unparse(call.func)]
        is_handler = any(not types or _may_include_error(types) for types in suppressed)
        known = [call for call in calls if _KNOWN_MANAGER.search(ast.unparse(call.func))]
        return Guard(
            position,
            node.lineno if is_handler else None,
            has_branch=len(known) < len(node.items),
            is_suppress=bool(suppressed),
        )
    handlers = list(filter(_may_catch_error, vars(node)["handlers"]))
    handler = next(filter(_may_keep_error, handlers), None)
    parts = (part for clause in handlers for part in ast.walk(clause))
    has_branch = any(isinstance(part, ast.If | ast.IfExp | ast.Match) for part in parts)
    return Guard(position, handler.lineno if handler else None, has_branch)


def _may_keep_error(handler: ast.ExceptHandler) -> bool:
    last = handler.body[-1]
    if isinstance(last, ast.Raise) and (last.exc is None or ast.unparse(last.exc) == handler.name):
        return any(isinstance(node, ast.Return | ast.Continue) for node in ast.walk(handler))
    return True


def _may_catch_error(handler: ast.ExceptHandler) -> bool:
    types = handler.type.elts if isinstance(handler.type, ast.Tuple) else [handler.type]
    return _may_include_error(types)


def _may_include_error(types: Sequence[ast.expr | None]) -> bool:
    return any(name is None or not _UNRELATED_EXCEPTION.search(ast.unparse(name)) for name in types)
