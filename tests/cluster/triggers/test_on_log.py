"""Faults that wait for a log line, and how they are recorded."""

import select
import signal
import socket
import threading

import pytest

from cutheal import Capability, Command, ExternalProgram, FaultNotApplied, LogLine, Unsupported
from tests.cluster.triggers.traffic import RECORDER, TIMEOUT_S, tell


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


@pytest.mark.parametrize(("line", "untested_count"), [("stop", 0), ("something else", 1)])
def test_an_error_in_the_block_is_not_hidden_and_the_fault_ends(shared, line, untested_count):
    def fail_in_the_block():
        with shared.on_log("got stop").pause("s2"):
            tell(shared["s1"], line)
            raise KeyError(line)

    with pytest.raises(KeyError):
        fail_in_the_block()
    assert shared["s2"].condition == "running"
    assert len(shared.parts.faults.take_untested()) == untested_count


def test_ctrl_c_while_the_block_waits_for_the_fault_to_start_still_ends_it(shared, mark):
    s1 = shared["s1"]
    fault = shared.on_log("got stop").pause()

    def interrupt_the_heal(node):
        if node.condition == "paused":
            is_asked_to_stop, _, _ = select.select([fault._armed._stop_read_fd], [], [], TIMEOUT_S)
            assert is_asked_to_stop
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    s1.watchers.append(interrupt_the_heal)
    with socket.create_connection((s1.host, s1.port)) as client:
        client.sendall(b"stop\n")
        s1.log.wait_for("got stop", mark)
        with pytest.raises(KeyboardInterrupt):
            fault.heal()
    s1.watchers.remove(interrupt_the_heal)
    assert fault.has_started
    assert s1.condition == "running"


def test_a_duration_of_months_lasts_until_the_end_of_the_block(shared):
    with shared.on_log("got stop").isolate(for_s=1e7) as fault:
        tell(shared["s1"], "stop")
        fault.wait()
        assert not shared.links.no_faults_active()
    assert shared.links.no_faults_active()


def test_a_trigger_without_a_fault_cannot_be_entered(shared):
    with pytest.raises(TypeError, match="kill"), shared.on_log("snapshot"):
        pass


@pytest.mark.parametrize(
    "arguments", [{"pattern": "("}, {"pattern": ""}, {"pattern": "elected|"}, {"pattern": "x", "node": "s9"}]
)
def test_invalid_arguments_are_refused_at_once(shared, arguments):
    with pytest.raises(ValueError, match=r"pattern|s9"):
        shared.on_log(**arguments)


def test_closing_a_cluster_disarms_its_triggers(cluster_factory):
    cluster = cluster_factory(program=RECORDER, nodes=1)
    fault = cluster.on_log("never").kill()
    cluster.close()
    assert not fault.has_started  # The plugin fails this test if the trigger's thread is still there.


def ticker(**keywords):
    command = Command(["sh", "-c", "while :; do echo tick; sleep 0.05; done"], netns=True)
    return ExternalProgram(command, ready=LogLine("tick"), **keywords)


@pytest.mark.parametrize(("action", "condition"), [("kill", "killed"), ("pause", "paused")])
def test_each_node_of_a_mixed_cluster_decides_whether_it_can_be_hit(cluster_factory, action, condition):
    cluster = cluster_factory(nodes={"db": ticker(lacks=[Capability(action)]), "worker": ticker()})
    for trigger, target in ((cluster.on_log("tick", node="db"), None), (cluster.on_log("tick"), "db")):
        with pytest.raises(Unsupported) as refusal:
            getattr(trigger, action)(target)
        assert refusal.value.capability == action
    cluster["worker"].pause()
    with getattr(cluster.on_log("tick"), action)() as fault:
        cluster["db"].log.wait_for("tick", cluster["db"].log.mark())
        cluster["worker"].resume()
        fault.wait()
        assert [node.condition for node in cluster.nodes] == ["running", condition]
