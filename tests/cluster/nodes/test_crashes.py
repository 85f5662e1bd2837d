"""An unexpected exit is reported exactly once, whatever happens to the node afterwards."""

import os
import signal
from contextlib import nullcontext, suppress

import pytest

from cutheal import ConditionNotMet, NodeDied, Schedule
from cutheal.harness.faults import scheduled
from cutheal.harness.machine.waits.waiting import wait_for

WITHIN_S = 600


def crash(node):
    node.process.signal(signal.SIGSEGV)
    node.process.wait(60)


def assert_reported_once(cluster, name):
    with pytest.raises(NodeDied, match=name):
        cluster.check_alive()
    cluster.check_alive()


def test_a_crashed_node_is_not_running(cluster):
    crash(cluster["s1"])
    assert (cluster["s1"].is_running, cluster["s1"].condition) == (False, "crashed")
    assert_reported_once(cluster, "s1")


def test_each_of_several_crashes_of_one_node_is_reported(cluster):
    for _ in range(2):
        crash(cluster["s1"])
        cluster["s1"].restart()
    with pytest.raises(NodeDied):
        cluster.check_alive()
    assert_reported_once(cluster, "s1")


@pytest.mark.needs_linux
def test_a_kill_right_after_a_fatal_signal_does_not_hide_it(cluster):
    """A real-time signal has no handler, so the process is doomed as soon as it is sent."""
    cluster["s1"].process.signal(signal.SIGRTMIN)
    cluster["s1"].kill()
    assert_reported_once(cluster, "s1")


def test_removing_a_node_does_not_hide_its_crash(cluster):
    crash(cluster["s3"])
    with suppress(NodeDied):  # The wait for the other nodes reports it, if it has to wait.
        cluster.remove_node("s3")
        cluster.check_alive()
        pytest.fail("the crash was not reported")


def test_closing_the_cluster_does_not_hide_an_exit(cluster):
    cluster["s1"].process.terminate()
    cluster["s1"].process.wait(60)
    cluster.close()
    assert_reported_once(cluster, "s1")


@pytest.mark.parametrize("wait", ["wait_converged", "wait_members"])
def test_a_wait_that_holds_without_the_crashed_node_still_fails(cluster, wait):
    crash(cluster["s3"])
    with pytest.raises(NodeDied):
        getattr(cluster, wait)(within_s=WITHIN_S)


def test_a_wait_whose_condition_the_crash_fulfills_still_fails(cluster):
    s1 = cluster["s1"]

    def has_exited():
        was_alive = s1.process.is_alive
        if was_alive:
            crash(s1)
        return not was_alive

    with pytest.raises(NodeDied):
        cluster.wait_until(has_exited, True, within_s=WITHIN_S)


def test_waiting_for_the_condition_crashed_expects_the_crash(cluster):
    cluster["s1"].process.signal(signal.SIGSEGV)
    cluster.wait_until(lambda: cluster["s1"].condition, "crashed", within_s=WITHIN_S)
    cluster.check_alive()


def test_an_expected_error_of_a_nemesis_block_does_not_hide_a_crash(cluster):
    crash(cluster["s1"])
    pause = scheduled.Pause(node="s2", at_s=0, for_s=1)
    nemesis = cluster.nemesis(schedule=Schedule(nodes=("s1", "s2", "s3"), faults=(pause,), for_s=1))
    with suppress(ZeroDivisionError), nemesis:
        wait_for("the nemesis to notice", lambda: nemesis.problem, bool, 60)
        raise ZeroDivisionError
    [message] = cluster.parts.faults.take_untested()
    assert "SIGSEGV" in message


def test_the_crash_of_an_agent_is_reported(cluster):
    agent = cluster.agent("C1", services=["payments"])
    crash(agent)
    assert_reported_once(cluster, "C1")


def test_an_expected_crash_is_awaited_and_is_no_error(cluster):
    with cluster.expect_crash("s1", within_s=WITHIN_S) as exits:
        cluster["s1"].process.signal(signal.SIGSEGV)
        cluster.run_for(1)
    assert [end.signal for end in exits] == [signal.SIGSEGV]
    cluster["s1"].restart()
    cluster.check_alive()


def test_an_expected_crash_has_to_happen_unless_it_is_optional(cluster):
    with cluster.expect_crash("s1", optional=True) as exits:
        pass
    assert exits == []
    with pytest.raises(ConditionNotMet), cluster.expect_crash("s1", within_s=1):
        cluster["s1"].kill()


def test_an_expectation_covers_only_its_node_and_its_block(cluster):
    crash(cluster["s1"])
    with cluster.expect_crash("s1", optional=True) as exits:
        crash(cluster["s2"])
    assert exits == []
    with pytest.raises(NodeDied, match="s1"):
        cluster.check_alive()
    assert_reported_once(cluster, "s2")


@pytest.mark.parametrize("is_noticed", [False, True])
def test_a_kill_that_the_test_has_begun_itself_is_no_crash(cluster, is_noticed):
    s1 = cluster["s1"]
    s1.process.kill()
    s1.process.wait(20)
    if is_noticed:
        assert s1.condition == "crashed"
    s1.kill()
    cluster.check_alive_now()
    assert s1.condition == "killed"


@pytest.mark.parametrize("is_expected", [True, False])
def test_a_wait_for_one_crash_does_not_swallow_another(cluster, is_expected):
    s1, s2, _ = cluster.nodes
    with cluster.expect_crash(s2) if is_expected else nullcontext():
        for node in (s1, s2):
            os.kill(node.pid, signal.SIGKILL)
            node.process.wait(10)
        with pytest.raises(NodeDied, match="s1"):
            cluster.wait_until(lambda: s2.condition, "crashed", within_s=60)
        assert cluster.wait_until(lambda: s2.condition, "crashed", within_s=60) == "crashed"
