"""Fixtures for tests of the commands that run an inner pytest test repeatedly."""

import os
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

import pytest

from cutheal.harness.search import pytest_runner, time_limits
from tests.fixtures.conftest import InnerRun, inner, link_server
from tests.fixtures.warm_pytest import Run, WarmPytest

__all__ = ["inner", "link_server"]

collect_ignore = ["examples"]
"""The example programs have deliberate bugs, so their tests fail."""

EXAMPLES = Path(__file__).with_name("examples")


@pytest.fixture
def examples(inner: InnerRun, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Copy the examples into a temporary directory, and make it the working directory."""
    inner.prepare()
    for path in EXAMPLES.glob("*.py"):
        shutil.copy(path, inner.pytester.path)
    monkeypatch.chdir(inner.pytester.path)
    return inner.pytester.path


@pytest.fixture(autouse=True)
def _no_run_is_abandoned(monkeypatch: pytest.MonkeyPatch) -> None:
    """The tiny budgets of these tests must not stop their runs on a loaded machine."""
    monkeypatch.setattr(time_limits, "LAST_RUNS_REAL_S", 600.0)


@pytest.fixture(autouse=True)
def _forked(warm_pytest: WarmPytest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make in-process commands fork a pytest that has already imported everything, to save time.

    A command that runs as a subprocess still starts a new interpreter, as it does for a user.
    """

    def start(
        arguments: Sequence[str], directory: Path, environment: Mapping[str, str], output: IO[str]
    ) -> Run:
        path = Path(f"/proc/{os.getpid()}/fd/{output.fileno()}")
        return warm_pytest.start(
            arguments, directory=directory, environment=environment, stdout=path, stderr=path
        )

    if sys.platform == "linux":  # Only Linux has a path for an unnamed file.
        monkeypatch.setattr(pytest_runner, "start_pytest", start)
