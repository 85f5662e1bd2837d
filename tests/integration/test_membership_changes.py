"""Adding nodes to a running cluster, and removing them (R16)."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial

import pytest

from cutheal import Cluster, Node, WaitTimeout
from cutheal.harness.machine.processes.process import ProcessState
from tests.inconclusive import require_situation
from tests.integration.address_server import AddressServer, NodecoreWithAddressServer
from tests.integration.local_server import serving
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.profiles import DOCUMENTED, in_both_profiles
from tests.integration.registrations import (
    CONTROL,
    delete_on_owner,
    deregister,
    knowing,
    lasting,
    register,
    register_lasting,
    wait_listed,
    wait_split,
)
from tests.integration.timing import (
    CHECKSUMS,
    HEAL_WITHIN_S,
    NO_SENDING,
    NO_VERIFICATION,
    SETTLE_S,
    STEADY_RING,
)

pytestmark = [pytest.mark.takes_long, pytest.mark.cluster(profile=DOCUMENTED)]


def rings(cluster: Cluster) -> list[list[str]]:
    return [node.api.state()["ring"] for node in cluster.nodes]


@pytest.mark.cluster(nodes=1, grow_to=4)
@pytest.mark.requirement("R16", "R9", "R26", "R27")
def test_cluster_grows_from_one_node_to_four_and_shrinks_to_three(cluster: Cluster) -> None:
    """At every size, the nodes converge, the ring and the links match the members, and deletes persist."""
    services = [f"Grown{number}" for number in range(6)]
    first, second = register_lasting(cluster, services)
    remaining = list(services)
    for size in (2, 3, 4, 3):
        if size > len(cluster.nodes):
            cluster.add_node()
        else:
            cluster.remove_node(cluster.nodes[size // 2])
        delete_on_owner(cluster, remaining.pop(), cluster.nodes)
        deregister(cluster, cluster.nodes[0], remaining[0], first)
        register(cluster, cluster.nodes[-1], remaining[0], first)
        cluster.wait_converged(within_s=HEAL_WITHIN_S)
        addresses = [node.address for node in cluster.nodes]
        assert addresses == sorted(addresses)
        assert len(addresses) == size
        # On a busy machine, one delayed report can take a member out of the ring for a period.
        cluster.wait_until(partial(rings, cluster), [addresses] * size, within_s=HEAL_WITHIN_S)
        assert len(cluster.links.verify().cells) == size * (size - 1)
    for service in (*remaining, CONTROL):
        wait_listed(cluster, service, [first, second])
    assert [
        name for service in services for name in knowing(cluster.nodes, service) if service not in remaining
    ] == []


@pytest.mark.requirement("R16", "R11")
def test_removing_a_dead_node_drops_its_pending_changes(cluster: Cluster) -> None:
    """The merges that were owed to it are dropped too (alibaba/nacos#4586)."""
    s1, s2, s3 = cluster.nodes
    register_lasting(cluster, ["Before"])
    s3.kill()
    wait_split(cluster, [s1, s2])
    register(cluster, s1, "Waiting", lasting(7))
    cluster.wait_until(lambda: s1.view().pending + s2.view().pending > 0, True, within_s=20)
    cluster.remove_node(s3)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    assert s3.condition is ProcessState.REMOVED
    assert [node.api.members().keys() for node in (s1, s2)] == [{s1.address, s2.address}] * 2
    cluster.wait_until(lambda: [node.api.state()["pending"] for node in (s1, s2)], [0, 0], within_s=20)
    wait_listed(cluster, "Waiting", [lasting(7)])


@pytest.mark.requirement("R16", "R11")
@in_both_profiles
@pytest.mark.cluster(config=NO_SENDING | NO_VERIFICATION | STEADY_RING)
def test_a_leaving_node_hands_over_the_writes_that_only_it_has(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(s3)
    register(cluster, s1, service, lasting(7))
    assert knowing(cluster.nodes, service) == ["s3"]
    cluster.remove_node(s3)
    assert [node.api.instances(service) for node in (s1, s2)] == [[lasting(7)]] * 2


@pytest.mark.requirement("R16", "R10")
def test_inconsistent_member_lists_are_logged_and_lose_no_data(cluster: Cluster) -> None:
    """s3 logs that it is missing from the list of s1, and the data converges once the list is fixed."""
    s1, s2, s3 = cluster.nodes
    services = [cluster.service_owned_by(node) for node in cluster.nodes]
    instances = register_lasting(cluster, services)
    plan, mark = s1.plan, s3.log.mark()
    replace(plan, members=(s1.address, s2.address)).write_members_file()
    s3.log.wait_for(f"event=not_known_there member={s1.address}", mark)
    plan.write_members_file()
    s3.log.wait_for(f"event=known_there member={s1.address}", mark)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    for service in (*services, CONTROL):
        wait_listed(cluster, service, instances)


@pytest.mark.cluster(nodes=3, grow_to=4)
@pytest.mark.requirement("R16", "R28")
def test_nodes_join_and_leave_during_a_partition(cluster: Cluster) -> None:
    """One node joins a side and takes part in a delete.

    Another leaves, and the partition heals without it.
    """
    s1, s2, s3 = cluster.nodes
    first, second = register_lasting(cluster, ["Doomed", "Shortened"])
    with cluster.partition([s1, s2], [s3]):
        wait_split(cluster, [s1, s2], [s3])
        s4 = cluster.add_node()
        with cluster.partition([s4], [s3]):
            wait_split(cluster, [s1, s2, s4], [s3])
            cluster.remove_node(s2)
            wait_split(cluster, [s1, s4], [s3])
            delete_on_owner(cluster, "Doomed", [s1, s4])
            deregister(cluster, s3, "Shortened", first)
            wait_listed(cluster, "Shortened", [second], [s3])
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    assert knowing(cluster.nodes, "Doomed") == []
    wait_listed(cluster, "Shortened", [second])
    wait_listed(cluster, CONTROL, [first, second])


@pytest.mark.requirement("R14", "R16")
@in_both_profiles
@oracle_cluster(grow_to=4)
def test_every_write_survives_a_join_and_its_owners_departure(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    s1, s2, s3 = cluster.nodes
    before = oracle.prepare(through=s1, elsewhere=s2, owner=s3)
    oracle.play(before)
    oracle.wait_held(before, by=cluster.nodes)
    s4 = cluster.add_node()
    cluster.wait_until(lambda: s4.api.state(data=False)["loaded"], True, within_s=60)
    oracle.assert_held(by=[s4])
    wait_split(cluster, cluster.nodes)
    after = oracle.prepare(through=s4, elsewhere=s1, owner=s3)
    cluster.remove_node(s3)
    wait_split(cluster, cluster.nodes)
    oracle.play(after)
    oracle.check()


@contextmanager
def off_the_list(cluster: Cluster, absent: Node) -> Iterator[None]:
    """Let the others discard the tombstones of a block without a node. Then wait until it has rejoined."""
    others = [node for node in cluster.nodes if node is not absent]
    addresses = tuple(node.address for node in others)
    for node in others:
        replace(node.plan, members=addresses).write_members_file()
    cluster.wait_until(lambda: {tuple(node.api.members()) for node in others}, {addresses}, within_s=60)
    yield
    cluster.run_for(SETTLE_S)
    mark = absent.log.mark()
    # A second snapshot, from another peer, would repair what the first merge has got wrong.
    with cluster.partition([absent], others[1:], cut="refuse"):
        for node in others:
            node.plan.write_members_file()
        with suppress(WaitTimeout):
            absent.log.wait_for("event=merged", mark, within_s=HEAL_WITHIN_S)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    require_situation("event=fell_behind" in absent.log.since(mark), "the others settle without the node")


@pytest.mark.requirement("R16", "R28")
@oracle_cluster()
def test_a_node_that_was_off_the_list_brings_no_deleted_data_back(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    """The others have discarded their tombstones without it. Once it has rejoined, s2 loads from it."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s2, owner=s3)
    with off_the_list(cluster, s3):
        oracle.play(cases)
        oracle.wait_held(cases, by=[s1, s2])
    for node in (s2, s3):
        node.restart()
        oracle.assert_held(by=[node])
    oracle.check()


@pytest.mark.requirement("R16", "R28")
@pytest.mark.cluster(config=CHECKSUMS)
def test_a_node_that_is_off_the_list_cannot_send_a_deleted_service_back(cluster: Cluster) -> None:
    """s3 still lists the others, and sends them its whole outdated list with its next write."""
    s1, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(s3)
    register_lasting(cluster, [service])
    addresses = (s1.address, s2.address)
    for node in (s1, s2):
        replace(node.plan, members=addresses).write_members_file()
    cluster.wait_until(lambda: {tuple(node.api.members()) for node in (s1, s2)}, {addresses}, within_s=60)
    delete_on_owner(cluster, service, [s1, s2])
    mark = s3.log.mark()
    register(cluster, s3, service, lasting(3))
    for node in (s1, s2):
        s3.log.wait_for(f"event=sync_failed member={node.address} .*403", mark, within_s=60)
    assert knowing(cluster.nodes, service) == ["s3"]
    for node in (s1, s2):
        node.plan.write_members_file()


@pytest.mark.requirement("R16", "R28")
@pytest.mark.cluster(config=STEADY_RING)
def test_a_node_that_rejoins_drops_deleted_data_that_it_had_not_settled(cluster: Cluster) -> None:
    """Nothing settles while s2 is cut off, so to s3 these instances are recent writes."""
    s1, s2, s3 = cluster.nodes
    removed, kept = lasting(1), lasting(2)
    with cluster.isolate(s2, cut="refuse") as partition:
        wait_split(cluster, [s1, s3], [s2])
        for service in ("Doomed", "Shortened"):
            register(cluster, s3, service, removed)
            register(cluster, s3, service, kept)
            wait_listed(cluster, service, [removed, kept], [s1, s3])
        with off_the_list(cluster, s3):
            partition.heal()
            for service in ("Doomed", "Shortened"):
                wait_listed(cluster, service, [removed, kept])
            delete_on_owner(cluster, "Doomed", [s1, s2])
            deregister(cluster, s1, "Shortened", removed)
    s2.restart()
    assert knowing(cluster.nodes, "Doomed") == []
    assert [node.api.instances("Shortened") for node in cluster.nodes] == [[kept]] * 3


@pytest.fixture
def address_server() -> Iterator[AddressServer]:
    server = AddressServer()
    with serving(server.respond) as server.port:
        yield server


@pytest.mark.requirement("R16")
def test_nodes_follow_an_address_server_and_outlast_its_failure(address_server, cluster_factory) -> None:
    cluster = cluster_factory(program=NodecoreWithAddressServer(server=address_server), nodes=2, grow_to=3)
    s1, s2 = cluster.nodes
    removed, kept = register_lasting(cluster, ["orders"])
    s3 = cluster.add_node()
    wait_split(cluster, [s1, s2, s3])
    cluster.remove_node(s1)
    members = {s2.address: "UP", s3.address: "UP"}
    cluster.wait_until(lambda: [s2.api.members(), s3.api.members()], [members] * 2, within_s=60)
    address_server.is_broken = True
    failures_of = address_server.failed_paths.count
    cluster.wait_until(lambda: min(failures_of("/s2"), failures_of("/s3")) >= 3, True, within_s=60)
    deregister(cluster, s3, "orders", removed)
    wait_listed(cluster, "orders", [kept])
    assert s2.api.members().keys() == s3.api.members().keys() == members.keys()
