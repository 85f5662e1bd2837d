"""Finds the `try` and `with` blocks around a line, which decide what becomes of an error that it raises."""

import ast
import linecache
import re
from collections.abc import Iterator
from functools import cache
from itertools import count
from typing import NamedTuple

_UNRELATED_EXCEPTION = re.compile(
    r"(Key|Value|Type|Attribute|Index|Import|Integrity|Validation|Decode|Assertion|Cancelled)Error$"
    r"|DoesNotExist$|Found(Error)?$|Returned$|Denied$|StopIteration$|Http404$|HTTPException$"
)
_BLOCKS = ("body", "orelse", "finalbody", "handlers", "cases")


class Guard(NamedTuple):
    """A block that sees an error.

    Attributes:
        position: Its number among the blocks of its function, which survives edits elsewhere.
        handler_line: The line that may catch a server's error and not pass it on, if there is one.

    """

    position: int
    handler_line: int | None


def guards_at(filename: str, line: int) -> tuple[Guard, ...]:
    """Return the blocks around a line within its function, innermost first."""
    return _guards_by_line(filename).get(line, ())


@cache
def _guards_by_line(filename: str) -> dict[int, tuple[Guard, ...]]:
    try:
        module = ast.parse("".join(linecache.getlines(filename)))
    except (SyntaxError, ValueError):  # The file has changed, or is a template.
        return {}
    by_line: dict[int, tuple[Guard, ...]] = {}
    _visit(module.body, (), count(), by_line)
    return by_line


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
            inner = (Guard(next(positions), _handler_line(node)), *guards) if is_guarded else guards
            if is_guarded and inner[0].handler_line == node.lineno:  # `with suppress(...), connect():`
                by_line[node.lineno] = inner
            _visit(getattr(node, name, []), inner, positions, by_line)


def _handler_line(node: ast.stmt) -> int | None:
    if isinstance(node, ast.With | ast.AsyncWith):
        return node.lineno if any("suppress" in ast.unparse(item) for item in node.items) else None
    handlers: list[ast.ExceptHandler] = vars(node)["handlers"]
    return next((handler.lineno for handler in handlers if _may_keep_error(handler)), None)


def _may_keep_error(handler: ast.ExceptHandler) -> bool:
    last = handler.body[-1]
    if isinstance(last, ast.Raise) and (last.exc is None or ast.unparse(last.exc) == handler.name):
        return any(isinstance(node, ast.Return | ast.Continue) for node in ast.walk(handler))
    types = handler.type.elts if isinstance(handler.type, ast.Tuple) else [handler.type]
    return any(name is None or not _UNRELATED_EXCEPTION.search(ast.unparse(name)) for name in types)
