"""The recipes and the examples of the manual have no gap, and accept no case that does not occur."""

import os
import subprocess
import sys

import pytest

from tests.fixtures.test_pages import MISSING, distinct_examples
from tests.suites import ROOT, USUAL_SCENARIO

pytestmark = [pytest.mark.slow, pytest.mark.systems]

ONE_SCENARIO = f"not reach_every_node or {USUAL_SCENARIO}"
"""The suite `replication` runs the other scenarios of each recipe, in parallel."""


@pytest.mark.parametrize("name", sorted(path.name for path in ROOT.glob("examples/test_*.py")))
def test_an_example_passes_in_strict_mode(name):
    argv = [
        sys.executable,
        "-m",
        "pytest",
        "-m",
        "",
        "-k",
        ONE_SCENARIO,
        "--cutheal-strict",
        f"examples/{name}",
    ]
    env = {variable: value for variable, value in os.environ.items() if not variable.startswith("PYTEST_")}
    ran = subprocess.run(argv, cwd=ROOT, env=env, capture_output=True, text=True, check=False)
    # pytest collects nothing from a file that skips itself for lack of a library.
    assert ran.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), ran.stdout + ran.stderr


def test_the_examples_of_current_and_released_pages_pass_in_strict_mode(inner, pytester):
    pytester.makepyfile(**{name: text for text, name in distinct_examples().items()})
    done = inner("-q", "-rpE", "--cutheal-strict")
    outcomes = done.parseoutcomes()
    assert outcomes.pop("errors", 0) == len(MISSING.findall(done.stdout.str()))
    assert outcomes.keys() == {"passed"}
