"""Decides by static analysis whether a test writes to its cluster only through `cluster.check`.

The clients of `cluster.check` use new keys in every run, so a search can reuse the cluster of such a test
without restoring its data. The analysis is conservative: anything that it does not recognize may write.
"""

import ast
import inspect
import textwrap
from collections.abc import Callable, Iterable, Iterator

_QUERIES = {"nodes", "topology", "minority", "majority", "names", "name", "time_scale", "acknowledged"}
_WAITS = {"wait_until", "wait_ready", "wait_leader", "leader", "run_for", "is_active", "stop"}
_NETWORK_FAULTS = {"nemesis", "grudge", "partition", "isolate", "cut", "heal"}
_PROCESS_FAULTS = {"kill", "terminate", "pause", "resume", "restart", "fail_over"}
_TRIGGERS = {"on_log", "on_message", "has_started"}

SAFE_ATTRIBUTES = _QUERIES | _WAITS | _TRIGGERS | _NETWORK_FAULTS | _PROCESS_FAULTS
"""The attributes of clusters, nodes, clients and faults that write no data."""

SAFE_FUNCTIONS = {
    "WorkloadPlan",
    "all",
    "any",
    "bool",
    "len",
    "list",
    "max",
    "min",
    "next",
    "range",
    "sorted",
}
"""The functions that write no data. A helper function of the test could do anything."""


def writes_only_through_check(test: Callable[..., object]) -> bool:
    """Return whether a test function only injects faults, waits, and calls `cluster.check`."""
    try:
        (function,) = ast.parse(textwrap.dedent(inspect.getsource(test))).body
    except OSError, SyntaxError, ValueError:  # The source is unavailable or cannot be parsed on its own.
        return False
    if not isinstance(function, ast.FunctionDef):
        return False
    if [argument.arg for argument in function.args.args] != ["cluster"]:  # Another fixture might write.
        return False
    return all(_is_safe(node) for node in _nodes_outside_check(function.body))


def _nodes_outside_check(trees: Iterable[ast.AST]) -> Iterator[ast.AST]:
    """Yield all syntax nodes except those within a call of `cluster.check(...)`."""
    for tree in trees:
        if not (isinstance(tree, ast.Call) and ast.unparse(tree.func) == "cluster.check"):
            yield tree
            yield from _nodes_outside_check(ast.iter_child_nodes(tree))


def _is_safe(node: ast.AST) -> bool:
    if isinstance(node, ast.Attribute):
        return node.attr in SAFE_ATTRIBUTES
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
        return node.func.id in SAFE_FUNCTIONS
    return not isinstance(node, ast.Import | ast.ImportFrom)
