"""A pause and a kill end with their `with` block, as any other fault does."""

import pytest

from cutheal.harness.machine.kernel import linux


def test_a_pause_ends_with_its_block_even_if_that_raises(cluster):
    s1 = cluster["s1"]
    with pytest.raises(KeyError), s1.pause():  # noqa: PT012
        assert (s1.condition, linux.is_stopped(s1.pid)) == ("paused", True)
        raise KeyError
    assert (s1.condition, linux.is_stopped(s1.pid)) == ("running", False)


def test_a_killed_node_is_restarted_after_its_block(cluster):
    s1 = cluster["s1"]
    with s1.kill():
        assert s1.condition == "killed"
    assert s1.is_running
    assert s1.api.instances("payments") == []


def test_a_block_leaves_a_condition_that_the_test_has_changed(cluster):
    s1, s2, _ = cluster.nodes
    with s1.pause():
        s1.kill()
    with s2.kill():
        s2.restart()
        pid = s2.pid
    assert (s1.condition, s2.pid) == ("killed", pid)


def test_the_pause_of_an_agent_ends_with_its_block(cluster):
    agent = cluster.agent("C1", ["payments"])
    with agent.pause():
        assert agent.condition == "paused"
    assert agent.condition == "running"
