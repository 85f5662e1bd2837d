"""Time dilation: the clocks and timeouts of programs, and the durations in tests, follow `speed=`."""

import inspect
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import pytest

from cutheal import BadSpec, Command, Cut, ExternalProgram, Function, LogLine, WaitTimeout
from cutheal.harness.load.result_table import format_table
from cutheal.harness.machine.clocks.dilation import SHIM
from cutheal.harness.report.headline import headline
from cutheal.harness.report.run_record import RunRecord
from cutheal.harness.resolver.clusters import resolve
from cutheal.outcomes.failure_facts import FailureFacts, NodeExit, TimedOutWait
from tests.machine.clocks.shim_support import dilated, needs_dilation

pytestmark = needs_dilation

WAITS = str(Path(__file__).with_name("timed_waits.py"))


SHIM_COMPILER = "16.2.0"


def test_committed_shim_matches_its_source():
    """Another compiler gives other bytes, so this test can skip. The `shim` step of `.ci/run` cannot."""
    if not (shutil.which("gcc") and shutil.which("make")):
        pytest.skip("needs gcc and make")
    version = subprocess.check_output(["gcc", "-dumpfullversion"], text=True).strip()
    if version != SHIM_COMPILER:
        pytest.skip(f"needs gcc {SHIM_COMPILER}, found {version}")
    subprocess.run(["make", "-C", SHIM.with_name("shim"), "check"], check=True)


def wrongly_scaled_waits(output, speed):
    """Return the waits that ended early, or whose true duration does not match the speed."""
    waits = {name: tuple(map(float, durations)) for name, *durations in map(str.split, output.splitlines())}
    assert {"clock_nanosleep", "epoll_wait", "sem_timedwait", "child", "alarm"} <= waits.keys()
    return {
        name: (dilated_s, min_true_s, max_true_s)
        for name, (dilated_s, min_true_s, max_true_s) in waits.items()
        if dilated_s < 0.3 or not min_true_s * speed - 0.001 <= dilated_s <= max_true_s * speed + 0.001
    }


def test_every_kind_of_timeout_is_scaled():
    output = subprocess.check_output(dilated(10, [sys.executable, WAITS]), text=True)
    assert wrongly_scaled_waits(output, 10) == {}


INTERRUPTED_SLEEP = """
import ctypes, signal
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.5, 0.5)
remaining = (ctypes.c_long * 2)()
assert ctypes.CDLL(None).nanosleep((ctypes.c_long * 2)(1000, 0), remaining) == -1
signal.setitimer(signal.ITIMER_REAL, 0)
print(remaining[0])
"""


def test_interrupted_sleep_reports_its_remaining_time_in_dilated_seconds():
    """The kernel reports at most 100 wall-clock seconds here."""
    remaining_s = int(subprocess.check_output(dilated(10, [sys.executable, "-c", INTERRUPTED_SLEEP])))
    assert 100 < remaining_s <= 1000


def test_missing_program_exits_with_127_and_is_named():
    command = dilated(10, ["no-such-server"])
    result = subprocess.run(command, env={"PATH": os.defpath}, capture_output=True, text=True, check=False)
    assert result.returncode == 127
    assert "no-such-server (errno 2)" in result.stderr


@pytest.mark.parametrize(("has_power_cuts", "status"), [(False, 0), (True, 1)])
def test_fsync_is_skipped_only_without_power_loss(has_power_cuts, status):
    """Linux rejects fsync on a pipe, so the call succeeds only if it never reaches the kernel."""
    sync = [sys.executable, "-c", "import os; os.fsync(os.pipe()[0])"]
    command = dilated(10, sync, has_power_cuts=has_power_cuts)
    assert subprocess.run(command, capture_output=True, check=False).returncode == status


@pytest.mark.skipif(os.getuid() != 0, reason="only root can switch to another user")
def test_process_that_switches_user_keeps_dilated_time():
    """Servers in containers do this, and root there lacks the CAP_SYS_PTRACE that opens their /proc files."""
    server = ["setpriv", "--reuid", "999", "--clear-groups", "sh", "-c", "sleep 2; date +%s%N"]
    command = ["setpriv", "--bounding-set", "-sys_ptrace", *dilated(20, server)]
    assert int(subprocess.check_output(command)) > time.time_ns() + 1e9


def print_time(_node):
    """Print the time every ten seconds."""
    while True:
        print("it is", time.time_ns(), flush=True)
        select.select([], [], [], 10)


PYTHON = [sys.executable, "-c"]
FORMS = {
    "function": Function(print_time, netns=True),
    "command": Command(
        [*PYTHON, inspect.getsource(print_time) + "import select, time; print_time(0)"], netns=True
    ),
}
TIME_CONNECT = """
import socket, time
started = time.monotonic()
assert socket.socket().connect_ex(("function", 1))
print(time.monotonic() - started)
"""
NODES = {name: ExternalProgram(form, ready=LogLine("it is")) for name, form in FORMS.items()}


def test_nodes_faults_and_load_share_one_dilated_time(cluster_factory, load):
    cluster = cluster_factory(nodes=NODES, speed=10)
    marks = {node: node.log.mark() for node in cluster.nodes}
    cluster["command"].pause()
    cluster["command"].resume()
    lines = [node.log.wait_for("it is .*", mark, within_s=20) for node, mark in marks.items()]
    last_ns = max(int(line.split()[-1]) for line in lines)
    now = cluster.host("command").run([*PYTHON, "import time; print(time.time_ns())"])
    assert time.time_ns() < last_ns < int(now.stdout) < last_ns + 1000e9
    with cluster.cut("command", "function", Cut.slow(5000)):
        assert 5 <= float(cluster.host("command").run([*PYTHON, TIME_CONNECT]).stdout) < 50
    idle_load = load.run(lambda _client: None, against=cluster, clients=1, rate_per_real_s=100)
    with cluster.record() as recording, idle_load as running, cluster.isolate("function"):
        running.go_on(lasting_s=10)
    (fault,) = recording.history().faults
    assert 10e9 <= fault.until_ns - fault.since_ns < 100e9
    assert format_table(load.results)[1].split()[:3] == ["[1]", "1", "10"]  # requests per dilated second


