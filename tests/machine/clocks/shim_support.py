"""What the tests of the shim share: running a command under it, and compiling test programs."""

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from cutheal.harness.machine.clocks.dilation import SHIM, ClusterTime, dilation_problem

SHIM_SOURCE = SHIM.with_name("shim")

needs_dilation = pytest.mark.skipif(bool(dilation_problem()), reason=dilation_problem() or "")


def dilated(speed: float, command: Sequence[object], **options: bool) -> tuple[str, ...]:
    """Return a command line that runs a command at the given speed."""
    return ClusterTime.start(speed, **options).wrap(None, [str(word) for word in command])[1]


def run_gcc(*arguments: object) -> str:
    """Run the compiler and return its output. The test is skipped if it is not installed."""
    if not shutil.which("gcc"):
        pytest.skip("needs gcc")
    return subprocess.check_output(["gcc", *map(str, arguments)], text=True, cwd=Path(__file__).parent)
