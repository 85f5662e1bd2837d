"""How a process starts, what it inherits, how it ends, and how its exit is reported."""

import json
import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Launch, LaunchRefused, ProcessDied
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

TIMEOUT_REAL_S = 60.0


@pytest.fixture(scope="module")
def launcher(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(str(Path(__file__).parent))
        directory = tmp_path_factory.mktemp("run") / "worker"
        with Launcher.start(directory) as launcher:
            yield launcher


@pytest.fixture
def spawn(launcher, tmp_path):
    """Spawn a function of `node_programs`, or a command. Everything is killed when the test ends."""
    spawned = []

    def start(program, *argv, name="s1", **options):
        launch = Launch(
            name=name,
            log_path=tmp_path / f"{name}.log",
            argv=argv,
            entry=f"node_programs:{program}" if program else None,
            **options,
        )
        spawned.append(launcher.spawn(launch))
        return spawned[-1]

    yield start
    for process in spawned:
        process.kill()
        process.wait(TIMEOUT_REAL_S)


def test_a_node_with_an_unwritable_log_exits_with_its_own_status(spawn):
    """If the final flush raised, the fork would return into the launcher's code as a second launcher."""
    assert spawn("write_to_a_full_disk").wait(TIMEOUT_REAL_S).status == 0


@pytest.mark.needs_linux
def test_a_node_is_listed_under_its_name_and_reports_the_signal_that_killed_it(spawn, launcher):
    node = spawn("idle", "a", "b")
    assert node.log.wait_for("idle", within_real_s=TIMEOUT_REAL_S) == "idle a b"
    assert node.is_alive
    assert node in launcher.processes
    assert Path(f"/proc/{node.pid}/comm").read_text() == "s1\n"
    lines = (launcher.directory / "spawned.txt").read_text().splitlines()
    assert lines[0] == f"launcher {launcher.pid}"
    assert f"s1 {node.pid}" in lines
    with pytest.raises(WaitTimeout) as caught:
        node.wait(0.01)
    assert str(node.pid) in caught.value.name
    assert caught.value.last_seen.startswith("alive")
    node.terminate()
    assert str(node.wait(TIMEOUT_REAL_S)) == f"s1 (pid {node.pid}) was killed by SIGTERM"


@pytest.mark.needs_linux
def test_a_forked_node_inherits_no_descriptors_or_handlers(spawn, launcher):
    node = spawn("report", "--port", "1", env=(("COLOR", "green"),))
    assert node.wait(TIMEOUT_REAL_S).status == 0
    assert json.loads(node.log.lines()[0]) == {
        "argv": ["s1", "--port", "1"],
        "descriptors": [0, 1, 2],
        "default_signals": True,
        "interrupt": True,
        "stdin": "",
        "parent": launcher.pid,
        "threads": 1,
        "color": "green",
    }
    assert "COLOR" not in os.environ


def test_any_command_can_be_executed(spawn):
    code = "import os; print(sorted(os.listdir('/dev/fd'))[:-1], os.environ['COLOR'])"
    command = spawn(None, sys.executable, "-c", code, name="tool", env=(("COLOR", "red"),))
    assert command.wait(TIMEOUT_REAL_S).status == 0
    inherited = ["0", "1", "2"] if linux.LINUX else ["0", "1", "2", "3"]  # One marks the process tree.
    assert command.log.lines() == [f"{inherited} red"]


def test_a_node_that_dies_while_starting_is_reported_at_once_with_its_last_lines(spawn):
    node = spawn("crash", "127.0.0.1:4711")
    with pytest.raises(ProcessDied) as caught:
        node.log.wait_for("ready", within_real_s=3600)
    message = str(caught.value).splitlines()
    assert message[0] == f"s1 (pid {node.pid}) exited with status 1: RuntimeError: port taken"
    assert message[2] == "    about to listen on 127.0.0.1:4711"
    assert message[-1] == "    RuntimeError: port taken"
    assert caught.value.exit is node.exit
    assert not node.is_alive


@pytest.mark.parametrize(
    ("program", "argv", "status", "last_line"),
    [
        ("exit_with_status", ("3",), 3, None),
        ("exit_with_status", ("0",), 0, None),
        ("exit_with_message", ("no such member",), 1, "no such member"),
        ("nonsense", (), 1, "AttributeError: module 'node_programs' has no attribute 'nonsense'"),
        (None, ("/no/such/toxiproxy",), 127, "cannot execute /no/such/toxiproxy: No such file or directory"),
    ],
)
def test_an_exit_status_means_what_it_means_in_a_shell(spawn, program, argv, status, last_line):
    exit_info = spawn(program, *argv).wait(TIMEOUT_REAL_S)
    assert (exit_info.status, exit_info.signal) == (status, None)
    assert exit_info.last_lines[-1:] == ((last_line,) if last_line else ())


@pytest.mark.needs_linux
def test_a_paused_node_is_stopped_in_every_thread_until_it_is_resumed(spawn):
    node = spawn("threaded")
    node.log.wait_for("threads 4", within_real_s=TIMEOUT_REAL_S)
    node.pause()
    assert linux.thread_states(node.pid) == ("T",) * 4
    node.resume()
    assert "T" not in linux.thread_states(node.pid)
    assert node.is_alive


def test_killing_a_dead_node_is_harmless_but_other_signals_raise(spawn):
    node = spawn("exit_with_status", "7")
    node.wait(TIMEOUT_REAL_S)
    node.kill()
    node.terminate()
    for call in (node.pause, node.resume, lambda: node.signal(signal.SIGUSR1)):
        with pytest.raises(ProcessDied) as caught:
            call()
        assert caught.value.exit.status == 7


def test_last_lines_are_those_of_this_process_not_of_its_predecessor(spawn):
    spawn("crash", "first").wait(TIMEOUT_REAL_S)
    assert spawn("exit_with_status", "1").wait(TIMEOUT_REAL_S).last_lines == ()
    assert spawn("exit_with_message", "second").wait(TIMEOUT_REAL_S).last_lines == ("second",)


def test_stack_dumps_do_not_crash_a_busy_process(spawn):
    """A dump by `faulthandler` could crash, because it reads the frames of threads that keep running."""
    node = spawn("busy")
    node.log.wait_for("busy", within_real_s=TIMEOUT_REAL_S)
    for _ in range(10):
        mark = node.log.mark()
        node.signal(signal.SIGUSR1)
        node.log.wait_for(r"in busy$", mark, within_real_s=TIMEOUT_REAL_S)
    assert node.is_alive


def test_a_launch_whose_log_cannot_be_opened_is_refused(launcher, tmp_path):
    launch = Launch(name="s1", log_path=tmp_path / "missing" / "s1.log", argv=(), entry="node_programs:idle")
    with pytest.raises(LaunchRefused) as caught:
        launcher.spawn(launch)
    assert str(launch.log_path) in str(caught.value)


def test_a_crash_is_reported_without_a_request(spawn):
    node = spawn("idle")
    node.log.wait_for("idle", within_real_s=TIMEOUT_REAL_S)
    os.kill(node.pid, signal.SIGSEGV)
    exit_info = wait_for(
        "the exit to be reported", lambda: node.exit, lambda exit_info: exit_info is not None, TIMEOUT_REAL_S
    )
    assert exit_info.signal == signal.SIGSEGV
    assert any("Fatal Python error: Segmentation fault" in line for line in exit_info.last_lines)


@pytest.mark.needs_linux
def test_concurrent_spawns_and_kills_leak_no_descriptor_or_zombie(launcher, tmp_path):
    def resource_usage():
        pids = launcher.pid, os.getpid()
        children = Path(f"/proc/{launcher.pid}/task/{launcher.pid}/children").read_text()
        return [len(list(Path(f"/proc/{pid}/fd").iterdir())) for pid in pids], children

    def spawn_and_kill(index):
        name = f"n{index}"
        launch = Launch(name=name, log_path=tmp_path / name, argv=(name,), entry="node_programs:idle")
        node = launcher.spawn(launch)
        line = node.log.wait_for("idle", within_real_s=TIMEOUT_REAL_S)
        node.kill()
        return line, node.wait(TIMEOUT_REAL_S).name

    before = resource_usage()
    with ThreadPoolExecutor(8) as pool:
        for index, result in enumerate(pool.map(spawn_and_kill, range(24))):
            assert result == (f"idle n{index}", f"n{index}")
    assert resource_usage() == before
    assert launcher.processes == []


def test_listens_is_true_only_for_the_listening_process() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child,
    ):
        address = listener.getsockname()
        assert linux.listens(os.getpid(), *address)
        assert not linux.listens(child.pid, *address)
    assert not linux.listens(os.getpid(), *address)
    assert not linux.listens(2**22, *address)
