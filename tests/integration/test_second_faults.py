"""Every kind of write holds, also if a second fault strikes before it has reached every node (R28).

The oracle sends the requests, and half of its stories deregister an instance or delete a service. README.md
explains how to read such a test, and test_deletes.py begins with a similar one that spells out its deletes.
"""

import pytest

from cutheal import Cluster
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.profiles import CORRECTED, in_both_profiles
from tests.integration.registrations import wait_split
from tests.integration.timing import SETTLE_S

pytestmark = [pytest.mark.takes_long, pytest.mark.requirement("R26", "R27", "R28")]


@in_both_profiles
@oracle_cluster()
def test_deletes_outlive_every_process_that_has_seen_them(cluster: Cluster, oracle: RegistryOracle) -> None:
    """The changes that waited for s3 die with their senders, so snapshots have to carry the tombstones."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s2, ring=[s1, s2])
    unknown_to_the_snapshots = oracle.prepare(through=s3, elsewhere=s3)
    with cluster.isolate(s3, cut="refuse"):
        wait_split(cluster, [s1, s2], [s3])
        oracle.play(unknown_to_the_snapshots)
        oracle.play(cases)
        oracle.wait_held(cases, by=[s1, s2])
        for node in (s1, s2):
            node.restart()
            wait_split(cluster, [s1, s2], [s3])
        cluster.run_for(SETTLE_S)
    oracle.check()


@in_both_profiles
@oracle_cluster()
def test_a_node_that_changes_sides_carries_the_deletes_along(
    cluster: Cluster, oracle: RegistryOracle
) -> None:
    """s1 takes the writes and never reaches s3, which learns of them from s2 alone."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s1, ring=[s1, s2])
    with cluster.isolate(s3, cut="refuse") as first_partition:
        wait_split(cluster, [s1, s2], [s3])
        oracle.play(cases)
        oracle.wait_held(cases, by=[s1, s2])
        cluster.run_for(SETTLE_S)
        with cluster.isolate(s1, cut="refuse"):
            first_partition.heal()
            oracle.wait_held(cases, by=cluster.nodes)
    oracle.check()


@oracle_cluster(profile=CORRECTED)
def test_a_node_that_reloads_outdated_data_brings_none_back(cluster: Cluster, oracle: RegistryOracle) -> None:
    """s2 has confirmed the deletes, but then restarts and can load only from s3, which has missed them."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s2, ring=[s1, s2])
    with cluster.isolate(s3, cut="refuse") as first_partition:
        wait_split(cluster, [s1, s2], [s3])
        oracle.play(cases)
        oracle.wait_held(cases, by=[s1, s2])
        s2.kill()
        with cluster.isolate(s1, cut="refuse"):
            first_partition.heal()
            s2.restart()
            wait_split(cluster, [s1], [s2, s3])
            cluster.run_for(SETTLE_S)
    oracle.check()


@oracle_cluster(profile=CORRECTED)
def test_a_second_partition_heals_like_the_first(cluster: Cluster, oracle: RegistryOracle) -> None:
    """The same services change again, after the tombstones of the first round were discarded."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s1, elsewhere=s3)
    for isolated, others in ((s3, [s1, s2]), (s1, [s2, s3])):
        oracle.register_initial_instances(cases)
        with cluster.isolate(isolated, cut="reset"):
            wait_split(cluster, [isolated], others)
            oracle.play(cases)
        oracle.check()
