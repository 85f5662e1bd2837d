"""A wait fails with a full report at its deadline, and at once if a node exits."""

import time

import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.waiting.waits import ConditionNotMet, NodeDied


def test_timeout_reports_the_last_result_and_dumps_stacks(cluster: Cluster) -> None:
    s1, *_ = cluster.nodes
    with pytest.raises(ConditionNotMet) as failure:
        cluster.wait_until(lambda: s1.api.instances("nobody"), ["somebody"], within_s=1)
    assert "['somebody']; last seen: []" in str(failure.value)
    for node in cluster.nodes:
        assert f"{node.name} {node.address} pid {node.pid} running" in str(failure.value)
        node.log.wait_for(r"in _run_timer$")
        assert "event=" in node.log.last_lines(1)[0]  # the last lines skip the stack dump


def test_unexpected_exit_of_a_node_ends_every_wait_at_once(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    begin = time.monotonic()
    cluster.run_for(2)
    assert time.monotonic() - begin >= 2 * cluster.time_scale
    s2.process.kill()
    with pytest.raises(NodeDied, match=r"s2 .*was killed by SIGKILL"):
        cluster.wait_until(lambda: s1.api.instances("nobody"), ["somebody"], within_s=600)
    assert isinstance(cluster["s2"], Node)
    assert cluster["s2"].condition == "crashed"
    s3.process.kill()
    with pytest.raises(NodeDied):
        cluster.run_for(50_000)
