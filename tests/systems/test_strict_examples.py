"""Every fault in the recipes tests something. The suite `servers` runs them too, but cannot be strict."""

import os
import subprocess
import sys

import pytest

from tests.suites import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.systems]


@pytest.mark.parametrize("name", sorted(path.name for path in ROOT.glob("examples/test_*.py")))
def test_an_example_passes_in_strict_mode(name):
    argv = [sys.executable, "-m", "pytest", "-m", "", "--cutheal-strict", f"examples/{name}"]
    env = {variable: value for variable, value in os.environ.items() if not variable.startswith("PYTEST_")}
    ran = subprocess.run(argv, cwd=ROOT, env=env, capture_output=True, text=True, check=False)
    # pytest collects nothing from a file that skips itself for lack of a library.
    assert ran.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), ran.stdout + ran.stderr
