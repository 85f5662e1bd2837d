"""A node is dead when its server is, whatever else of it lives on, and is alive for as long as that is."""

import shlex
import sys
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, LogLine, NodeDied, ProcessDied
from cutheal.harness.cluster.nodes import lifecycle, server_watch
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.waits.waiting import wait_for
from tests.observations import take_doubtful_exits

pytestmark = pytest.mark.takes_long

PYTHON = shlex.quote(sys.executable)
SERVER = f"{PYTHON} -S {shlex.quote(str(Path(__file__).with_name('moody_server.py')))} {{address}}"
IDLE_REAL_S = 1.5
WITHIN_S = 120

LEAVES_PROCESSES = {
    "a helper outlives the script": f"sleep 600 & {SERVER} || true",
    "a helper outlives a daemon": f"sleep 600 & {SERVER} &",
    "the script goes on": f"{SERVER}; sleep 600",
    "the script waits for something else": f"{SERVER} & sleep 600; true",
    "the parent never reaps": f"{SERVER} & exec sleep 600",
}
MANAGER = f"exec {PYTHON} -c 'import os, signal, sys; os.system(sys.argv[1]); signal.pause()' \"{SERVER}\""


@pytest.fixture(autouse=True)
def _short_idle_time(monkeypatch):
    monkeypatch.setattr(server_watch, "IDLE_REAL_S", IDLE_REAL_S)


@pytest.fixture
def start(cluster_factory):
    def start_script(script, *, speed=None, netns=linux.LINUX, **options):
        program = ExternalProgram(Command(["sh", "-c", script], netns=netns, **options), boot_real_s=WITHIN_S)
        return cluster_factory(nodes=1, program=program, speed=speed)

    return start_script


def end_server(cluster, path):
    """Make the server exit, and wait for that without letting the cluster look at the node."""
    node = cluster["s1"]
    pids = [pid for pid in node.process.live_pids if "moody_server" in linux.command_line(pid)]
    node.api.get(path)
    wait_for("the server to exit", lambda: not linux.is_running(pids[-1]), bool, WITHIN_S)


@pytest.mark.slow
@pytest.mark.parametrize("netns", [False, True], ids=["proxies", "namespaces"])
@pytest.mark.parametrize("script", LEAVES_PROCESSES.values(), ids=LEAVES_PROCESSES.keys())
def test_a_dead_server_is_a_crash_although_other_processes_live(start, script, netns):
    cluster = start(script, netns=netns)
    node = cluster["s1"]
    pids = node.process.live_pids
    end_server(cluster, "/abort")
    with pytest.raises(NodeDied, match="sleep 600"):
        cluster.run_for(WITHIN_S)
    assert node.condition == "crashed"
    assert not any(map(linux.is_running, pids))
    node.restart()
    assert node.api.get("/").ok


def test_a_script_that_exits_at_once_leaves_only_its_own_processes_in_the_node(cluster_factory):
    """The init process of the namespace would look like a manager that has stopped the server on purpose."""
    command = Command(["sh", "-c", "sleep 600 & echo started"], netns=True)
    [node] = cluster_factory(nodes=1, program=ExternalProgram(command, ready=LogLine("started"))).nodes
    for _ in range(100):
        assert node.process.root_pid not in node.process.live_pids
        node.restart()


@pytest.mark.needs_linux
def test_a_dead_server_is_noticed_in_accelerated_time(start):
    cluster = start(LEAVES_PROCESSES["a helper outlives the script"], speed=2)
    end_server(cluster, "/exit")
    with pytest.raises(NodeDied):
        cluster.run_for(WITHIN_S)


@pytest.mark.parametrize("call", ["kill", "restart", "terminate"])
def test_stopping_a_node_does_not_hide_its_dead_server(start, call):
    cluster = start(LEAVES_PROCESSES["the script goes on"])
    end_server(cluster, "/abort")
    getattr(cluster["s1"], call)()
    with pytest.raises(NodeDied):
        cluster.check_alive()


def test_a_script_that_only_logs_the_exit_of_its_server_does_not_hide_it_from_a_kill(start):
    cluster = start(f"{SERVER}; sleep {IDLE_REAL_S / 3}; echo it has exited; sleep 600")
    end_server(cluster, "/exit")
    cluster["s1"].kill()
    with pytest.raises(NodeDied):
        cluster.check_alive()


def test_terminate_also_ends_a_helper_that_was_started_during_the_shutdown(start, monkeypatch):
    monkeypatch.setattr(lifecycle, "EXIT_REAL_S", 1)
    node = start(f"trap 'trap - TERM; sleep 600' TERM; {SERVER} & wait")["s1"]
    node.terminate()
    assert not node.process.live_pids


