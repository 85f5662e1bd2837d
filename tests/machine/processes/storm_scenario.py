"""The tests of the inner run of the kill storm: a process tree, an agent, cuts and heals."""

import pytest

from cutheal import Command, ExternalProgram, LogLine

IDLE = "while :; do sleep 1000; done"
TREE = f"""
sh -c 'sh -c "{IDLE}"; true' &
(setsid sh -c '(setsid sh -c "{IDLE}" &); {IDLE}' &)
(setsid sh -c 'kill -STOP $$' &)
echo up
wait
"""
"""Three levels of children, daemons that have detached themselves twice, and one that is stopped."""


PROGRAM = ExternalProgram(Command(["sh", "-c", TREE]), ready=LogLine("^up$"))


@pytest.fixture
def tree(cluster_factory):
    """A node that consists of many processes."""
    return cluster_factory(nodes=1, program=PROGRAM).nodes[0]


@pytest.mark.parametrize("number", range(3))
def test_storm(tree, cluster, moments, number):
    s1, s2, s3 = cluster.nodes
    cluster.agent("C1", ["orders"])
    s3.pause()
    tree.pause()
    for _ in range(2):
        moments.phase = "cut"
        with cluster.isolate(s1):
            cluster.wait_until(lambda: s2.api.state()["loaded"], True, within_s=5)
            moments.phase = "heal"
