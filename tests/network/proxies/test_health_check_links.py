"""A cut separates a node from the instances that it health-checks (R19)."""

import socket

import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.faults.node_links import Channel

WITHIN_S = 400.0
"""Scaled seconds (20 wall-clock seconds). Checks run every 5, and three in a row change the health."""


def probe_codes(cluster: Cluster) -> dict[str, str]:
    return {
        cell.source: cell.reading.code for cell in cluster.links.matrix() if cell.channel is Channel.PROBE
    }


@pytest.mark.requirement("R19")
@pytest.mark.cluster(nodes=2, cp=True)
def test_a_node_that_is_cut_off_from_an_instance_marks_it_unhealthy(cluster: Cluster) -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as silent:  # a TCP health check only connects
        checked = cluster.probe_links("{}:{}".format(*silent.getsockname()))
        assert probe_codes(cluster) == {"s1": "o**", "s2": "o**"}, "only the connect step can be probed"
        (checker, other) = cluster.nodes
        service = cluster.service_owned_by(checker)

        def health() -> list[bool]:
            return [instance.healthy for node in cluster.nodes for instance in node.api.instances(service)]

        def register() -> None:
            other.api.register(service, checked.instance, ephemeral=False)

        cluster.wait_until(register, None, within_s=WITHIN_S)
        cluster.wait_until(health, [True, True], within_s=WITHIN_S)
        with cluster.cut(checker, checked):
            assert probe_codes(cluster) == {checker.name: "rrr", other.name: "o**"}
            cluster.wait_until(health, [False, False], within_s=WITHIN_S)
        cluster.wait_until(health, [True, True], within_s=WITHIN_S)
    cluster.wait_until(health, [False, False], within_s=WITHIN_S)
    with cluster.isolate(checker):
        assert probe_codes(cluster)[checker.name] == "(rrr/ccc)", "a closed port cannot be probed"
