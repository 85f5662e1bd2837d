"""The plugin with real processes: failure reports, and cleanup after a process is killed."""

import os
import signal

import pytest

from cutheal.harness.machine.processes.linux import is_running
from cutheal.harness.machine.processes.waiting import wait_for
from tests.plugin.conftest import InnerRun

PLENTY_REAL_S = 60.0
GONE_REAL_S = 60.0
"""One second and what a busy machine adds; without guardian and parent-death signal it takes 7 s."""

KILLED = """
import psutil
def test_killed(cluster):
    pids = [str(process.pid) for process in psutil.Process().children(recursive=True)]
    with open(os.environ["INNER_RUN_NOTES"], "a") as notes: notes.write(" ".join(pids) + "\\n")
    cluster.nodes[0].pause()
    os.kill(os.getpid(), 9)
def test_rest(cluster): pass
"""


def test_failure_report_shows_nodes_faults_and_next_steps(inner: InnerRun) -> None:
    """The terminal shows a summary, and the bundle holds the details."""
    result = inner(
        *("-n1", "--cluster-seed=7", "--time-scale=0.1"),
        test="""
        def test_fails(cluster):
            s1, s2, s3 = cluster.nodes
            cluster.cut(s1, s2)
            s3.kill()
            assert False, "the test's own reason"
        def test_passes(cluster): assert len(cluster.nodes) == 3
        """,
    )
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(
        [
            "*_ test_fails _*",
            "the test's own reason; s2 received nothing from s1, and s3 was killed",
            "*- cluster -*",
            "s1, s2 running; s3 killed",
            "links cut: *s1*s2*",
            "*- what happened -*",
            "since * s: cut s1 -> s2*",
            "since * s: s3 killed",
            "* s: the test failed; s2 received nothing from s1, and s3 was killed",
            "*- what to do next -*",
            "open the report: */report.html *",
            "run it again: * pytest *::test_fails --cutheal-seed 7 --cutheal-time-scale 0.1 * -n 0",
            "replay the same faults: *cutheal replay *",
        ]
    )
    result.stdout.no_fnmatch_line("*event=*")
    [bundle] = inner.pytester.path.glob(".pytest_cache/d/cutheal/*/")
    assert f" {bundle / 'report.html'} " in result.stdout.str()
    assert (bundle / "s1.log").stat().st_size


def test_a_cluster_that_fails_to_start_leaves_its_logs(inner: InnerRun) -> None:
    """The logs are shown and saved as for a running cluster, and the next test gets a new cluster."""
    result = inner(
        test="""
        @pytest.mark.cluster(config={"limits.nonsense": 1})
        def test_wrong(cluster): pass
        def test_right(cluster): pass
        """,
    )
    result.assert_outcomes(passed=1, errors=1)
    result.stdout.fnmatch_lines(
        [
            "*a node exited unexpectedly: s[123] (pid *exited with status 2*",
            "*- cluster -*",
            "*s[123]* crashed*",
            "*last lines of s[123]: */s[123].log*",
            "*nodecore: limits.nonsense *",
        ]
    )
    logs = inner.pytester.path.glob(".pytest_cache/d/cutheal/*test_wrong*/s[123].log")
    # Whichever node was the first to end, the others may not have come to write anything.
    assert any("nodecore: limits.nonsense " in log.read_text(encoding="utf-8") for log in logs)


RUN_AGAIN = """
from _pytest.runner import runtestprotocol

def pytest_runtest_protocol(item, nextitem):
    if item.name == "test_does_not_look":
        runtestprotocol(item, nextitem=nextitem, log=False)
"""


def test_killed_launcher_or_node_fails_only_one_test(inner: InnerRun) -> None:
    """The test that finds the process dead errors, and the next test gets a new cluster.

    If a plugin reruns a failed test, the findings of the two runs stay separate.
    """
    inner.pytester.makeconftest(RUN_AGAIN)
    result = inner(
        test="""
        import psutil
        from cutheal.harness.machine.processes.waiting import wait_for
        def test_before(cluster): pass
        def test_sees_it(cluster):
            for launcher in psutil.Process().children():
                launcher.kill()
                wait_for("its end", launcher.is_running, lambda runs: not runs, 10)
        def test_after(cluster): assert cluster.nodes[0].api.instances("ServiceA0") == []
        def test_does_not_look(cluster):
            os.kill(cluster.nodes[1].pid, 11)
            wait_for("the end of s2", lambda: cluster.nodes[1].process.exit, bool, 10)
        """
    )
    result.assert_outcomes(passed=4, errors=2)
    result.stdout.fnmatch_lines(
        [
            "*ERROR at teardown of test_sees_it*",
            "*ERROR at teardown of test_does_not_look*",
            "a node exited unexpectedly: s2 * was killed by SIGSEGV*",
        ]
    )


def test_killed_pytest_leaves_no_process_or_directory(inner: InnerRun) -> None:
    inner.prepare(test=KILLED)
    with inner.start() as run:
        assert run.wait(PLENTY_REAL_S) == -signal.SIGKILL
    wait_until_gone([int(pid) for pid in inner.notes[0].split()])
    wait_for("the directory to go", lambda: inner.left_behind, lambda left: left == [], GONE_REAL_S)


def wait_until_gone(pids: list[int]) -> None:
    assert os.getpid() not in pids
    wait_for("all to be gone", lambda: [p for p in pids if is_running(p)], lambda left: not left, GONE_REAL_S)


def test_passed_test_with_cuts_that_affected_nothing_is_reported(inner: InnerRun) -> None:
    """Such a test passes without demonstrating anything."""
    result = inner(
        test="""
        from cutheal import Command, ForeignProgram, LogLine

        MUTE = Command(["sh", "-c", "echo here > note; echo up; exec sleep 100"], own_host=True)

        @pytest.mark.cluster(program=ForeignProgram(MUTE, ready=LogLine("up")), nodes=2)
        def test_vain(cluster):
            with cluster.cut("s1", "s2"): pass

        @pytest.mark.cluster(program=ForeignProgram(MUTE, ready=LogLine("up")), nodes=1, disk=True)
        def test_full(cluster):
            with cluster["s1"].disk.full(): pass

        @pytest.mark.cluster(program=ForeignProgram(MUTE, ready=LogLine("up")), nodes=1, disk=True)
        def test_met(cluster):
            with cluster["s1"].disk.full(): cluster["s1"].restart()
            with cluster["s1"].disk.full(): pass
        """
    )
    result.assert_outcomes(passed=3)
    result.stdout.fnmatch_lines(
        [
            "cutheal: * nothing: 2",
            "  test_inner.py::test_vain: cut s1 -> s2 *",
            "  test_inner.py::test_full: *",
        ]
    )


def test_the_summary_of_a_crash_at_startup_leads_with_its_message_despite_a_stall(
    inner: InnerRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    result = inner(
        test="""
        from cutheal import Cluster, Command, ExternalProgram
        Cluster.stall_warning = lambda self, since: "stalled"
        @pytest.mark.cluster(program=ExternalProgram(Command(["sh", "-c", "echo typo; exit 2"])), nodes=1)
        def test_it(cluster): pass
        """
    )
    result.stdout.fnmatch_lines(["ERROR test_inner.py::test_it - s1 *: typo;*stalled"])
