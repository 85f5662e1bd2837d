"""One test for each basic scenario of the consistency layer of Nacos 1.x, under `documented`.

docs/nodecore/protocol.md states that design as the requirements R1 to R28, and docs/nodecore/suites.md maps
each requirement to a test. nodecore/README.md has the exact rules.

Each test runs twice: with nodecore's versioned digests, and with the checksums and pulls of Nacos.

One timer differs from nodecore's defaults. `STEADY_RING` raises the timeout of a member report from 2.5 s to
15 s. Otherwise, a busy machine could delay one report long enough to take a healthy node out of the ring,
which would change the owners in the middle of a test. test_health.py checks the default timeout.
"""

from dataclasses import replace

import pytest

from cutheal import Agent, Cluster, Node
from tests.integration.local_server import listening
from tests.integration.profiles import DOCUMENTED
from tests.integration.registrations import (
    CONTROL,
    delete_on_owner,
    deregister,
    key,
    knowing,
    lasting,
    register,
    register_lasting,
    wait_listed,
    wait_split,
)
from tests.integration.timing import HEAL_WITHIN_S, SETTLE_S, STEADY_RING

pytestmark = [pytest.mark.takes_long, pytest.mark.cluster(profile=DOCUMENTED)]

A, B, C = SERVICES = ("ServiceA0", "ServiceB1", "ServiceC5")
"""With Nacos' hash, s1 owns A, s2 owns B and s3 owns C, as in the partition of R23."""


@pytest.fixture(
    autouse=True,
    scope="module",
    params=[
        pytest.param(name, marks=pytest.mark.cluster(config=STEADY_RING | {"verify_by": name}))
        for name in ("versions", "checksums")
    ],
)
def verification() -> None:
    """Run each test once with each kind of verification."""


@pytest.fixture
def clients(cluster: Cluster) -> list[Agent]:
    """Start the clients C1, C2 and C3, and wait until all nodes list them in all three services."""
    agents = [cluster.agent(name, SERVICES) for name in ("C1", "C2", "C3")]
    wait_clients(cluster, cluster.nodes, agents)
    return agents


def wait_clients(cluster: Cluster, nodes: list[Node], clients: list[Agent]) -> None:
    """Wait until these nodes list exactly these clients, as healthy, in all three services."""
    for service in SERVICES:
        wait_listed(cluster, service, [client.instance for client in clients], nodes)


def wait_owners(cluster: Cluster, nodes: list[Node], owners: dict[str, Node]) -> None:
    """Wait until each of these nodes names these owners."""

    def owners_by_node() -> dict[str, dict[str, str]]:
        return {node.name: {service: node.api.responsible(service) for service in owners} for node in nodes}

    addresses = {service: owner.address for service, owner in owners.items()}
    cluster.wait_until(owners_by_node, {node.name: addresses for node in nodes}, within_s=60)


# The initial load of a starting node


@pytest.mark.requirement("R14")
def test_a_starting_node_loads_a_snapshot_from_a_peer(cluster: Cluster) -> None:
    instances = register_lasting(cluster, SERVICES)
    s3 = cluster["s3"]
    s3.restart()
    assert [s3.api.instances(service) for service in SERVICES] == [instances] * 3


# Deletes


