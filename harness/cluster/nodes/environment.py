"""The environment of a node: the test's own for the user's programs, and none of it for cutheal's."""

import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from cutheal.harness.programs.node_hooks import _cutheal_journal as hooks
from cutheal.harness.programs.protocol import Start

_NAMING_THE_TEST = ("PYTEST_CURRENT_TEST", "COV_CORE_CONTEXT")


def is_ready_made(description: object) -> bool:
    """Return whether a program or a system is one of cutheal's, or a subclass of one."""
    packages = ("cutheal.systems.", "cutheal.harness.nodecore_program.")
    return any(base.__module__.startswith(packages) for base in type(description).__mro__)


def with_environment(start: Start, environment: Mapping[str, str], journal: Path) -> Start:
    """Give a process exactly the test's variables and its own, and those that make it write a journal."""
    variables = {**environment, **dict(start.env), hooks.JOURNAL_VARIABLE: str(journal)}
    if start.entry is None:
        entries = (str(Path(hooks.__file__).parent), variables.get("PYTHONPATH"))
        variables["PYTHONPATH"] = os.pathsep.join(filter(None, entries))
    return replace(start, env=tuple(variables.items()), inherit_env=False)


def is_same_environment(first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    """Return whether two tests have the same variables, apart from those that pytest sets for each test."""
    return all(name in _NAMING_THE_TEST for name, _ in first.items() ^ second.items())
