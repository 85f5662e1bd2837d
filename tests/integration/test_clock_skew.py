"""A write wins against all that its node has seen, even if that came from a clock that is an hour ahead.

A node learns of the versions of s3 in several ways. Each test leaves it only one of them.
"""

import pytest

from cutheal import Cluster, Node
from tests.doubles.clock_ahead import NodecoreWithClockAhead
from tests.inconclusive import require_situation
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.profiles import CORRECTED
from tests.integration.registrations import knowing, lasting, register, wait_listed, wait_split
from tests.integration.timing import HEAL_WITHIN_S, NO_REPORTS, NO_VERIFICATION, SETTLE_S, STEADY_RING

ONLY_SENDING = NO_VERIFICATION | NO_REPORTS | STEADY_RING

pytestmark = [
    pytest.mark.requirement("R10", "R12", "R28"),
    pytest.mark.cluster(program=NodecoreWithClockAhead(ahead="s3"), profile=CORRECTED, config=ONLY_SENDING),
]


def register_everywhere(cluster: Cluster, owner: Node) -> str:
    service = cluster.service_owned_by(owner)
    register(cluster, owner, service, lasting(1))
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    return service


def assert_deleted(cluster: Cluster, service: str) -> None:
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    assert knowing(cluster.nodes, service) == []


def test_the_clock_that_is_ahead_wins_against_a_write_that_has_not_seen_it(cluster: Cluster) -> None:
    """This shows that the other tests of this file have a skew to overcome."""
    s1, _, s3 = cluster.nodes
    service = register_everywhere(cluster, s1)
    with cluster.isolate(s3, cut="refuse"):
        s3.api.delete_service(service)
        register(cluster, s1, service, lasting(2))
    assert_deleted(cluster, service)


def test_a_delete_wins_against_a_write_that_its_node_was_sent(cluster: Cluster) -> None:
    s1, _, s3 = cluster.nodes
    service = register_everywhere(cluster, s3)
    s1.api.delete_service(service)
    assert_deleted(cluster, service)


def test_a_delete_wins_against_a_write_that_its_node_has_forwarded(cluster: Cluster) -> None:
    s1, _, s3 = cluster.nodes
    service = register_everywhere(cluster, s3)
    with cluster.cut(s3, s1, cut="refuse"):
        register(cluster, s1, service, lasting(2))
        s1.api.delete_service(service)
    assert_deleted(cluster, service)


def test_a_delete_wins_against_a_write_that_its_node_has_loaded(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    service = register_everywhere(cluster, s3)
    with cluster.cut(s2, s1, cut="refuse"), cluster.cut(s3, s1, cut="refuse"):
        s1.restart()
        wait_listed(cluster, service, [lasting(1)])
        s1.api.delete_service(service)
        wait_listed(cluster, service, [])
        for peer in (s2, s3):  # The cuts have left s1 no other way to learn a version.
            unsent = cluster.service_owned_by(peer)
            register(cluster, peer, unsent, lasting(2))
            assert knowing([s1], unsent) == []


@pytest.mark.cluster(config=ONLY_SENDING | {"timings.sync_delay_s": 10})
def test_a_forwarded_write_wins_against_the_delete_before_it(cluster: Cluster) -> None:
    s1, _, s3 = cluster.nodes
    service = register_everywhere(cluster, s1)
    s3.api.delete_service(service)
    register(cluster, s3, service, lasting(2))
    require_situation(lasting(1) in s1.api.instances(service), "the write overtakes the delete")
    wait_listed(cluster, service, [lasting(2)])


@pytest.mark.cluster(config=STEADY_RING)
def test_a_restarted_node_writes_above_versions_that_were_discarded(cluster: Cluster) -> None:
    """No list has a version of s3 anymore, but the others reject all that is older as settled."""
    s1, s2, s3 = cluster.nodes
    s3.api.delete_service(register_everywhere(cluster, s3))
    cluster.run_for(SETTLE_S)
    service = cluster.service_owned_by(s1)
    with cluster.cut(s2, s1, cut="refuse"), cluster.cut(s3, s1, cut="refuse"):
        s1.restart()
        register(cluster, s1, service, lasting(2))
        wait_listed(cluster, service, [lasting(2)])


@oracle_cluster()
def test_every_write_of_a_successor_wins_against_the_former_owner(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s1, owner=s3)
    with cluster.isolate(s3, cut="refuse"):
        wait_split(cluster, [s1, s2], [s3])
        oracle.play(cases)
        oracle.wait_held(cases, by=[s1, s2])
    oracle.check()
