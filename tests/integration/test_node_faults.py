"""Crashes, pauses and restarts of nodes lose no instance that was not deleted."""

import pytest

from cutheal import Cluster
from cutheal.harness.cli.commands.demo_scenario import AGENTS, SERVICES
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.oracle.stories import BLIND_STORIES
from tests.integration.profiles import DOCUMENTED, in_both_profiles
from tests.integration.registrations import wait_listed, wait_split
from tests.integration.timing import SETTLE_S

pytestmark = [pytest.mark.takes_long, pytest.mark.cluster(profile=DOCUMENTED)]


@pytest.mark.requirement("R14", "R28")
@in_both_profiles
@oracle_cluster()
def test_a_killed_node_returns_with_the_writes_that_it_has_missed(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s2, owner=s3)
    s3.kill()
    wait_split(cluster, [s1, s2])
    oracle.play(cases)
    oracle.wait_held(cases, by=[s1, s2])
    s3.restart()
    oracle.assert_held(by=[s3])  # A node is ready only when it has loaded.
    oracle.check()


@pytest.mark.requirement("R17", "R28")
@in_both_profiles
@oracle_cluster()
def test_a_paused_node_does_not_spread_its_outdated_data(cluster: Cluster, oracle: RegistryOracle) -> None:
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s2, owner=s3)
    s3.pause()
    wait_split(cluster, [s1, s2])
    oracle.play(cases)
    oracle.wait_held(cases, by=[s1, s2])
    cluster.run_for(SETTLE_S)
    s3.resume()
    oracle.check()


@pytest.mark.requirement("R14")
@in_both_profiles
@oracle_cluster()
def test_a_node_that_has_restarted_empty_erases_nothing(cluster: Cluster, oracle: RegistryOracle) -> None:
    """Behind refused connections, its peers look dead. So it loads nothing, and accepts writes."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s3, elsewhere=s1, stories=BLIND_STORIES)
    with cluster.isolate(s3, cut="refuse"):
        s3.restart()
        wait_split(cluster, [s1, s2], [s3])
        assert s3.api.state()["services"] == {}
        oracle.play(cases)
    oracle.check()


@pytest.mark.requirement("R9", "R17", "R18")
def test_killed_owner_fails_over_and_reloads_after_a_restart(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    agents = [cluster.agent(name, SERVICES) for name in AGENTS]
    instances = [agent.instance for agent in agents]
    for service in SERVICES:
        wait_listed(cluster, service, instances)
    s3.kill()
    cluster.wait_members({s1: [s1, s2], s2: [s1, s2]}, within_s=40)
    for service in SERVICES:
        assert s1.api.responsible(service) == s2.api.responsible(service) != s3.address
        wait_listed(cluster, service, instances, [s1, s2])
    s3.restart()
    cluster.wait_converged(within_s=60)
    for service in SERVICES:
        wait_listed(cluster, service, instances)


@pytest.mark.requirement("R17", "R18")
def test_paused_node_leaves_the_ring_and_expires_nothing_when_it_resumes(cluster: Cluster) -> None:
    """It restarts all heartbeat timeouts after the pause."""
    s1, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(s3)
    agents = [cluster.agent(name, [service]) for name in AGENTS]
    instances = [agent.instance for agent in agents]
    wait_listed(cluster, service, instances)
    mark = s3.log.mark()
    s3.pause()
    cluster.wait_members({s1: [s1, s2], s2: [s1, s2]}, within_s=60)
    wait_listed(cluster, service, instances, [s1, s2])
    cluster.run_for(30)  # The last heartbeats that s3 has seen are now old enough for a removal.
    s3.resume()
    s3.log.wait_for("event=stall", mark)
    cluster.wait_converged(within_s=60)
    wait_listed(cluster, service, instances)
    assert "event=instance_removed" not in s3.log.since(mark)


@pytest.mark.requirement("R14", "R18", "R21")
def test_heartbeats_restore_all_instances_after_a_full_restart(cluster: Cluster) -> None:
    """The data exists only in memory, so the clients' full beats have to register it again."""
    agents = [cluster.agent(name, SERVICES) for name in AGENTS]
    instances = [agent.instance for agent in agents]
    for service in SERVICES:
        wait_listed(cluster, service, instances)
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.restart()
    cluster.wait_converged(within_s=60)
    for service in SERVICES:
        wait_listed(cluster, service, instances)
    cluster.wait_converged(within_s=40)
