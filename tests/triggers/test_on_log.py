"""Faults that wait for a log line, and how they are recorded."""

import pytest

from cutheal import FaultNotApplied
from tests.triggers.traffic import RECORDER, tell


def test_the_node_that_logs_the_line_is_killed_and_is_ready_after_the_block(shared):
    s1, s2 = shared.nodes
    with shared.on_log(r"got term \d+").kill() as fault:
        tell(s1, "term limits")
        tell(s2, "term 7")
        fault.wait()
        assert (fault.node, s1.condition, s2.condition) == ("s2", "running", "killed")
    assert s2.view().ready


def test_earlier_lines_and_other_nodes_and_the_first_matches_are_ignored(shared):
    s1, s2 = shared.nodes
    tell(s1, "elected")
    with shared.record() as recording, shared.on_log(r"elected.*", node=s1, after=1).pause(s2) as fault:
        tell(s2, "elected elsewhere")
        tell(s1, "elected once")
        tell(s1, "elected twice")
        fault.wait()
        assert s2.condition == "paused"
    assert s2.is_running
    [recorded] = recording.history().faults
    assert recorded.description == "s2 paused when s1 logged 'elected twice'"
    assert (recorded.facts.nodes, recorded.facts.state) == (("s2",), "paused")


def test_a_line_at_the_very_end_of_the_block_still_starts_the_fault(shared):
    for _ in range(20):
        with shared.on_log("got last").isolate() as fault:
            tell(shared["s1"], "last")
        assert fault.has_started
    assert shared.faults[-1].description == "isolate s1 (blackhole) when s1 logged 'got last'"
    assert shared.links.no_faults_active()


def test_a_fault_with_a_duration_ends_by_itself(shared):
    s1 = shared["s1"]
    first_pid = s1.pid
    with shared.on_log("got boom").kill(for_s=0.05):
        tell(s1, "boom")
        shared.wait_until(lambda: s1.is_running and s1.pid != first_pid, True, within_s=60)
        second_pid = s1.pid
    assert s1.pid == second_pid


def test_a_node_can_be_killed_while_it_restarts(shared):
    s1 = shared["s1"]
    with shared.on_log("listening").kill() as fault:
        s1.restart()
        fault.wait()
        assert s1.condition == "killed"
    shared.check_alive()


def test_a_line_that_never_came_is_an_error(shared):
    with pytest.raises(FaultNotApplied, match="got something else"), shared.on_log("snapshot").kill():
        tell(shared["s1"], "something else")


@pytest.mark.parametrize("line", ["stop", "something else"])
def test_an_error_in_the_block_is_not_hidden_and_the_fault_ends(shared, line):
    def fail_in_the_block():
        with shared.on_log("got stop").pause("s2"):
            tell(shared["s1"], line)
            raise KeyError(line)

    with pytest.raises(KeyError):
        fail_in_the_block()
    assert shared.links.no_faults_active()


@pytest.mark.parametrize("arguments", [{"pattern": "("}, {"pattern": ""}, {"pattern": "x", "node": "s9"}])
def test_invalid_arguments_are_refused_at_once(shared, arguments):
    with pytest.raises(ValueError, match=r"pattern|s9"):
        shared.on_log(**arguments)


def test_closing_a_cluster_disarms_its_triggers(cluster_factory):
    cluster = cluster_factory(program=RECORDER, nodes=1)
    fault = cluster.on_log("never").kill()
    cluster.close()
    assert not fault.has_started  # The plugin fails this test if the trigger's thread is still there.
