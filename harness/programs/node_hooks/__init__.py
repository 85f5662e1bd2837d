"""What runs inside a node that is written in Python, and how the harness reads the journal of that."""

import ast
from collections.abc import Iterable, Iterator
from contextlib import suppress

RUNNER_MODULE = "cutheal.harness.programs.python_node"
"""The main module of such a node."""


def entries_of(lines: Iterable[str]) -> Iterator[tuple[str, str, str]]:
    """Yield the entries in some lines of a journal."""
    for line in lines:
        with suppress(SyntaxError, ValueError):  # A full disk has cut it short.
            yield ast.literal_eval(line)
