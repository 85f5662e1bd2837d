"""A test with plain cuts, made a little smaller: without a cut, some statements, half of a wait, or a node.

Invariant: each form has the statement that failed with the line before it, and a value for each name. The
wait after the last heal stays: the test fails without it too, but a mended program needs it to recover.
"""

import ast
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

from cutheal.harness.search.plain import method_of, text_of

HURT = frozenset(
    (
        *("partition", "isolate", "cut", "grudge", "heal", "kill", "terminate", "pause", "resume", "restart"),
        *("lose_power", "clock", "full", "slow", "fail", "flip_bits", "truncate", "mend"),
    )
)
"""Methods that make a fault, or end it."""

Edit = tuple[ast.AST, str, object]
"""A node of a tree, one of its fields, and something smaller to stand there."""


def calm(source: str, failed: str) -> str:
    """Return a function without its faults; what was done meanwhile is done all the same.

    Where an assertion has failed, all others go: they may say what is true under the faults alone.
    """
    return text_of(_Calm(failed).visit(ast.parse(source)))


def with_less(source: str, failed: str) -> Iterator[str]:
    """Yield what has a little less than a function, the smallest first.

    Args:
        source: of the function.
        failed: the statement that failed; the line before it stays too, which may have its question.

    """
    tree = ast.parse(source)
    own = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and _is_stored(node)}
    kept = {pair for pair in pairwise(_lines(source)) if pair[1] == failed}
    found: dict[str, None] = {}
    to_recover = _time_to_recover(tree)
    edits = [edit for node in ast.walk(tree) for edit in _edits(node)]
    for node, field, less in edits:
        whole = getattr(node, field)
        setattr(node, field, less)
        if to_recover in ("", _time_to_recover(tree)):
            found[text_of(tree)] = None
        setattr(node, field, whole)
    for one in sorted(found, key=len):
        if (not kept or kept & {*pairwise(_lines(one))}) and _has_values(one, own):
            yield one


def _time_to_recover(tree: ast.Module) -> str:
    """Return the wait that follows the last `with` block of a function that has one, or ""."""
    (function,) = tree.body
    steps = pairwise(getattr(function, "body", ()))
    after = [one for block, one in steps if isinstance(block, ast.With) and isinstance(one, ast.Expr)]
    return next((text_of(one) for one in reversed(after) if method_of(one.value) == "run_for"), "")


def _lines(source: str) -> list[str]:
    return [line.strip() for line in source.splitlines()]


def _edits(node: ast.AST) -> Iterator[Edit]:
    """Yield what can be left out of a node."""
    match node:
        case ast.FunctionDef(body=body) | ast.With(body=body) | ast.For(body=body):
            for begin, end in _parts(len(body)):
                yield node, "body", body[:begin] + body[end:] or [ast.Pass()]
            for at, inner in enumerate(body):
                if isinstance(inner, ast.With):
                    yield node, "body", body[:at] + inner.body + body[at + 1 :]
        case ast.Call(func=ast.Attribute(attr="run_for"), args=[ast.Constant(value=int(for_s))]) if for_s > 1:
            yield node, "args", [ast.Constant(for_s // 2)]
        case ast.Call(func=ast.Attribute(attr="partition"), args=sides):
            for side in sides:
                if isinstance(side, ast.List) and len(side.elts) > 1:
                    for left_out in side.elts:
                        yield side, "elts", [name for name in side.elts if name is not left_out]
        case _:
            pass


def _parts(length: int) -> Iterator[tuple[int, int]]:
    """Yield halves of a list, quarters, and so on; pairs and single ones at every place."""
    size = length
    while size:
        step = size if size > 2 else 1
        yield from ((begin, begin + size) for begin in range(0, length - size + 1, step))
        size //= 2


def _is_stored(name: ast.Name) -> bool:
    return isinstance(name.ctx, ast.Store)


def _has_values(source: str, own: set[str]) -> bool:
    """Whether each of these names is given a value before it is used."""
    names = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Name) and node.id in own]
    last_first = sorted(names, key=lambda name: -name.lineno)
    first = {name.id: name.lineno for name in last_first if _is_stored(name)}
    return all(first.get(name.id, name.lineno + 1) <= name.lineno for name in names)


class _Calm(ast.NodeTransformer):
    """Takes out whatever hurts."""

    def __init__(self, failed: str) -> None:
        self._failed = failed

    def visit_Assert(self, node: ast.Assert) -> Any:
        """Leave out all but the one that has failed, where that is known."""
        is_other = self._failed.startswith("assert ") and text_of(node) != self._failed
        return ast.Pass() if is_other else node

    def visit_With(self, node: ast.With) -> Any:
        """Leave its body where nothing else is held."""
        self.generic_visit(node)
        node.items = [item for item in node.items if method_of(item.context_expr) not in HURT]
        return node if node.items else node.body

    def visit_Expr(self, node: ast.Expr | ast.Assign) -> Any:
        """Leave out `node.kill()`, and `cut = cluster.partition(...)`."""
        return ast.Pass() if method_of(node.value) in HURT else node

    visit_Assign = visit_Expr  # noqa: N815 - named by ast
