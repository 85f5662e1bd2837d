"""A delete reaches every node and stays in effect, also if it meets a fault (R11-R14, R25-R28).

Each test spells out its requests. test_document.py has the simplest deletes, and test_second_faults.py plays
every kind of write, including deletes, through longer sequences of faults.
"""

from dataclasses import replace

import pytest

from cutheal import Cluster
from tests.inconclusive import require_situation
from tests.integration.peer_calls import calls_in_flight, count_calls, wait_calls, wait_verified
from tests.integration.profiles import CORRECTED, DOCUMENTED, both_profiles
from tests.integration.registrations import (
    CONTROL,
    key,
    knowing,
    lasting,
    owned_in_turn,
    register,
    register_lasting,
    wait_gone,
    wait_listed,
    wait_split,
)
from tests.integration.timing import (
    CHECKSUMS,
    HEAL_WITHIN_S,
    NEVER_S,
    NO_REPORTS,
    NO_SENDING,
    NO_VERIFICATION,
    STEADY_RING,
)

pytestmark = [pytest.mark.takes_long, pytest.mark.cluster(profile=DOCUMENTED)]


@pytest.mark.requirement("R26", "R27", "R28")
@pytest.mark.cluster(config=STEADY_RING)
def test_deletes_reach_a_node_that_never_meets_their_sender(cluster: Cluster) -> None:
    """s3 misses the deletes, s1 dies with the changes that were pending for s3, and s2 passes them on."""
    s1, s2, s3 = cluster.nodes
    deleted, shortened = (cluster.service_owned_by(s1, [s1, s2], prefix=name) for name in ("a", "b"))
    removed, kept = register_lasting(cluster, [deleted, shortened])
    with cluster.isolate(s3, cut="refuse"):
        wait_split(cluster, [s1, s2], [s3])
        s1.api.delete_service(deleted)
        s1.api.deregister(shortened, removed)
        wait_gone(cluster, deleted, [s2])
        wait_listed(cluster, shortened, [kept], [s2])
        s1.kill()
    wait_gone(cluster, deleted, [s2, s3])
    wait_listed(cluster, shortened, [kept], [s2, s3])
    wait_listed(cluster, CONTROL, [removed, kept], [s2, s3])


@pytest.mark.requirement("R25", "R28")
@both_profiles
@pytest.mark.cluster(config=STEADY_RING)
def test_a_delete_on_a_non_owner_in_a_partition_holds_only_under_corrected(
    cluster: Cluster, profile: str
) -> None:
    s1, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(s1, [s1, s2])
    instances = register_lasting(cluster, [service])
    expected = [] if profile == CORRECTED else instances
    with cluster.isolate(s3, cut="refuse"):
        wait_split(cluster, [s1, s2], [s3])
        s2.api.delete_service(service)
        wait_listed(cluster, service, expected, [s1, s2])
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    wait_listed(cluster, service, expected)


# Verification, with sending switched off


@pytest.fixture(
    params=[
        pytest.param("versions", marks=pytest.mark.cluster(config=STEADY_RING | NO_SENDING | NO_REPORTS)),
        pytest.param("checksums", marks=pytest.mark.cluster(config=CHECKSUMS | NO_SENDING | NO_REPORTS)),
    ]
)
def each_verification_alone() -> None:
    """Run a test once with each kind of verification."""


@pytest.mark.requirement("R13", "R26")
@pytest.mark.usefixtures("each_verification_alone")
def test_verification_alone_spreads_the_delete_of_the_last_service(cluster: Cluster) -> None:
    """The owner then has no data, and still has to say so. A control service would hide that."""
    s1 = cluster["s1"]
    service = cluster.service_owned_by(s1)
    register(cluster, s1, service, lasting(1))
    wait_listed(cluster, service, [lasting(1)])
    s1.api.delete_service(service)
    wait_gone(cluster, service, cluster.nodes)


@pytest.mark.requirement("R13", "R28")
@pytest.mark.cluster(config=CHECKSUMS | NO_SENDING)
def test_the_owners_checksums_undo_no_change_that_is_pending_for_it(cluster: Cluster) -> None:
    """s1 acts as the owner during the cut. After the heal, s2 is the owner again, and lacks the changes."""
    s1, s2, s3 = cluster.nodes
    deleted, created = (owned_in_turn(cluster, s2, s1, [s1, s2], name) for name in ("deleted", "created"))
    register(cluster, s2, deleted, lasting(1))
    wait_listed(cluster, deleted, [lasting(1)])
    with cluster.cut(s1, s3, cut="refuse"):
        cluster.wait_members({s1: [s1, s2]}, within_s=60)
        s1.api.delete_service(deleted)
        s1.api.register(created, lasting(1))
    wait_split(cluster, cluster.nodes)
    wait_verified(cluster, [s2])
    require_situation(knowing([s2], deleted), "the delete has not reached s2")
    assert knowing([s1], deleted) == []
    assert s1.api.instances(created) == [lasting(1)]


