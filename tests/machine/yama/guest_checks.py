"""Time dilation, clock skew and `cutheal doctor` for an ordinary user under Yama.

`python -m tests.machine.yama` runs these tests in a virtual machine. The scope cannot be lowered once it is
3, so their order matters.
"""

import os
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, Function, LogLine, Unsupported
from cutheal.harness.cli.commands.doctor import tools
from cutheal.harness.cli.commands.doctor.finding import FindingState
from cutheal.harness.machine.clocks.dilation import dilation_problem
from cutheal.harness.machine.deterministic.kernel import VARIABLE as KERNEL_VARIABLE
from cutheal.harness.machine.waits.waiting import wait_for
from tests.machine.yama import clock_node

SCOPE_FILE = Path("/proc/sys/kernel/yama/ptrace_scope")
SCOPE_REQUESTS = Path("/run/ptrace_scope")
TIMEOUT_S = 120
DAY_S = 86_400


def set_scope(scope):
    assert os.geteuid() != 0
    assert SCOPE_REQUESTS.is_fifo(), "run this file with `python -m tests.machine.yama`"
    SCOPE_REQUESTS.write_text(f"{scope}\n")
    wait_for(f"scope {scope}", SCOPE_FILE.read_text, lambda text: int(text) == scope, TIMEOUT_S)
    dilation_problem.cache_clear()


@pytest.fixture(autouse=True)
def scope_1():
    if SCOPE_FILE.read_text() != "3\n":
        set_scope(1)


def program(form, *, netns):
    if form == "command":
        launch = Command([sys.executable, "-I", "-S", clock_node.__file__], netns=netns)
    else:
        launch = Function(clock_node.log_the_time, netns=netns)
    return ExternalProgram(launch, ready=LogLine("time: "), boot_real_s=TIMEOUT_S)


def clock_of(node):
    """Return a time of day that the node has read after this call began."""
    for _ in range(2):  # The first line may have been prepared earlier.
        line = node.log.wait_for(r"time: \d+\.\d+", node.log.mark(), within_s=TIMEOUT_S)
    return float(line.split()[-1])


@pytest.mark.parametrize(
    ("netns", "speed"), [(False, None), (True, None), (True, 10)], ids=["proxy", "namespace", "speed"]
)
def test_speed_and_clock_skew_work_for_commands_and_functions(cluster_factory, netns, speed):
    for form in ("command", "function"):
        (node,) = cluster_factory(program=program(form, netns=netns), nodes=1, speed=speed).nodes
        node_start_s = clock_of(node)
        start_s = time.monotonic()
        with node.clock("+10d"):
            assert round((clock_of(node) - node_start_s) / DAY_S) == 10
        elapsed_s = time.monotonic() - start_s
        assert 0.99 * (speed or 1) * elapsed_s <= clock_of(node) - node_start_s < DAY_S


def can_open_memory_from_its_namespace(pid):
    """Return whether an unrelated process without capabilities, as another node is, can access a process."""
    enter = ["nsenter", "--user", "--preserve-credentials", f"--target={pid}"]
    opens_memory = f"echo started; true </proc/{pid}/mem"
    result = subprocess.run([*enter, "sh", "-c", opens_memory], capture_output=True, text=True, check=False)
    assert result.stdout == "started\n", result.stderr
    return result.returncode == 0


def test_dilated_nodes_stay_protected_from_unrelated_processes(cluster_factory):
    nodes = {form: program(form, netns=True) for form in ("command", "function")}
    pids = [node.process.pid for node in cluster_factory(nodes=nodes, speed=10).nodes]
    assert [can_open_memory_from_its_namespace(pid) for pid in pids] == [False, False]
    set_scope(0)  # This shows that it was Yama that denied the access.
    assert [can_open_memory_from_its_namespace(pid) for pid in pids] == [True, True]


def doctor_findings():
    """Return the findings that depend on ptrace."""
    # The checks fork, which is safe only in a process without threads, such as the command's own.
    with ProcessPoolExecutor(1, get_context("spawn")) as process:
        findings = process.submit(tools.check_namespace_features).result()
    if KERNEL_VARIABLE in os.environ:
        findings.append(tools.check_deterministic_kernel())
    return [finding for finding in findings if finding.name not in ("network namespaces", "disks")]


def test_doctor_finds_no_problem_under_scope_1():
    findings = doctor_findings()
    assert {"time dilation", "clock skew"} <= {finding.name for finding in findings}
    assert [finding for finding in findings if finding.state is not FindingState.OK] == []


@pytest.mark.parametrize("scope", [2, 3])
def test_stricter_scope_is_named_in_one_line(cluster_factory, scope):
    set_scope(scope)
    cause = f"ptrace_scope is {scope}"
    with pytest.raises(Unsupported, match=cause) as speed_error:
        cluster_factory(program=program("command", netns=True), nodes=1, speed=10)
    (node,) = cluster_factory(program=program("command", netns=False), nodes=1).nodes
    with pytest.raises(Unsupported, match=cause) as skew_error:
        node.clock("+1h")
    assert "\n" not in f"{speed_error.value}{skew_error.value}"
    for finding in doctor_findings():
        assert finding.state is FindingState.WARNING, finding
        assert cause in finding.advice, finding
