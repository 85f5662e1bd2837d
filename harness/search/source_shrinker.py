"""Shrinks a test that already uses direct fault calls, by hierarchical delta debugging of its syntax tree.

Every variant keeps the failing statement with the line before it, and assigns each variable before using it.
The wait after the last heal is also kept: the test fails without it, but a fixed system needs it to recover.
So are `clients.stop()` and the waits after it, without which the final read would miss unfinished work.
"""

import ast
from collections.abc import Iterator
from itertools import pairwise, takewhile
from typing import NamedTuple

from cutheal.harness.search.syntax_trees import called_method, to_source

_NETWORK_METHODS = {"partition", "isolate", "cut", "grudge", "heal"}
_PROCESS_METHODS = {"kill", "terminate", "pause", "resume", "restart", "lose_power", "clock"}
_DISK_METHODS = {"full", "slow", "fail", "flip_bits", "truncate", "restore_bits", "mend"}

FAULT_METHODS = _NETWORK_METHODS | _PROCESS_METHODS | _DISK_METHODS
"""The methods that inject or end a fault."""


class _Edit(NamedTuple):
    """A smaller value for one field of a syntax node."""

    node: ast.AST
    field: str
    value: object


def remove_faults(source: str, failed_statement: str) -> str:
    """Return a test function without its faults. The work that it did during the faults is kept.

    If the failed statement is an assertion, all other assertions are removed, because they may hold only
    while a fault is active.
    """
    return to_source(_RemoveFaults(failed_statement).visit(ast.parse(source)))


def smaller_sources(source: str, failed_statement: str) -> Iterator[str]:
    """Yield variants of a function without a cut, some statements, half a wait or a node, smallest first."""
    tree = ast.parse(source)
    local_names = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and _is_assigned(node)}
    # The line before a failed assertion often makes the request whose response it checks.
    failing_pairs = {pair for pair in _line_pairs(source) if pair[1] == failed_statement}
    for variant in sorted(_edited_sources(tree), key=len):
        keeps_failure = not failing_pairs or failing_pairs & _line_pairs(variant)
        if keeps_failure and _assigns_before_use(variant, local_names):
            yield variant


def _edited_sources(tree: ast.Module) -> list[str]:
    """Return the distinct results of applying one edit at a time, except those that change a needed wait."""
    recovery_wait, settling = _recovery_wait(tree), _settling(tree)
    edits = [edit for node in ast.walk(tree) for edit in _edits(node)]
    sources = []
    for node, field, value in edits:
        original = getattr(node, field)
        setattr(node, field, value)
        keeps_recovery = recovery_wait is None or recovery_wait == _recovery_wait(tree)
        if keeps_recovery and settling == _settling(tree):
            sources.append(to_source(tree))
        setattr(node, field, original)
    return list(dict.fromkeys(sources))


def _recovery_wait(tree: ast.Module) -> str | None:
    """Return the source of the function's last `run_for` that directly follows a `with` block."""
    (function,) = tree.body
    assert isinstance(function, ast.FunctionDef)
    for previous, statement in reversed(list(pairwise(function.body))):
        is_wait = isinstance(statement, ast.Expr) and called_method(statement.value) == "run_for"
        if is_wait and isinstance(previous, ast.With):
            return to_source(statement)
    return None


def _settling(tree: ast.Module) -> list[str]:
    """Return the source of each `clients.stop()` in the block of those clients, and of the waits after it."""
    statements: list[ast.stmt] = []
    for block in (node for node in ast.walk(tree) if isinstance(node, ast.With)):
        stops = {f"{ast.unparse(item.optional_vars or item.context_expr)}.stop()" for item in block.items}
        for position, statement in enumerate(block.body):
            if ast.unparse(statement) in stops:
                statements += [statement, *takewhile(_is_wait, block.body[position + 1 :])]
    return [ast.unparse(statement) for statement in statements]


