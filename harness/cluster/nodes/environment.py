"""The environment of a node: the test's own for the user's programs, and none of it for cutheal's."""

import os
import re
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import structs

from cutheal.harness.machine.processes import Launch
from cutheal.harness.programs.node_hooks import RUNNER_MODULE
from cutheal.harness.programs.node_hooks import _cutheal_journal as hooks

_PYTHON = re.compile(r"(python|pypy)[\d.]*t?", re.IGNORECASE)
_USUAL_OPTIONS = re.compile(r"(-[bBdOPqsuv]*([WX]\0?[^\0]+)?\0)*(-[bBdOPqsuv]*[cm]|[^-])")
"""Matches the arguments of a Python that imports `sitecustomize`, which -E, -I and -S prevent."""
_ENV_COMMAND = re.compile(r"^\s*(/usr)?/bin/env\s+(-S)?")
_NAMING_THE_TEST = ("PYTEST_CURRENT_TEST", "COV_CORE_CONTEXT")


def with_journal(launch: Launch, journal: Path) -> Launch:
    """Make a process write a journal, if it is certain to remove the variables that ask for that.

    Any other process is marked, so that its network can watch it from the outside.
    """
    variables = {hooks.JOURNAL_VARIABLE: str(journal)}
    if not (launch.entry or "").startswith(f"{RUNNER_MODULE}:"):
        own, directory = dict(launch.env), str(Path(hooks.__file__).parent)
        can_import = not (launch.user or os.pathsep in directory)  # Another user may be unable to read it.
        if launch.entry or not can_import or not _starts_python(launch.argv, own.get("PATH", os.defpath)):
            return structs.replace(launch, destinations=f"{journal}{hooks.DESTINATIONS_SUFFIX}")
        variables["PYTHONPATH"] = os.pathsep.join(filter(None, (directory, own.get("PYTHONPATH"))))
        if "PYTHONPATH" in own:
            variables["CUTHEAL_PYTHONPATH"] = own["PYTHONPATH"]
    journal.touch()
    journal.with_name(journal.name + hooks.FAULTS_SUFFIX).touch()
    return structs.replace(launch, env=(*launch.env, *variables.items()))


def _starts_python(argv: Sequence[str], search_path: str, *, may_be_script: bool = True) -> bool:
    """Return whether a command is Python or a Python script. A shim, such as pyenv's, is a shell script."""
    with suppress(OSError), Path(shutil.which(argv[0], path=search_path) or "").resolve().open("rb") as file:
        if file.read(2) != b"#!":
            return bool(_PYTHON.fullmatch(Path(file.name).name) and _USUAL_OPTIONS.match("\0".join(argv[1:])))
        words = _ENV_COMMAND.sub("", os.fsdecode(file.readline(256))).split()
        return may_be_script and _starts_python([*words, *argv], search_path, may_be_script=False)
    return False


def is_same_environment(first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    """Return whether two tests have the same variables, apart from those that pytest sets for each test."""
    return all(name in _NAMING_THE_TEST for name, _ in first.items() ^ second.items())
