"""`from cutheal import ...` provides everything that a test needs, and is cheap."""

import builtins
import inspect
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import cutheal
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.load import RunningLoad
from cutheal.harness.machine.logs.node_log import NodeLog
from cutheal.harness.network.proxies.links import Links
from cutheal.version import __version__
from tests.pages import ROOT
from tests.released import LAST_RELEASE

PUBLIC_OBJECTS = [
    *(getattr(cutheal, name) for name in cutheal.__all__),
    ActiveFault,
    Links,
    NodeLog,
    RunningLoad,
]
"""The exported names, and the classes of the objects that they return."""

ERROR = re.compile(r"^    ([A-Z]\w+):|Raises ([A-Z]\w+)", re.MULTILINE)


def documented_errors(public_object: object) -> Iterator[str]:
    """Yield the exceptions that are documented for a function, or for a class and its methods."""
    methods = [
        value for name, value in inspect.getmembers(public_object) if name[0] != "_"
    ] * inspect.isclass(public_object)
    for documented in (public_object, *methods):
        _, _, raises = (inspect.getdoc(documented) or "").partition("Raises")
        yield from ("".join(names) for names in ERROR.findall(f"Raises{raises}"))


def test_every_documented_exception_is_exported() -> None:
    """Built-in exceptions need no import."""
    errors = {error for public_object in PUBLIC_OBJECTS for error in documented_errors(public_object)}
    assert {"FaultNotApplied", "ConditionNotMet", "LoadStuck"} <= errors
    assert {error for error in errors if not hasattr(builtins, error)} <= set(cutheal.__all__)


def test_every_exported_exception_is_a_cutheal_error() -> None:
    exports = [getattr(cutheal, name) for name in cutheal.__all__]
    errors = [export for export in exports if isinstance(export, type) and issubclass(export, Exception)]
    assert cutheal.ConditionNotMet in errors
    assert [error for error in errors if not issubclass(error, cutheal.CuthealError)] == []


def test_importing_cutheal_loads_none_of_its_modules() -> None:
    """Exported names are loaded lazily."""
    program = "import sys, cutheal; print([name for name in sys.modules if name.startswith('cutheal.')])"
    run = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert run.stdout == "[]\n"


def test_python_m_cutheal_runs_the_command_and_returns_its_status(tmp_path: Path) -> None:
    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "cutheal", *arguments]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert run("--help").stdout.startswith("usage: cutheal ")
    failed = run("check", "--model", "register", "missing.jsonl")
    assert failed.returncode == os.EX_USAGE
    assert "missing.jsonl" in failed.stderr


# `pip install` replaces an installed package only if the version differs.

INSTALLED = ("cutheal", "harness", "nodecore", "fixtures", "pyproject.toml")


def git(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)


def test_version_is_raised_after_a_release() -> None:
    """The first change to an installed file after a release must raise the version."""
    released = git("grep", "^__version__", LAST_RELEASE, "--", *INSTALLED)
    if released.returncode:
        pytest.skip(f"this clone lacks the last release, {LAST_RELEASE}: git fetch --unshallow brings it")
    has_changed = git("diff", "--quiet", LAST_RELEASE, "--", *INSTALLED).returncode == 1
    assert not has_changed or f'__version__ = "{__version__}"' not in released.stdout
    assert re.fullmatch(r"\d+\.\d+\.\d+", __version__)
