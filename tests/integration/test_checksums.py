"""Verification by checksums, as Nacos does it (R13, R14).

The first test shows the mechanism. In the others, the nodes disagree about the owners. A checksum has no
version, so a node that trusts the wrong sender erases data. The heal would repair most of that damage, so
these tests look during the cut.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from hashlib import md5

import pytest

from cutheal import Cluster, Instance, Node
from tests.inconclusive import require_situation
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.peer_calls import wait_calls, wait_verified
from tests.integration.registrations import (
    delete_on_owner,
    deregister,
    knowing,
    lasting,
    owned_throughout,
    register,
    register_lasting,
    wait_gone,
    wait_listed,
    wait_split,
)
from tests.integration.timing import CHECKSUMS, HEAL_WITHIN_S, NEVER_S, NO_EXPIRY, NO_SENDING

pytestmark = [pytest.mark.takes_long, pytest.mark.requirement("R13"), pytest.mark.cluster(config=CHECKSUMS)]

SERVICES = [f"orders{number}" for number in range(6)]
"""Their hashes are consecutive, so they have every combination of an owner among two and among three."""


@pytest.mark.cluster(config=CHECKSUMS | NO_SENDING | NO_EXPIRY)
def test_peers_pull_a_list_whose_checksum_differs_and_drop_one_without_a_checksum(cluster: Cluster) -> None:
    """The owner s1 sends no changes, so its peers can learn of them only from its checksums."""
    s1 = cluster["s1"]
    orders = cluster.service_owned_by(s1, prefix="orders")
    billing = cluster.service_owned_by(s1, prefix="billing")
    instance = Instance("10.0.0.1", 8080)

    def checksums_of_orders() -> list[str]:
        lists = [
            node.api.read("/nacos/v1/ns/instance/list", {"serviceName": orders}) for node in cluster.nodes
        ]
        return [listed["checksum"] for listed in lists]

    # The peers lack these lists.
    s1.api.register(orders, instance)
    s1.api.register(billing, instance)
    wait_listed(cluster, orders, [instance])
    wait_listed(cluster, billing, [instance])
    assert checksums_of_orders() == [md5(b"10.0.0.1:8080_1.0_true_true_DEFAULT_,").hexdigest()] * 3

    # The peers have a list with another checksum.
    s1.api.update(orders, instance, weight=2.5)
    wait_listed(cluster, orders, [Instance("10.0.0.1", 8080, weight=2.5)])
    assert checksums_of_orders() == [md5(b"10.0.0.1:8080_2.5_true_true_DEFAULT_,").hexdigest()] * 3

    # The peers have a list for which the owner sends no checksum.
    s1.api.delete_service(orders)
    wait_gone(cluster, orders, cluster.nodes)
    assert [node.api.instances(billing) for node in cluster.nodes] == [[instance]] * 3


@contextmanager
def no_service_removed(nodes: Sequence[Node]) -> Iterator[None]:
    """Require that these nodes drop no service in the block, however briefly."""
    marks = {node: node.log.mark() for node in nodes}
    yield
    lines = [line for node, mark in marks.items() for line in node.log.since(mark).splitlines()]
    assert [line for line in lines if "event=service_removed" in line] == []


@pytest.mark.requirement("R23b")
@pytest.mark.parametrize(
    "cuts",
    [
        pytest.param({"s2": "s3", "s3": "s2"}, id="bridge"),
        pytest.param({"s2": "s1", "s3": "s4"}, marks=pytest.mark.cluster(nodes=4), id="rings of equal size"),
    ],
)
def test_checksums_for_another_ring_remove_no_service(cluster: Cluster, cuts: dict[str, str]) -> None:
    instances = register_lasting(cluster, SERVICES)
    rings = {name: [other for other in cluster.names if other != cuts.get(name)] for name in cluster.names}
    with no_service_removed(cluster.nodes):
        with ExitStack() as faults:
            for source, target in cuts.items():
                faults.enter_context(cluster.cut(source, target, cut="refuse"))
            cluster.wait_members(rings, within_s=60)
            wait_verified(cluster, cluster.nodes)
        cluster.wait_converged(within_s=HEAL_WITHIN_S)
    for service in SERVICES:
        wait_listed(cluster, service, instances)


@pytest.mark.requirement("R23b", "R28")
def test_the_outdated_checksums_of_a_non_owner_bring_nothing_back(cluster: Cluster) -> None:
    """s3 misses the deletes, and regards itself as the owner. To the bridge s1, the owner is still s2."""
    s1, s2, s3 = cluster.nodes
    deleted, shortened = (owned_throughout(cluster, s2, [s1, s2], name) for name in ("deleted", "shortened"))
    removed, kept = register_lasting(cluster, [deleted, shortened])
    with cluster.partition([s2], [s3], cut="refuse"):
        cluster.wait_members({s2: [s1, s2], s3: [s1, s3]}, within_s=60)
        assert s3.api.responsible(deleted) == s3.api.responsible(shortened) == s3.address
        deregister(cluster, s2, shortened, removed)
        delete_on_owner(cluster, deleted, [s1, s2])
        wait_listed(cluster, shortened, [kept], [s1, s2])
        mark = s1.log.mark()
        wait_verified(cluster, [s3])
        require_situation("event=ring " not in s1.log.since(mark), "s1 keeps its ring")
        assert f"event=verify_difference source={s3.address}" not in s1.log.since(mark)
        assert (knowing(cluster.nodes, deleted), s1.api.instances(shortened)) == (["s3"], [kept])
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    assert knowing(cluster.nodes, deleted) == []
    wait_listed(cluster, shortened, [kept])


def test_the_owners_list_prevails_over_a_write_whose_sender_has_died(cluster: Cluster) -> None:
    """s1 protects such a write from the checksums of s3 only for as long as s2 could still deliver it."""
    s1, s2, s3 = cluster.nodes
    service = owned_throughout(cluster, s3, [s1, s3], "orders")
    instances = register_lasting(cluster, [service])
    with cluster.partition([s2], [s3], cut="refuse"):
        cluster.wait_members({s2: [s1, s2]}, within_s=60)
        register(cluster, s2, service, lasting(3))
        wait_listed(cluster, service, [*instances, lasting(3)], [s1])
        s2.kill()
        wait_listed(cluster, service, instances, [s1, s3])


@pytest.mark.requirement("R23b", "R28")
@oracle_cluster(CHECKSUMS | {"timings.sync_timeout_s": NEVER_S})
def test_a_bridge_keeps_writes_that_are_on_their_way_to_the_owner(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    """The timeout stretches the time for which s1 expects s2 to deliver them to s3."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s2, elsewhere=s2, ring=[s1, s2])
    with cluster.partition([s2], [s3], cut="refuse"):
        cluster.wait_members({s2: [s1, s2], s3: [s1, s3]}, within_s=60)
        oracle.play(cases)
        oracle.wait_held(cases, by=[s1, s2])
        wait_verified(cluster, [s3])
        oracle.assert_held(by=[s1, s2])
    oracle.check()


