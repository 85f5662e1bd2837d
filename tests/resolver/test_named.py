"""`--program` finds a module wherever pytest would, also outside pytest."""

import subprocess
import sys
from pathlib import Path

import pytest

SHOP = """
from cutheal import ExternalProgram, Function

def serve(node): ...

SHOP = ExternalProgram(Function(serve))
"""
ASK = "from cutheal.harness.resolver.named import description_named; print(description_named({name!r}).name)"


def name_found(directory: Path, name: str) -> str:
    """Return the name of the program that a new process finds, or the last line of its error.

    -P keeps the directory out of `sys.path`, as it is for the `cutheal` command.
    """
    result = subprocess.run(
        [sys.executable, "-P", "-c", ASK.format(name=name)],
        cwd=directory,
        capture_output=True,
        text=True,
        check=False,
    )
    return (result.stdout or result.stderr).splitlines()[-1]


@pytest.mark.parametrize(
    ("place", "file", "setting"),
    [
        ("shop.py", "pytest.ini", ""),
        ("src/shop.py", "pytest.ini", "[pytest]\npythonpath = lib src\n"),
        ("src/shop.py", "setup.cfg", "[tool:pytest]\npythonpath =\n    src\n"),
        ("src/shop.py", "pyproject.toml", '[tool.pytest.ini_options]\npythonpath = ["src"]\n'),
        ("src/shop.py", "pyproject.toml", '[tool.pytest.ini_options]\npythonpath = "lib src"\n'),
    ],
)
def test_a_module_is_found_in_the_working_directory_and_on_pythonpath(
    tmp_path: Path, place: str, file: str, setting: str
) -> None:
    (tmp_path / place).parent.mkdir(exist_ok=True)
    (tmp_path / place).write_text(SHOP)
    (tmp_path / file).write_text(setting)
    assert name_found(tmp_path, "shop:SHOP") == "serve"


def test_a_module_that_calls_sys_exit_is_reported(tmp_path: Path) -> None:
    """Otherwise the command would exit silently."""
    (tmp_path / "exits.py").write_text("import sys\nsys.exit(3)\n")
    error = name_found(tmp_path, "exits.py:SHOP")
    assert "ProgramError" in error
    assert "exits.py:SHOP" in error
    assert "3" in error
