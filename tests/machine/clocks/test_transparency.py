"""Tracing and patching a program must not change what it does."""

import re
import subprocess
import time
from pathlib import Path

import pytest

from cutheal.harness.machine.clocks.dilation import ClusterTime
from tests.machine.clocks.shim_support import SHIM_SOURCE, dilated, needs_dilation, run_gcc

pytestmark = needs_dilation

SCENARIOS = re.findall(
    r"^    SCENARIO\((\w+)\),", Path(__file__).with_name("scenarios.c").read_text(), re.MULTILINE
)
TIMEOUT_S = 120
DAY_S = 86400


@pytest.fixture(scope="module")
def scenarios(tmp_path_factory):
    program = tmp_path_factory.mktemp("scenarios") / "scenarios"
    run_gcc("-pthread", "-fexceptions", "-o", program, "scenarios.c")
    return program


@pytest.mark.parametrize("name", SCENARIOS)
def test_program_behaves_the_same_at_any_speed(scenarios, name):
    subprocess.run([scenarios, name], check=True, timeout=TIMEOUT_S)
    subprocess.run(dilated(10, [scenarios, name]), check=True, timeout=TIMEOUT_S)


@pytest.mark.parametrize(
    "flag",
    [
        "-static",
        "-static-pie",
        "-no-pie",
        "-fcf-protection=full",
        "-fsanitize=address",
        "-fsanitize=leak",
        "-fsanitize=thread",
        "-fsanitize=undefined",
    ],
)
def test_every_kind_of_build_runs_in_dilated_time(tmp_path, flag):
    program = tmp_path / "scenarios"
    run_gcc("-pthread", flag, "-o", program, "scenarios.c")
    command = [str(program), "sleep_briefly"]
    if subprocess.run(command, capture_output=True, check=False).returncode != 0:
        pytest.skip("this sanitizer does not support the kernel's address space layout")

    since_ns = tuple(ns - DAY_S * 10**9 for ns in ClusterTime.start(2).since_ns)
    _, dilated_command = ClusterTime(speed=2, since_ns=since_ns).wrap(None, command)
    printed_s = int(subprocess.check_output(dilated_command, timeout=TIMEOUT_S))
    assert printed_s - time.time_ns() / 1e9 == pytest.approx(DAY_S, abs=TIMEOUT_S)


def test_shim_stops_using_a_vdso_that_makes_system_calls(tmp_path):
    """Otherwise the shim would trap its own reading of the true clock, and recurse forever."""
    program = tmp_path / "vdso_fallback"
    run_gcc("-iquote", SHIM_SOURCE, "-o", program, "vdso_fallback.c")
    subprocess.run(dilated(10, [program]), check=True, timeout=TIMEOUT_S)