@pytest.mark.requirement("R14")
@pytest.mark.parametrize("restarted_count", [1, 2])
def test_nodes_that_have_restarted_empty_merge_before_they_send(
    cluster: Cluster, restarted_count: int
) -> None:
    """Behind refused connections, the others look dead. A second node inherits the duty to merge."""
    intact, restarted = cluster.nodes[:-restarted_count], cluster.nodes[-restarted_count:]
    untouched = [f"un{service}" for service in SERVICES]
    instances = register_lasting(cluster, [*SERVICES, *untouched])
    with no_service_removed(intact):
        with cluster.partition(intact, restarted, cut="refuse") as partition:
            for node in restarted:
                node.kill()
            for count, node in enumerate(restarted, start=1):
                node.restart()
                state = cluster.wait_until(node.api.state, lambda state: state["loaded"], within_s=60)
                wait_split(cluster, intact, restarted[:count])
                assert state["services"] == {}
                assert set(state["merges_owed"]) >= {other.address for other in intact}
            for service in SERVICES:
                register(cluster, restarted[-1], service, lasting(3))
            for service in SERVICES:
                wait_listed(cluster, service, [lasting(3)], restarted)
            # Reports and changes get through at this rate, but a snapshot times out.
            with cluster.partition(intact, restarted, cut="rate(5)"):
                partition.heal()
                wait_calls(cluster, restarted, 2 * len(intact), kind="FetchSnapshot", outcome="timeout")
                assert [intact[0].api.instances(service) for service in SERVICES] == [instances] * 6
        cluster.wait_converged(within_s=HEAL_WITHIN_S)
    for service in SERVICES:
        wait_listed(cluster, service, [*instances, lasting(3)])
    for service in untouched:
        wait_listed(cluster, service, instances)


@pytest.mark.requirement("R14", "R28")
@oracle_cluster(CHECKSUMS)
def test_writes_outlast_a_restart_of_each_node_in_turn(cluster: Cluster, oracle: RegistryOracle) -> None:
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s1, ring=[s1, s2])
    s3.kill()
    wait_split(cluster, [s1, s2])
    oracle.play(cases)
    oracle.wait_held(cases, by=[s1, s2])
    with no_service_removed(cluster.nodes):
        for node in (s3, s2, s1):
            node.restart()
            oracle.assert_held(by=[node])
        oracle.check()
