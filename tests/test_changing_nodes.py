"""Ports, cuts and waits keep their promises for nodes that are down, restarted, added or removed."""

import pytest

from cutheal import ConditionNotMet
from tests.integration.registrations import lasting, register
from tests.integration.timing import NO_REPORTS, NO_VERIFICATION, STEADY_RING

WITHIN_S = 600


def cut_links(cluster):
    readings = cluster.links.verify()
    pairs = [(source, target) for source in cluster.names for target in cluster.names if source != target]
    return {pair for pair in pairs if readings.reading(*pair).code != "ooo"}


def test_the_ports_of_a_killed_or_removed_node_stay_reserved(cluster):
    _, killed, removed = cluster.nodes
    ports = {node: (node.port, node.plan.peer_port) for node in (killed, removed)}
    killed.kill()
    cluster.remove_node(removed)
    reserved = cluster.parts.deployment._ports.addresses
    assert {f"{node.host}:{port}" for node in ports for port in ports[node]} <= set(reserved)
    killed.restart()
    assert (killed.port, killed.plan.peer_port) == ports[killed]


def test_a_removed_node_is_stopped_unlisted_and_no_longer_compared(cluster):
    s1, s2, s3 = cluster.nodes
    cluster.remove_node(s3)
    assert not s3.process.is_alive
    assert [set(node.api.members()) for node in cluster.nodes] == [{s1.address, s2.address}] * 2
    assert cluster.links.names == ["s1", "s2"]
    assert cluster.wait_converged(within_s=WITHIN_S) == [s1, s2]


def test_a_cut_outlasts_a_restart_a_removal_and_the_heal_of_an_overlapping_cut(cluster):
    with cluster.isolate("s1", cut="refuse"):
        cluster.partition(["s1"], ["s2"], cut="refuse").heal()
        cluster["s1"].restart()
        cluster.remove_node("s3")
        assert cut_links(cluster) == {("s1", "s2"), ("s2", "s1")}
    assert cut_links(cluster) == set()


@pytest.mark.cluster(
    nodes=2, grow_to=3, profile="documented", config=NO_VERIFICATION | NO_REPORTS | STEADY_RING
)
def test_an_added_node_whose_data_alone_differs_has_not_converged(cluster):
    added = cluster.add_node()
    cluster.wait_converged(within_s=WITHIN_S)
    service = cluster.service_owned_by("s1")
    register(cluster, cluster["s1"], service, lasting(1))
    assert added in cluster.wait_converged(within_s=WITHIN_S)
    added.api.delete_service(service)  # A node that is not the owner tells no other.
    with pytest.raises(ConditionNotMet, match=service):
        cluster.wait_converged(within_s=0)