BUSY_THREADS = """
import os, select, threading
def tick():
    while True:
        select.select([], [], [], 0.01)
        os.write(1, b"tick\\n")
for _ in range(4):
    threading.Thread(target=tick).start()
"""


@pytest.mark.slow
def test_every_thread_of_a_child_process_is_paused_and_terminated(cluster_factory):
    script = Command(["sh", "-c", '"$@"; true', "sh", *PYTHON, BUSY_THREADS], netns=True)
    [node] = cluster_factory(program=ExternalProgram(script, ready=LogLine("tick")), nodes=1, speed=2).nodes
    for _ in range(20):
        node.pause()
        paused = node.log.mark()
        with pytest.raises(WaitTimeout):
            node.log.wait_for("tick", paused, within_s=0.05)
        node.resume()
        node.log.wait_for("tick", paused)
    assert node.terminate().signal == signal.SIGTERM


ALWAYS_AT_THE_TRACER = """
import signal
print("looping", flush=True)
while True:
    signal.raise_signal(signal.SIGWINCH)  # The tracer sees every signal.
"""


def test_terminate_ends_a_process_that_is_waiting_for_its_tracer(cluster_factory):
    command = Command([*PYTHON, ALWAYS_AT_THE_TRACER], netns=True)
    program = ExternalProgram(command, ready=LogLine("looping"))
    [node] = cluster_factory(program=program, nodes=1, speed=2).nodes
    for _ in range(10):
        assert node.terminate().signal == signal.SIGTERM
        node.restart()


def test_failure_during_a_machine_stall_is_inconclusive(cluster_factory, monkeypatch):
    """At speed 10, a stall of half a second lasts five for the nodes, which may mark each other as down."""
    program = ExternalProgram(FORMS["command"], ready=LogLine("it is"), timeout_s=10)
    cluster = cluster_factory(program=program, nodes=1, speed=10)
    patience = cluster.parts.deployment.timeouts
    monkeypatch.setattr(patience, "worst_since", lambda _since: 0.49)
    assert cluster.stall_warning(0) == ""
    monkeypatch.setattr(patience, "worst_since", lambda _since: 0.6)
    doubt = cluster.stall_warning(0)
    assert "speed=8" in doubt
    monkeypatch.undo()  # otherwise this test would itself be reported as inconclusive
    failed = partial(RunRecord, test="", failed_ns=1, clock_ns=0, error="E   AssertionError: two leaders")
    assert headline(failed(doubt=doubt)) == f"inconclusive: {doubt}; two leaders"
    assert headline(failed(doubt=doubt, is_of_checker=True)) == "two leaders"
    crash = FailureFacts(node_exit=NodeExit("s1", "s1 exited with status 2: unknown option"))
    assert headline(failed(doubt=doubt, failure=crash)).startswith(crash.node_exit.summary)
    waited = "E   ConditionNotMet: waited 2.0 s for a leader; last seen: none"
    facts = FailureFacts(wait=TimedOutWait(condition="a leader", waited_real_s=2.0, last_seen="none"))
    assert "after 20.0 s" in headline(failed(error=waited, failure=facts, speed=10))


@pytest.mark.parametrize("speed", [1, 10])
def test_invariant_tsc_is_hidden_only_in_accelerated_time(cluster_factory, speed):
    """Redis reads the TSC, which keeps true time, only if /proc/cpuinfo has the flag `constant_tsc`."""
    cluster = cluster_factory(program=NODES["command"], nodes=1, speed=speed)
    on_machine = set(Path("/proc/cpuinfo").read_text().split())
    on_host = set(cluster.host("s1").run(["cat", "/proc/cpuinfo"]).stdout.split())
    assert "sse2" in on_host
    assert ("constant_tsc" in on_host) == ("constant_tsc" in on_machine and speed == 1)


PRINT_RTO_US = """
import socket, struct, sys
connections = [socket.create_connection(("test", int(sys.argv[1]))) for _ in range(20)]
infos = [connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 12) for connection in connections]
print(min(struct.unpack("8xI", info)[0] for info in infos))
"""


def test_tcp_retransmission_timeout_is_scaled(cluster_factory):
    """The minimum in Linux is normally 200 ms. A slow handshake raises the timeout, so the lowest counts."""
    cluster = cluster_factory(program=NODES["command"], nodes=1, speed=10)
    with socket.create_server(("127.0.0.1", 0)) as server:
        command = [*PYTHON, PRINT_RTO_US, str(server.getsockname()[1])]
        result = cluster.host("s1").run(command)
    assert 20_000 <= int(result.stdout) < 200_000


@pytest.mark.parametrize(
    "arguments",
    [
        {"speed": 21, "program": NODES["command"]},
        {"speed": 0.5, "program": NODES["command"]},
        {"speed": 10, "program": NODES["command"], "time_scale": 1},
        {"speed": 10},
        {"speed": 10, "program": ExternalProgram(Command(["redis-server"]))},
    ],
)
def test_invalid_speed_is_rejected(arguments):
    with pytest.raises(BadSpec, match="speed"):
        resolve(**arguments)
