"""A node's daemons stay part of the node, although macOS gives orphans to launchd."""

import os
import signal
import sys

import pytest

from cutheal.harness.cli.commands.doctor import leftovers
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Launch
from cutheal.harness.machine.processes.process_errors import ProcessDied
from cutheal.harness.machine.waits.waiting import wait_for

TIMEOUT_REAL_S = 60

DAEMONIZE = """
import subprocess, sys
kept = sys.argv[1]
daemon = subprocess.Popen(
    [sys.executable, "-S", "-c", "import signal; signal.pause()"],
    start_new_session=kept != "session",
    env=None if kept == "variable" else {},
    close_fds=kept != "file",
)
print("daemon", daemon.pid, flush=True)
"""


@pytest.fixture
def launcher(tmp_path):
    with Launcher.start(tmp_path / "worker") as started:
        yield started


def start_daemon(launcher, kept, name="s1"):
    """Return the node, and its daemon once that is an orphan."""
    argv = (sys.executable, "-S", "-c", DAEMONIZE, kept)
    node = launcher.spawn(Launch(name=name, log_path=launcher.directory / f"{name}.log", argv=argv))
    daemon = int(node.log.wait_for(r"daemon \d+", within_real_s=TIMEOUT_REAL_S).split()[1])
    wait_for("the command to exit", lambda: not linux.is_running(node.pid), bool, TIMEOUT_REAL_S)
    return node, daemon


@pytest.mark.parametrize("kept", ["session", "variable", "file"])
def test_a_daemon_with_one_mark_is_paused_and_killed_with_its_own_node(launcher, kept):
    node, daemon = start_daemon(launcher, kept)
    other_node, other_daemon = start_daemon(launcher, kept, "s2")
    assert (node.live_pids, other_node.live_pids) == ([daemon], [other_daemon])
    node.pause()
    assert linux.is_stopped(daemon)
    node.kill()
    assert node.wait(TIMEOUT_REAL_S).signal == signal.SIGKILL
    assert not linux.is_running(daemon)
    assert linux.is_running(other_daemon)
    launcher.close()
    assert not linux.is_running(other_daemon)


def test_a_node_exits_when_its_daemon_dies(launcher):
    node, daemon = start_daemon(launcher, "file")
    os.kill(daemon, signal.SIGKILL)
    assert node.wait(TIMEOUT_REAL_S).name == "s1"


def test_the_crash_of_a_daemon_is_not_called_a_success(launcher):
    node, daemon = start_daemon(launcher, "file")
    node.pause()
    os.kill(daemon, signal.SIGKILL)
    message = str(ProcessDied(node.wait(TIMEOUT_REAL_S)))
    assert "macOS" in message
    assert "success" not in message


def test_doctor_finds_a_node_that_has_outlived_its_launcher(launcher, monkeypatch):
    launch = Launch(
        name="s1",
        log_path=launcher.directory / "s1.log",
        argv=(),
        entry="tests.machine.processes.node_programs:idle",
    )
    node = launcher.spawn(launch)
    assert f"pid {node.pid})" not in leftovers.check_processes([]).seen
    monkeypatch.setattr(linux, "with_descendants", lambda _roots: [])  # as if pytest had died too
    try:
        os.kill(launcher.pid, signal.SIGKILL)
        wait_for("the launcher to be gone", lambda: not launcher.is_alive, bool, TIMEOUT_REAL_S)
        assert f"pid {node.pid})" in leftovers.check_processes([]).seen
    finally:
        os.kill(node.pid, signal.SIGKILL)
