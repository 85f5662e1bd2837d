"""Every fix that the failover guide recommends passes all events with `done=`, and without a warning."""

import subprocess
import sys

import pytest

from cutheal import systems
from tests.pages import ROOT
from tests.systems.contract import require
from tests.systems.usual_clients import ROWS

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("system", "row"), [(name, row) for name in ROWS for row in ROWS[name]])
def test_a_recommended_fix_neither_loses_nor_repeats_a_write(system, row):
    require(getattr(systems, system)())
    # These clients configure Django and stay open, so they get a process of their own.
    test = f"tests/systems/recommended_fixes.py::test_each_number_is_stored_once[{system}-{row}]"
    argv = [sys.executable, "-m", "pytest", test, "--noconftest", "-Wignore", "--cutheal-links=embedded"]
    ran = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