def _is_wait(statement: ast.stmt) -> bool:
    """Return whether a statement is a call other than a fault, since a helper of the test may wait too."""
    is_call = isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Call)
    return is_call and not any(called_method(node) in FAULT_METHODS for node in ast.walk(statement))


def _line_pairs(source: str) -> set[tuple[str, str]]:
    return set(pairwise(line.strip() for line in source.splitlines()))


def _edits(node: ast.AST) -> Iterator[_Edit]:
    """Yield the ways to make one syntax node smaller."""
    match node:
        case ast.FunctionDef(body=body) | ast.With(body=body) | ast.For(body=body):
            for start, end in _chunks(len(body)):
                remaining = body[:start] + body[end:]
                yield _Edit(node, "body", remaining or [ast.Pass()])
            for position, statement in enumerate(body):
                if isinstance(statement, ast.With):  # Replace the block with its body.
                    yield _Edit(node, "body", body[:position] + statement.body + body[position + 1 :])
        case ast.Call(func=ast.Attribute(attr="run_for"), args=[ast.Constant(value=int(for_s))]) if for_s > 1:
            yield _Edit(node, "args", [ast.Constant(for_s // 2)])
        case ast.Call(func=ast.Attribute(attr="partition"), args=sides):
            for side in sides:
                if isinstance(side, ast.List) and len(side.elts) > 1:
                    for removed in side.elts:
                        yield _Edit(side, "elts", [name for name in side.elts if name is not removed])
        case _:
            pass


def _chunks(length: int) -> Iterator[tuple[int, int]]:
    """Yield the bounds of a whole list, its halves, quarters and so on. Chunks of one or two overlap."""
    size = length
    while size:
        step = size if size > 2 else 1
        for start in range(0, length - size + 1, step):
            yield start, start + size
        size //= 2


def _is_assigned(name: ast.Name) -> bool:
    return isinstance(name.ctx, ast.Store)


def _assigns_before_use(source: str, local_names: set[str]) -> bool:
    """Return whether no local variable is used on a line before its first assignment."""
    nodes = ast.walk(ast.parse(source))
    occurrences = [node for node in nodes if isinstance(node, ast.Name) and node.id in local_names]
    assignments = [name for name in occurrences if _is_assigned(name)]
    return all(
        any(assigned.id == name.id and assigned.lineno <= name.lineno for assigned in assignments)
        for name in occurrences
    )


class _RemoveFaults(ast.NodeTransformer):
    """Removes the calls that inject or end faults."""

    def __init__(self, failed_statement: str) -> None:
        self._failed_statement = failed_statement
        self._waits: set[str] = set()
        """The `wait` methods of the removed faults, such as "fault.wait", which triggered faults have."""

    def visit_Assert(self, node: ast.Assert) -> ast.stmt:
        """Remove an assertion if another assertion is the one that failed."""
        failed = self._failed_statement
        another_failed = failed.startswith("assert ") and to_source(node) != failed
        return ast.Pass() if another_failed else node

    def visit_With(self, node: ast.With) -> ast.stmt | list[ast.stmt]:
        """Remove the faults from a `with` statement, and unwrap its body if no other item remains."""
        for item in node.items:
            if item.optional_vars and called_method(item.context_expr) in FAULT_METHODS:
                self._waits.add(f"{ast.unparse(item.optional_vars)}.wait")
        self.generic_visit(node)
        node.items = [item for item in node.items if called_method(item.context_expr) not in FAULT_METHODS]
        return node if node.items else node.body

    def visit_Expr(self, node: ast.Expr | ast.Assign) -> ast.stmt:
        """Remove statements such as `node.kill()` and `cut = cluster.partition(...)`."""
        if called_method(node.value) in FAULT_METHODS:
            self._waits.update(f"{ast.unparse(target)}.wait" for target in getattr(node, "targets", ()))
            return ast.Pass()
        waits_for_fault = isinstance(node.value, ast.Call) and ast.unparse(node.value.func) in self._waits
        return ast.Pass() if waits_for_fault else node

    visit_Assign = visit_Expr  # noqa: N815 - the ast module dictates this name