@pytest.mark.requirement("R13", "R25")
def test_a_service_deleted_on_another_node_returns_from_its_owner(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    instances = register_lasting(cluster, [A])
    marks = {node: node.log.mark() for node in cluster.nodes}
    s2.api.delete_service(A)
    s2.log.wait_for(f"event=service_removed .*{key(A)}", marks[s2])
    wait_listed(cluster, A, instances)
    for node in (s1, s3):
        assert "event=service_removed" not in node.log.since(marks[node])


@pytest.mark.requirement("R12", "R26")
def test_a_service_deleted_on_its_owner_disappears_everywhere(cluster: Cluster) -> None:
    instances = register_lasting(cluster, [A])
    cluster["s1"].api.delete_service(A)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    cluster.run_for(SETTLE_S)
    assert knowing(cluster.nodes, A) == []
    wait_listed(cluster, CONTROL, instances)


@pytest.mark.requirement("R18", "R26")
def test_a_deleted_service_returns_with_its_clients_next_heartbeat(cluster: Cluster) -> None:
    s1 = cluster["s1"]
    client = cluster.agent("C1", [A])
    wait_listed(cluster, A, [client.instance])
    mark = s1.log.mark()
    s1.api.delete_service(A)
    s1.log.wait_for(f"event=service_removed .*{key(A)}", mark)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    wait_listed(cluster, A, [client.instance])


@pytest.mark.requirement("R10", "R27")
def test_a_deregistration_through_any_node_reaches_all_nodes(cluster: Cluster) -> None:
    *removed, kept = register_lasting(cluster, [A], count=4)
    for node, instance in zip(cluster.nodes, removed, strict=True):
        deregister(cluster, node, A, instance)
    wait_listed(cluster, A, [kept])


# Writes and reads


@pytest.mark.requirement("R10", "R11")
def test_a_write_goes_to_the_owner_which_sends_it_to_the_others(cluster: Cluster) -> None:
    s1, s2, _ = cluster.nodes
    register(cluster, s2, A, lasting(1))
    assert s1.api.instances(A) == [lasting(1).exactly()]
    wait_listed(cluster, A, [lasting(1)])


@pytest.mark.requirement("R10")
def test_a_read_is_served_without_the_owner(cluster: Cluster) -> None:
    instances = register_lasting(cluster, [A])
    with cluster.isolate("s1"):
        assert cluster["s2"].api.instances(A) == instances


# Partitions and their heal


@pytest.mark.requirement("R9", "R22")
def test_every_server_lists_every_client_in_the_steady_state(cluster: Cluster, clients: list[Agent]) -> None:
    s1, s2, s3 = cluster.nodes
    cluster.run_for(SETTLE_S)
    wait_owners(cluster, cluster.nodes, {A: s1, B: s2, C: s3})
    wait_clients(cluster, cluster.nodes, clients)


@pytest.mark.requirement("R9", "R17", "R18", "R21", "R23", "R24")
def test_each_side_lists_its_own_clients_until_the_heal(cluster: Cluster, clients: list[Agent]) -> None:
    s1, s2, s3 = cluster.nodes
    c1, c2, c3 = clients
    with cluster.partition([s1, s2, c1, c2], [s3, c3]):
        wait_split(cluster, [s1, s2], [s3])
        wait_owners(cluster, [s1, s2], {A: s2, B: s2, C: s1})
        wait_owners(cluster, [s3], {A: s3, B: s3, C: s3})
        wait_clients(cluster, [s1, s2], [c1, c2])
        wait_clients(cluster, [s3], [c3])
    wait_owners(cluster, cluster.nodes, {A: s1, B: s2, C: s3})
    wait_clients(cluster, cluster.nodes, clients)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)


@pytest.mark.requirement("R23b")
def test_all_lists_are_complete_after_a_cut_of_only_s2_and_s3(cluster: Cluster, clients: list[Agent]) -> None:
    s1, s2, s3 = cluster.nodes
    with cluster.partition([s2], [s3]):
        cluster.wait_members({s1: [s1, s2, s3], s2: [s1, s2], s3: [s1, s3]}, within_s=60)
        cluster.run_for(35)  # This is long enough for an instance to expire (R18).
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    wait_clients(cluster, cluster.nodes, clients)


@pytest.mark.requirement("R26", "R27", "R28")
def test_deletes_on_either_side_of_a_partition_hold_after_the_heal(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    removed, kept = register_lasting(cluster, SERVICES)
    with cluster.partition([s1, s2], [s3]):
        wait_split(cluster, [s1, s2], [s3])
        delete_on_owner(cluster, A, [s3])
        deregister(cluster, s3, B, removed)
        delete_on_owner(cluster, C, [s1, s2])
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    assert knowing(cluster.nodes, A) == knowing(cluster.nodes, C) == []
    wait_listed(cluster, B, [kept])
    wait_listed(cluster, CONTROL, [removed, kept])


# Members and clients that fail


@pytest.mark.requirement("R9", "R17", "R28")
def test_a_dead_owner_has_a_successor_whose_deletes_hold(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    instances = register_lasting(cluster, [C])
    s3.kill()
    wait_owners(cluster, [s1, s2], {C: s1})
    delete_on_owner(cluster, C, [s1, s2])
    s3.restart()
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    wait_owners(cluster, cluster.nodes, {C: s3})
    assert knowing(cluster.nodes, C) == []
    wait_listed(cluster, CONTROL, instances)


@pytest.mark.requirement("R18")
def test_a_client_without_heartbeats_is_removed_everywhere(cluster: Cluster, clients: list[Agent]) -> None:
    c1, c2, c3 = clients
    c3.kill()
    wait_clients(cluster, cluster.nodes, [c1, c2])


@pytest.mark.requirement("R19")
@pytest.mark.cluster(cp=True)
def test_a_persistent_instance_is_healthy_while_it_accepts_connections(cluster: Cluster) -> None:
    with listening() as (instance, listener):
        register(cluster, cluster["s2"], A, replace(instance, healthy=False), ephemeral=False)
        wait_listed(cluster, A, [instance])
        listener.close()
        wait_listed(cluster, A, [replace(instance, healthy=False)])