def test_a_server_that_dies_at_its_start_ends_the_wait(start):
    with pytest.raises(NodeDied, match="bad configuration"):
        start("sleep 600 & (echo bad configuration; exit 1) || true")


def test_a_server_that_dies_at_a_restart_ends_the_wait(start):
    node = start(f"sleep 600 & (test -e broken && echo bad data || {SERVER})")["s1"]
    (node.data_dir / "broken").touch()
    with pytest.raises(ProcessDied, match="bad data"):
        node.restart()


def test_the_report_shows_a_server_that_died_at_a_start_that_nothing_waited_for(cluster_factory):
    script = f"sleep 600 & (test -e broken && echo bad data || {SERVER})"
    program = ExternalProgram(Command(["sh", "-c", script], netns=True), boot_real_s=WITHIN_S)
    cluster = cluster_factory(nodes=2, program=program)
    broken, other = cluster.nodes
    (broken.data_dir / "broken").touch()
    other.kill()
    with cluster.expect_crash(broken):
        broken.restart()  # It does not wait while another node is down.
        other.restart()
        broken.log.wait_for("bad data", within_s=WITHIN_S)
        wait_for("the script to end", lambda: not linux.is_running(broken.process.pid), bool, WITHIN_S)
        cluster.describe()
        assert broken.state.condition == "crashed"


@pytest.mark.parametrize(
    "script",
    [
        f"echo starting; (sleep {2 * IDLE_REAL_S}; exec {SERVER}) &",
        f"echo starting; sleep {2 * IDLE_REAL_S}; {SERVER} &",
    ],
    ids=["in the background", "in the foreground"],
)
def test_a_daemon_may_idle_before_it_listens(start, script):
    assert start(script)["s1"].api.get("/").ok


@pytest.mark.parametrize(
    ("script", "path"),
    [(f"sleep 600 & {SERVER}", "/reload"), (f"while :; do {SERVER}; sleep 0.3; done", "/exit")],
    ids=["by a fork", "by a loop"],
)
def test_a_server_may_be_replaced_and_is_watched_afterwards(start, script, path):
    cluster = start(script)
    node = cluster["s1"]
    first = node.api.get(path).text
    cluster.wait_until(lambda: node.api.get("/").text, lambda pid: pid != first, within_s=WITHIN_S)
    assert take_doubtful_exits(cluster) == []
    if path == "/reload":
        end_server(cluster, "/abort")
        with pytest.raises(NodeDied):
            cluster.run_for(WITHIN_S)


def test_a_server_may_close_its_port(start):
    cluster = start(LEAVES_PROCESSES["a helper outlives a daemon"])
    cluster["s1"].api.get("/close")
    cluster.run_for(2 * IDLE_REAL_S)
    assert take_doubtful_exits(cluster) == []


@pytest.mark.cutheal_accept("failed-service")
def test_a_server_that_its_manager_has_stopped_is_a_gap_and_no_crash(start):
    cluster = start(MANAGER)
    end_server(cluster, "/exit")
    cluster.run_for(2 * IDLE_REAL_S)
    [doubt] = take_doubtful_exits(cluster)
    assert "s1" in doubt


def test_a_main_port_that_is_sometimes_closed_is_not_watched(start):
    cluster = start(LEAVES_PROCESSES["a helper outlives the script"], sometimes_closed=[""])
    end_server(cluster, "/exit")
    cluster.run_for(2 * IDLE_REAL_S)
    assert cluster["s1"].is_running


INNER = """
from cutheal import Command, ExternalProgram
from cutheal.harness.cluster.nodes import lifecycle, server_watch
from cutheal.harness.machine.waits.waiting import wait_for

server_watch.IDLE_REAL_S = 1.5

@pytest.mark.parametrize("script", {scripts!r}, ids=["script", "manager"])
def test_ends_right_after_the_server(cluster_factory, script):
    program = ExternalProgram(Command(["sh", "-c", script]), boot_real_s=120)
    node = cluster_factory(nodes=1, program=program)["s1"]
    [*_, server] = node.process.live_pids
    node.api.get("/abort")
    wait_for("its exit", lambda: server not in node.process.live_pids, bool, 120)
"""


def test_the_end_of_a_test_reports_a_dead_server_and_a_doubtful_one_as_a_gap(inner):
    result = inner(test=INNER.format(scripts=[LEAVES_PROCESSES["the script goes on"], MANAGER]))
    result.assert_outcomes(passed=1, errors=1, failed=1)
    result.stdout.fnmatch_lines(["inconclusive: * s1 *failed-service*", "FAILED *manager*", "ERROR *script*"])