@pytest.mark.requirement("R13", "R28")
@pytest.mark.cluster(config=CHECKSUMS | {"timings.pull_timeout_s": NEVER_S})
def test_a_list_that_was_pulled_before_a_delete_does_not_undo_it(cluster: Cluster) -> None:
    """The list takes 2 s of wall-clock time to arrive. Meanwhile, s1 becomes the owner and deletes it."""
    s1, s2, s3 = cluster.nodes
    service = owned_in_turn(cluster, s2, s1, [s1, s2], "orders")
    large = replace(lasting(1), metadata=(*lasting(1).metadata, ("padding", "x" * 20_000)))
    register(cluster, s2, service, large)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    with cluster.cut(s1, s2, cut="rate(10)"):
        mark, pulls = s1.log.mark(), count_calls(s1, kind="Pull")
        s1.api.delete_service(service)  # s1 is not the owner yet, so it pulls the list again (R25).
        s1.log.wait_for(f"event=verify_difference source={s2.address}", mark, within_s=60)
        s3.kill()
        wait_split(cluster, [s1, s2])
        s1.api.register(service, lasting(2))
        s1.api.delete_service(service)
        mark = s1.log.mark()
        require_situation(count_calls(s1, kind="Pull") == pulls, "the list is still on its way")
        cluster.wait_until(lambda: count_calls(s1, kind="Pull") > pulls, True, within_s=120)
    wait_gone(cluster, service, [s1, s2])
    assert "event=service_removed" not in s1.log.since(mark), "the service was back on s1 for a while"


# Sending, with verification switched off. With checksums, a delete is a message of its own.


@pytest.mark.requirement("R11", "R28")
@pytest.mark.cluster(nodes=2, config=CHECKSUMS | NO_VERIFICATION | {"timings.sync_retry_s": NEVER_S})
def test_a_failed_delete_is_sent_again_as_soon_as_the_member_is_up(cluster: Cluster) -> None:
    s1, s2 = cluster.nodes
    register_lasting(cluster, ["orders"])
    with cluster.isolate(s2, cut="refuse"):
        wait_split(cluster, [s1], [s2])
        mark = s1.log.mark()
        s1.api.delete_service("orders")
        s1.log.wait_for(f"event=sync_failed .*{key('orders')}", mark, within_s=60)
    wait_gone(cluster, "orders", cluster.nodes)


@pytest.mark.requirement("R11", "R12")
@pytest.mark.cluster(
    nodes=2, config=CHECKSUMS | NO_VERIFICATION | NO_REPORTS | {"timings.sync_timeout_s": NEVER_S}
)
def test_deletes_win_over_an_earlier_change_that_fails_after_them(cluster: Cluster) -> None:
    """The deletes wait for the change that is in flight, and then travel in one message."""
    s1, s2 = cluster.nodes
    services = [cluster.service_owned_by(s1, prefix=name) for name in ("a", "b", "c", "d")]
    instances = register_lasting(cluster, services)
    with cluster.isolate(s2) as silence:
        s1.api.register(services[0], lasting(3))
        cluster.wait_until(lambda: calls_in_flight(s1), 1, within_s=60)
        for service in services:
            s1.api.delete_service(service)
        cluster.run_for(1)  # After this delay, all deletes are due, and so they form one batch.
        mark = s1.log.mark()
        with cluster.isolate(s2, cut="refuse"):
            silence.heal()
            s1.log.wait_for("event=sync_failed .*change=change", mark, within_s=60)
    for service in services:
        wait_gone(cluster, service, cluster.nodes)
    wait_listed(cluster, CONTROL, instances)


@pytest.mark.requirement("R11", "R28")
@pytest.mark.cluster(nodes=2, config=CHECKSUMS | NO_VERIFICATION)
def test_a_pending_change_is_dropped_if_its_service_was_deleted_meanwhile(cluster: Cluster) -> None:
    """s1 cannot send its change to s2, but the delete of s2 reaches s1."""
    s1, s2 = cluster.nodes
    service = cluster.service_owned_by(s2)
    register_lasting(cluster, [service])
    with cluster.cut(s1, s2, cut="refuse"):
        cluster.wait_members({s1: [s1]}, within_s=60)
        s1.api.register(service, lasting(3))
        s2.api.delete_service(service)
        wait_gone(cluster, service, cluster.nodes)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    assert knowing(cluster.nodes, service) == []


# The merge after a restart


@pytest.mark.requirement("R14", "R28")
@pytest.mark.cluster(nodes=2, config=CHECKSUMS)
def test_deletes_on_a_node_that_has_restarted_empty_outlast_its_merge(cluster: Cluster) -> None:
    """s2 adds the instances of s1 after the heal, except those that it has written or removed itself."""
    s1, s2 = cluster.nodes
    ballast = [f"ballast{number}" for number in range(6)]
    removed, updated, kept = register_lasting(cluster, ["deleted", "shortened", *ballast], count=3)
    updated = replace(updated, weight=2.0)
    with cluster.isolate(s2, cut="refuse") as partition:
        s2.restart()
        cluster.wait_until(lambda: s2.api.state(data=False)["loaded"], True, within_s=60)
        wait_split(cluster, [s1], [s2])
        s2.api.register("deleted", kept)
        s2.api.delete_service("deleted")
        s2.api.register("shortened", updated)
        s2.api.deregister("shortened", removed)
        # Reports get through at this rate, but the snapshot times out, so s2 has to keep its tombstones.
        with cluster.isolate(s2, cut="rate(5)"):
            partition.heal()
            wait_calls(cluster, [s2], 2, kind="FetchSnapshot", outcome="timeout")
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    assert knowing(cluster.nodes, "deleted") == []
    wait_listed(cluster, "shortened", [updated, kept])
