"""The driver, on a tiny project whose mutants have known fates."""

import shutil
import subprocess
import sys
from pathlib import Path

import msgspec
import psutil
import pytest

from tests.mutants.mutant import Mutant
from tests.pages import ROOT

TARGET = """
TARGETS["tiny"] = Target(("tiny.py",), (Suite("tiny", ("test_tiny.py",), min_timeout_s=3),))
"""

SOURCE = """\
CHECKED = True
UNCHECKED: tuple[3] = True
ENDS = True
LUCKY = True
"""

TESTS = """
import os, pathlib, signal, subprocess, tiny

def test_checked():
    assert tiny.CHECKED

def test_hangs():
    if not tiny.ENDS:
        orphan = subprocess.Popen(["tail", "-f", os.devnull], start_new_session=True)
        pathlib.Path("../orphan").write_text(str(orphan.pid))
        signal.pause()

def test_fails_once():
    if not tiny.LUCKY and not os.path.exists("../failed"):
        os.mkdir("../failed")
        assert False
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    pytest.importorskip("cosmic_ray")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pytest_cov.plugin,pytest_timeout,xdist.plugin")
    root = tmp_path / "project"
    shutil.copytree(Path(__file__).parent, root / "tests/mutants")
    (root / "tests/__init__.py").touch()
    shutil.copy(ROOT / "tests/suites.py", root / "tests")
    (root / "pyproject.toml").write_text("[tool.pytest.ini_options]\ntestpaths = []\n")
    with (root / "tests/mutants/targets.py").open("a") as targets:
        targets.write(TARGET)
    (root / "tiny.py").write_text(SOURCE)
    (root / "test_tiny.py").write_text(TESTS)
    subprocess.run(["git", "init", "-q"], cwd=root, check=True)
    return root


def run_driver(project: Path, *flags: str) -> int:
    return subprocess.call(
        [sys.executable, "-m", "tests.mutants", "tiny", "--directory=..", *flags], cwd=project
    )


def killers_in_order_of_lines(project: Path) -> list[str | None]:
    (results,) = project.parent.glob("*/results.json")
    mutants = sorted(
        msgspec.json.decode(results.read_bytes(), type=list[Mutant]), key=lambda mutant: mutant.line
    )
    return [mutant.killed_by and mutant.killed_by.partition("::")[2] for mutant in mutants]


@pytest.mark.slow
def test_repeatable_failures_and_hangs_kill_and_survivors_meet_newer_tests(project: Path) -> None:
    assert run_driver(project) == 0
    assert killers_in_order_of_lines(project) == ["test_checked", None, "test_hangs", None]
    (orphan,) = project.parent.glob("*/orphan")
    assert not psutil.pid_exists(int(orphan.read_text()))
    assert (project / "tiny.py").read_text() == SOURCE

    (project / "test_tiny.py").write_text("import tiny\ndef test_new(): assert tiny.UNCHECKED")
    assert run_driver(project, "--retest") == 0
    assert killers_in_order_of_lines(project) == ["test_checked", "test_new", "test_hangs", None]


def test_failing_baseline_ends_the_run_without_a_kill(project: Path) -> None:
    (project / "test_tiny.py").write_text("def test_broken(): assert False")
    assert run_driver(project) == 1
    assert killers_in_order_of_lines(project) == [None] * 4


def test_mutant_follows_its_lines_when_they_move_and_lapses_when_they_change() -> None:
    mutant = Mutant.between("tiny.py", "a\nb\nc\nd\n", "a\nb\nX\nd\n")
    assert (mutant.apply("c\na\nb\nc\nd\n"), mutant.line) == ("c\na\nb\nX\nd\n", 4)
    assert mutant.apply("a\nb\nedited\nd\n") is None
