"""A node is a whole process tree: faults reach the server, however a script has started it."""

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from cutheal import Command, ExternalProgram, ProcessDied, ProcessesSurvived, Unreachable
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.waits.waiting import wait_for

SERVER = shlex.join([sys.executable, str(Path(__file__).parent / "pid_server.py")])
SETSID = shlex.join(
    [sys.executable, "-Sc", "import os, sys; os.setsid(); os.execv(sys.argv[1], sys.argv[1:])"]
)
"""macOS has no such command."""
SOON_REAL_S = 60.0


def below_a_shell(script):
    return f"sh -c {shlex.quote(f'{script}; true')}; true"


SCRIPTS = {
    "executed": f"exec {SERVER} {{port}}",
    "a child": f"{SERVER} {{port}}; true",
    "in the background": f"{SERVER} {{port}} & wait",
    "in a session of its own": f"{SETSID} {SERVER} {{port}} & wait",
    "a daemon whose starter has ended": f"({SETSID} {SERVER} {{port}} &)",
    "below three shells": below_a_shell(below_a_shell(f"{SERVER} {{port}}")),
}


def program(script):
    return ExternalProgram(Command(["sh", "-c", script]))


@pytest.fixture
def start(cluster_factory):
    return lambda script: cluster_factory(nodes=1, program=program(script)).nodes[0]


def server_of(node):
    """Return the PID that the server reports."""
    return int(node.api.get("/").text)


def running(pids):
    return [pid for pid in pids if linux.is_running(pid)]


@pytest.mark.parametrize("script", SCRIPTS.values(), ids=SCRIPTS.keys())
def test_pause_kill_and_terminate_affect_all_processes_of_a_node(start, script):
    node = start(script)
    server, pids = server_of(node), node.process.live_pids
    assert server in pids
    node.pause()
    assert all(linux.is_stopped(pid) for pid in pids)
    node.resume()
    assert server_of(node) == server
    node.kill()
    assert running(pids) == []
    with pytest.raises(Unreachable):
        node.api.get("/")
    node.restart()
    assert server_of(node) != server
    pids = node.process.live_pids
    node.terminate()
    assert running(pids) == []


def test_a_node_can_be_paused_while_it_spawns_processes(start):
    """Between vfork and exec, the parent blocks in the kernel, where SIGSTOP does not stop it."""
    again = "import subprocess\nwhile True: subprocess.run(['true'])"
    node = start(f"{shlex.join([sys.executable, '-c', again])} & exec {SERVER} {{port}}")
    for _ in range(50):
        node.pause()
        assert all(linux.is_stopped(pid) for pid in node.process.live_pids)
        node.resume()


def test_terminate_waits_for_a_server_that_outlives_its_script(start, tmp_path):
    """The script dies on SIGTERM immediately, while the server shuts down gracefully."""
    server = f"trap 'sleep 0.2; echo drained > {tmp_path}/end; exit' TERM; while :; do sleep 0.05; done"
    node = start(f"sh -c {shlex.quote(server)} & {SERVER} {{port}}; true")
    node.terminate()
    assert (tmp_path / "end").read_text() == "drained\n"


def test_processes_started_by_a_sigterm_handler_are_not_terminated(start, tmp_path):
    """A handler may run commands, such as one that makes the server save its data."""
    clean_up = f"sh -c 'sleep 0.2; echo saved > {tmp_path}/end'"
    node = start(f"trap {shlex.quote(clean_up)} TERM; {SERVER} {{port}} & wait; wait")
    node.terminate()
    assert (tmp_path / "end").read_text() == "saved\n"


def test_a_daemonized_node_crashes_only_when_the_daemon_dies(start):
    """The successful exit of its start command does not count as a crash."""
    node = start(SCRIPTS["a daemon whose starter has ended"])
    assert node.lifecycle.crashes.take() is None
    os.kill(server_of(node), signal.SIGSEGV)
    node_exit = wait_for("its death", node.lifecycle.crashes.take, bool, SOON_REAL_S)
    if linux.LINUX:
        assert node_exit.signal == signal.SIGSEGV
    else:
        assert "macOS" in str(ProcessDied(node_exit))
    node.restart()


def test_a_crash_of_the_main_process_kills_the_rest_of_the_node(start):
    node = start(SCRIPTS["in the background"])
    server = server_of(node)
    os.kill(node.pid, signal.SIGKILL)
    wait_for("its death", node.lifecycle.crashes.take, bool, SOON_REAL_S)
    assert not linux.is_running(server)
    node.restart()


def test_a_script_that_kills_its_process_group_affects_only_its_node(start):
    """Many start scripts end with `kill 0`."""
    node = start(f"trap 'trap - TERM; kill 0' TERM; {SERVER} {{port}} & wait")
    node.terminate()
    node.restart()
    assert server_of(node)


def test_killing_the_supervisor_of_a_node_kills_all_its_processes(start):
    node = start(SCRIPTS["in a session of its own"])
    pids = node.process.live_pids
    psutil.Process(node.pid).parent().kill()
    wait_for("its death", node.lifecycle.crashes.take, bool, SOON_REAL_S)
    assert running(pids) == []
    node.restart()


def test_restart_refuses_while_an_outside_process_holds_the_port(start, tmp_path):
    """This happens when `docker run` is killed and its container keeps running."""
    node = start(f"{SERVER} {{port}}; true")
    node.kill()
    port = str(node.plan.port)
    with subprocess.Popen([*shlex.split(SERVER), port], start_new_session=True) as outside:
        wait_for(
            "it to listen", lambda: linux.listens(outside.pid, "127.0.0.1", int(port)), bool, SOON_REAL_S
        )
        with pytest.raises(ProcessesSurvived) as caught:
            node.restart()
        outside.kill()
    assert f"(pid {outside.pid})" in caught.value.names[0]
    assert node.condition is ProcessState.KILLED
    node.restart()


def test_a_failed_restart_raises_process_died(start, tmp_path):
    node = start(f"test ! -e {tmp_path}/broken && exec {SERVER} {{port}}")
    (tmp_path / "broken").touch()
    with pytest.raises(ProcessDied):
        node.restart()
    (tmp_path / "broken").unlink()
    assert node.condition is ProcessState.CRASHED
    node.restart()
