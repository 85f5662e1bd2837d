"""Attaching to a process that is already running, for clock skew or as a Python node with `speed`."""

import subprocess
import sys

import pytest

from cutheal import Command, ExternalProgram, LogLine, Unsupported
from cutheal.harness.machine.clocks import skew
from cutheal.harness.machine.clocks.dilation import ClusterTime, dilation_problem

pytestmark = pytest.mark.skipif(dilation_problem() is not None, reason=dilation_problem() or "")

RUN_ENTRY = (
    "import sys; from cutheal.harness.machine.launcher.child_setup import run_entry; "
    "sys.exit(run_entry('node', sys.argv[1], sys.argv[2:]))"
)


def test_python_node_starts_in_a_cluster_that_is_hours_ahead():
    """A restarted node's clock jumps ahead while the node waits for its tracer, which is not a timeout."""
    started_now = ClusterTime.start(10)
    an_hour_old = ClusterTime(speed=10, since_ns=tuple(ns - 3600 * 10**9 for ns in started_now.since_ns))
    entry, argv = an_hour_old.wrap("builtins:print", ["started"])
    result = subprocess.run(
        [sys.executable, "-c", RUN_ENTRY, entry, *argv], capture_output=True, text=True, check=False
    )
    assert (result.stdout, result.stderr) == ("['started']\n", "")


def test_denied_access_to_a_node_is_unsupported_and_not_recorded(cluster_factory, monkeypatch):
    def deny(pid, _shift):
        raise skew.memory_access_error(pid, PermissionError(13, "Permission denied"))

    monkeypatch.setattr(skew, "set_clock", deny)
    program = ExternalProgram(Command(["sh", "-c", "echo up; exec tail -f /dev/null"]), ready=LogLine("up"))
    cluster = cluster_factory(program=program, nodes=1)
    with pytest.raises(Unsupported, match="Permission denied"):
        cluster["s1"].clock("+1h")
    assert cluster.faults == []
