"""Each of Distro's mechanisms works with the others switched off, which would otherwise hide its bugs."""

import pytest

from cutheal import ApiError, Cluster
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.peer_calls import calls_in_flight, count_calls
from tests.integration.profiles import CORRECTED, DOCUMENTED, in_both_profiles
from tests.integration.registrations import register_lasting, wait_listed, wait_split
from tests.integration.timing import (
    HEAL_WITHIN_S,
    NEVER_S,
    NO_REPORTS,
    NO_SENDING,
    NO_VERIFICATION,
    STEADY_RING,
)

pytestmark = [pytest.mark.takes_long, pytest.mark.cluster(profile=DOCUMENTED)]


@pytest.mark.requirement("R10", "R11", "R12")
@oracle_cluster(NO_VERIFICATION | NO_REPORTS, profile=CORRECTED)
def test_sending_alone_delivers_every_write(cluster: Cluster, oracle: RegistryOracle) -> None:
    oracle.play(oracle.prepare_side(cluster.nodes))
    oracle.check()


@pytest.mark.requirement("R11", "R12")
@pytest.mark.parametrize(
    "cut",
    [
        pytest.param("blackhole", marks=oracle_cluster(NO_VERIFICATION | NO_REPORTS), id="versions"),
        pytest.param(
            "reset",
            marks=oracle_cluster(NO_VERIFICATION | NO_REPORTS | {"verify_by": "checksums"}),
            id="checksums",
        ),
    ],
)
def test_retries_alone_deliver_what_a_cut_has_lost(
    cluster: Cluster, oracle: RegistryOracle, cut: str
) -> None:
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s1)
    with cluster.isolate(s3, cut=cut):
        oracle.play(cases)
        oracle.wait_held(cases, by=[s1, s2])
        for _ in range(3):
            s1.log.wait_for(f"event=sync_failed member={s3.address}", s1.log.mark(), within_s=60)
    oracle.check()


@pytest.mark.requirement("R13")
@in_both_profiles
@oracle_cluster(NO_SENDING | NO_REPORTS)
def test_verification_alone_repairs_every_difference(cluster: Cluster, oracle: RegistryOracle) -> None:
    """s3 learns of the differences during the cut, but its pulls fail until the heal."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s2)
    with cluster.cut(s3, s1, cut="refuse"), cluster.cut(s3, s2, cut="refuse"):
        mark = s3.log.mark()
        oracle.play(cases)
        for peer in (s1, s2):
            s3.log.wait_for(f"event=pull_failed member={peer.address}", mark, within_s=60)
        oracle.wait_held(cases, by=[s1, s2])
    oracle.check(drained=False)


@pytest.mark.requirement("R13")
@oracle_cluster(NO_SENDING | NO_REPORTS | {"verify_by": "checksums"})
def test_the_owners_checksums_alone_repair_every_difference(cluster: Cluster, oracle: RegistryOracle) -> None:
    oracle.play(oracle.prepare_side(cluster.nodes))
    oracle.check(drained=False)


@pytest.mark.requirement("R14")
@oracle_cluster(NO_VERIFICATION | NO_REPORTS, profile=CORRECTED)
def test_the_initial_load_alone_restores_a_node(cluster: Cluster, oracle: RegistryOracle) -> None:
    """No other node can call s3, and s3 has to move on from the first peer that it asks."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s2, owner=s3)
    oracle.play(cases)
    oracle.wait_held(cases, by=cluster.nodes)
    with cluster.grudge([(s1, s3), (s3, s1), (s2, s3)], cut="refuse"):
        s3.restart()
        cluster.wait_until(lambda: s3.api.state(data=False)["loaded"], True, within_s=60)
        oracle.assert_held(by=[s3])


@pytest.mark.requirement("R14")
@oracle_cluster()
def test_the_initial_load_waits_for_peers_that_are_silent(cluster: Cluster, oracle: RegistryOracle) -> None:
    """A peer that does not respond may have data, so the node must not serve empty lists."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s2, ring=[s1, s2])
    with cluster.isolate(s3):
        s3.restart()
        cluster.wait_until(lambda: s3.api.state(data=False)["loaded"], False, within_s=60)
        cluster.run_for(20)  # Several rounds of requests for a snapshot time out.
        cluster.wait_members({s1: [s1, s2], s2: [s1, s2]}, within_s=60)
        oracle.play(cases)
        oracle.wait_held(cases, by=[s1, s2])
        with pytest.raises(ApiError) as refusal:
            s3.api.instances(cases[0].service)
        assert (refusal.value.status, refusal.value.is_definite) == (503, True)
    oracle.check()


@pytest.mark.requirement("R14")
@pytest.mark.cluster(nodes=2, config=STEADY_RING | {"timings.load_timeout_s": NEVER_S})
def test_the_initial_load_asks_again_when_a_heal_closes_its_connection(cluster: Cluster) -> None:
    """A dead peer closes a connection too, but this one has data."""
    s1, s2 = cluster.nodes
    register_lasting(cluster, ["orders"])
    with cluster.isolate(s2):
        s2.restart()
        cluster.wait_until(lambda: calls_in_flight(s2), 1, within_s=60)
        mark = s2.log.mark()
    s2.log.wait_for(f"event=loaded source={s1.address}", mark, within_s=HEAL_WITHIN_S)


@pytest.mark.requirement("R14")
@pytest.mark.cluster(
    nodes=1,
    grow_to=2,
    config=STEADY_RING | {"timings.load_retry_first_real_s": NEVER_S, "timings.load_retry_max_s": NEVER_S},
)
def test_a_report_after_the_heal_ends_the_pause_of_the_initial_load(cluster: Cluster) -> None:
    """The nodes start one after the other, because they could otherwise both pause forever."""
    instances = register_lasting(cluster, ["orders"])
    s2 = cluster.add_node()
    with cluster.isolate(s2):
        s2.restart()
        cluster.wait_until(lambda: count_calls(s2, kind="FetchSnapshot", outcome="timeout"), 1, within_s=60)
    wait_listed(cluster, "orders", instances)


@pytest.mark.requirement("R17")
@pytest.mark.cluster(nodes=2, config=STEADY_RING | NO_REPORTS)
def test_the_report_of_a_returning_member_alone_restores_the_ring(cluster: Cluster) -> None:
    """s1 does not wait for its next period, but checks s2 with a report of its own at once."""
    s1, s2 = cluster.nodes
    s2.kill()
    s1.restart()
    cluster.wait_until(lambda: count_calls(s1, kind="Report"), 1, within_s=60)
    s2.restart()
    wait_split(cluster, [s1, s2])


@pytest.mark.requirement("R10", "R18", "R21")
@pytest.mark.cluster(config=NO_SENDING | NO_VERIFICATION | NO_REPORTS | STEADY_RING)
def test_heartbeats_alone_restore_an_instance_on_its_owner(cluster: Cluster) -> None:
    """The client cannot reach the owner, so the other nodes have to forward its heartbeats."""
    s1, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(s1)
    client = cluster.agent("C1", [service])
    wait_listed(cluster, service, [client.instance], [s1])
    with cluster.cut(client, s1, cut="refuse"):
        s1.api.delete_service(service)
        wait_listed(cluster, service, [client.instance], [s1])
    assert s2.api.instances(service) == s3.api.instances(service) == []
