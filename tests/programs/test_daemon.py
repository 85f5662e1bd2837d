"""Nodes whose server cutheal cannot control, because a daemon started it or it cannot be inspected.

Faults that would not reach such a server are refused, because they would let every test pass.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, Unsupported
from cutheal.harness.programs.protocol import Capability
from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.programs.test_same_ports import SERVER

DAEMON = [sys.executable, str(Path(__file__).with_name("daemon.py"))]


@pytest.fixture
def via_daemon(tmp_path):
    """Start a daemon, and return the command prefix that makes it run a command."""
    path = str(tmp_path / "daemon")
    with subprocess.Popen([*DAEMON, "serve", path], stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield [*DAEMON, "ask", path]
        process.kill()


def program(peer, *before):
    """Return a program whose nodes contact their peer at this address."""
    return ExternalProgram(Command([*before, *SERVER, peer]))


def test_process_faults_are_refused_for_a_server_behind_a_daemon(via_daemon, cluster_factory):
    """They would affect only the daemon's client, and the server would keep running."""
    (s1,) = cluster_factory(nodes=1, program=program("nobody", *via_daemon)).nodes
    faults = {Capability.PAUSE: s1.pause, Capability.KILL: s1.kill, Capability.RESTART: s1.restart}
    for capability, inject in faults.items():
        with pytest.raises(Unsupported, match=r"python3 .* \(pid \d+\)") as caught:
            inject()
        assert caught.value.capability is capability
        assert s1.api.get("/").text == "hello"
    assert s1.is_running


def test_a_cut_of_advertised_addresses_is_refused_for_a_server_behind_a_daemon(via_daemon, cluster_factory):
    """The proxies could not attribute the server's connections to its node."""
    cluster = cluster_factory(nodes=2, program=program("{nodes[s1]}", *via_daemon))
    s1, s2 = cluster.nodes
    with pytest.raises(Unsupported) as caught:
        cluster.partition([s1], [s2])
    assert caught.value.capability is Capability.DIAL_MAP
    assert s2.api.get("/peer").text == "hello"


def test_a_cut_of_links_works_for_a_server_behind_a_daemon(via_daemon, cluster_factory):
    """A link is cut for every process that uses it."""
    cluster = cluster_factory(nodes=2, program=program("{peers}", *via_daemon))
    s1, s2 = cluster.nodes
    with cluster.partition([s1], [s2]):
        assert s2.api.get("/peer").text == "no answer"
    assert s2.api.get("/peer").text == "hello"


def test_cuts_are_correct_or_refused_without_cap_sys_ptrace(pytester):
    """Runs `uninspectable.py` without the right to inspect other processes."""
    run = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "no:cacheprovider",
        Path(__file__).with_name("uninspectable.py"),
    ]
    without = ["setpriv", "--bounding-set=-sys_ptrace", "--inh-caps=-sys_ptrace"] if os.getuid() == 0 else []
    pytester.run(*without, *run, *DISABLED_PLUGINS.split()).assert_outcomes(passed=3)
