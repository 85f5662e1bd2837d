"""Convergence after a non-transitive partition, and after partitions of every kind of cut."""

import pytest

from cutheal import Agent, Cluster, Cut
from cutheal.harness.cli.commands.demo_scenario import AGENTS, SERVICES
from tests.integration.profiles import CORRECTED
from tests.integration.registrations import key

WATCH_S = 50
"""In scaled seconds. It exceeds a heartbeat timeout, a removal and a new registration together."""


def missing(cluster: Cluster, agents: list[Agent]) -> list[str]:
    """Describe each agent that is currently missing from a service on a node."""
    return [
        f"{agent.name} missing from {service} on {node.name}"
        for node, data in [(node, node.view().data) for node in cluster.nodes]
        for service in SERVICES
        for agent in agents
        if str(agent.instance) not in data.get(key(service), ())
    ]


@pytest.mark.cluster(profile=CORRECTED)
@pytest.mark.requirement("R23b")
def test_bridged_partition_heals_and_loses_no_client_under_corrected(cluster: Cluster) -> None:
    """Only S2 and S3 are disconnected. S1 reaches both, and the clients reach all nodes.

    The heartbeats are spread over several owners. `test_document.py` has the same cut under `documented`.
    """
    s1, s2, s3 = cluster.nodes
    agents = [cluster.agent(name, SERVICES) for name in AGENTS]
    cluster.wait_until(lambda: missing(cluster, agents), [], within_s=20)
    marks = {node: node.log.mark() for node in cluster.nodes}
    with cluster.partition([s2], [s3]):
        cluster.wait_members({s1: [s1, s2, s3], s2: [s1, s2], s3: [s1, s3]}, within_s=60)
        for _ in range(WATCH_S):
            assert missing(cluster, agents) == []
            cluster.run_for(1)
    for node in cluster.nodes:
        assert "event=instance_removed" not in node.log.since(marks[node])
    cluster.wait_until(lambda: missing(cluster, agents), [], within_s=60)
    cluster.wait_converged(within_s=40)


@pytest.mark.parametrize(
    "cut",
    [
        "hold",
        "slow(200,50)",
        "reset",
        "rate(50)",
        "slow_close(100)",
        "slice(100,200)",
        "cut_after(5000)",
        Cut.slow(ms=100),
    ],
    ids=str,
)
def test_partition_of_any_kind_is_verified_and_heals(cluster: Cluster, cut: str | Cut) -> None:
    s1, s2, s3 = cluster.nodes
    with cluster.partition([s1, s2], [s3], cut=cut) as fault:
        assert repr(fault) == f"<partition {{s1, s2}} | {{s3}} ({Cut.parse(str(cut))}), active>"
        assert cluster.links.verify().reading("s1", "s3").code != "ooo"
    assert {cell.reading.code for cell in cluster.links.verify()} == {"ooo"}
    cluster.wait_converged(within_s=120)
