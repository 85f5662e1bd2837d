"""How nodecore peers merge their versioned lists and their opinions of a client's liveness (R13)."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.config import Profile
from cutheal.nodecore.core.model.answers import Done
from cutheal.nodecore.core.model.messages import (
    Accepted,
    CallFailure,
    DigestAnswer,
    FetchSnapshot,
    ListDigests,
    ListsAnswer,
    PullLists,
    Report,
    ReportAnswer,
    SyncData,
    SyncLists,
    Verify,
    VerifyDigest,
)
from cutheal.nodecore.core.model.operations import ClientOperation, DeleteService
from cutheal.nodecore.core.model.versioned_list import Entry, Version, VersionedList
from tests.nodecore.core.builders import A0, B1, S2, S3, beat, deregister, key, make_instance, register
from tests.nodecore.core.driver import Driver
from tests.nodecore.core.nodecore_peers import (
    confirm_digest,
    node_with_nodecore_peers,
    run_with_nodecore_peers,
    sync_from,
    versions_of,
)

pytestmark = pytest.mark.requirement("R13")


def flap_member(driver: Driver, member: str) -> None:
    """Take a member out of the ring and bring it back, so that the ring has just changed."""
    driver.run(5.0)
    for call, _ in driver.take_calls(Report):
        if call.target == member:
            driver.fail(call)
        else:
            driver.respond(call, ReportAnswer(supports_versions=True))
    driver.become_up(member, kind=ReportAnswer(supports_versions=True))


def with_liveness(versions: VersionedList, *, expired: bool = False, healthy: bool = True) -> VersionedList:
    """Return the same writes, with another node's opinion of their liveness."""
    entries = {
        identity: Entry(
            stored.version, stored.instance and replace(stored.instance, healthy=healthy), expired
        )
        for identity, stored in versions.entries.items()
    }
    return replace(versions, entries=entries)


def sync_b1_from_owner(driver: Driver, *ips: str) -> VersionedList:
    """Sync old registrations from S2 for B1, which S2 owns, and return their list."""
    version = Version(1, S2)
    entries = {(ip, 80, "DEFAULT"): Entry(version, make_instance(B1, ip)) for ip in ips}
    versions = VersionedList(entries=entries, filled=version)
    sync_from(driver, S2, B1, versions)
    return versions


def test_nodecore_peers_get_versioned_lists_and_no_checksums() -> None:
    """Registrations, deregistrations and deletes all use the same message."""
    driver = node_with_nodecore_peers()
    for operation in (
        register(make_instance()),
        deregister(A0),
        DeleteService(namespace="public", service=A0),
    ):
        assert driver.ask(operation) == Done()
        driver.run(1.0)
        sent = driver.take_calls(SyncLists)
        assert [call.target for call, _ in sent] == [S2, S3]
        for call, message in sent:
            assert message.lists == ((key(A0), versions_of(driver, A0)),)
            driver.respond(call, Accepted())
    driver.run(5.0)
    assert driver.take_calls(Verify) + driver.take_calls(SyncData) == []


def test_registration_after_a_delete_does_not_revive_older_instances() -> None:
    """The older instance arrives late, from a member that was partitioned."""
    driver = node_with_nodecore_peers()
    before = Version(2, S3)
    old = VersionedList(entries={make_instance().identity: Entry(before, make_instance())}, filled=before)
    sync_from(driver, S3, A0, old)
    driver.ask(DeleteService(namespace="public", service=A0))
    driver.ask(register(make_instance(ip="10.0.0.2")))
    sync_from(driver, S3, A0, old)
    assert driver.ips(A0) == ["10.0.0.2"]


def test_snapshot_includes_deleted_services() -> None:
    """The loading node may next receive the service from a member that has missed the delete."""
    driver, loading = node_with_nodecore_peers(), Driver(S3, profile=Profile.CORRECTED)
    driver.ask(register(make_instance()))
    registered = versions_of(driver, A0)
    driver.ask(DeleteService(namespace="public", service=A0))
    snapshot = driver.receive(S3, FetchSnapshot())
    loading.tick()
    ((call, _),) = loading.take_calls(FetchSnapshot)
    loading.respond(call, snapshot)
    sync_from(loading, S2, A0, registered)
    assert loading.ips(A0) is None


def test_later_write_wins_even_if_the_local_clock_is_behind() -> None:
    driver = node_with_nodecore_peers()
    ahead = Version(10**17, S3)
    versions = VersionedList(entries={make_instance().identity: Entry(ahead, make_instance())}, filled=ahead)
    sync_from(driver, S3, A0, versions)
    assert driver.ips(A0) == ["10.0.0.1"]
    driver.ask(deregister(A0))
    sync_from(driver, S3, A0, versions)
    assert driver.ips(A0) == []


def test_only_the_owner_decides_liveness_while_the_ring_is_stable() -> None:
    driver = node_with_nodecore_peers()
    versions = sync_b1_from_owner(driver, "10.0.0.1")
    sync_from(driver, S3, B1, with_liveness(versions, expired=True))
    assert driver.health(B1) == [True]
    sync_from(driver, S2, B1, with_liveness(versions, healthy=False))
    assert driver.health(B1) == [False]
    sync_from(driver, S2, B1, with_liveness(versions, expired=True))
    assert driver.ips(B1) == []
    sync_from(driver, S3, B1, versions)
    assert driver.ips(B1) == []
    sync_from(driver, S2, B1, versions)
    assert driver.health(B1) == [True], "the owner can also restore an instance"


@pytest.mark.requirement("R24")
def test_timeout_from_an_owner_that_has_just_returned_is_ignored() -> None:
    """The owner missed the client's heartbeats while it was partitioned."""
    driver = node_with_nodecore_peers()
    versions = sync_b1_from_owner(driver, "10.0.0.1")
    flap_member(driver, S2)
    sync_from(driver, S2, B1, with_liveness(versions, healthy=False))
    assert driver.health(B1) == [True]
    sync_from(driver, S2, B1, with_liveness(versions, expired=True))
    assert driver.ips(B1) == ["10.0.0.1"]
    run_with_nodecore_peers(driver, 20.0)
    sync_from(driver, S2, B1, with_liveness(versions, healthy=False))
    assert driver.health(B1) == [False], "the ring has been stable for a whole timeout"


@pytest.mark.requirement("R24")
def test_expired_client_is_restored_by_any_peer_after_a_ring_change() -> None:
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    versions = versions_of(driver, A0)
    run_with_nodecore_peers(driver, 41.0, agrees=False)
    sync_from(driver, S3, A0, versions)
    assert driver.ips(A0) == []
    flap_member(driver, S2)
    sync_from(driver, S3, A0, versions)
    assert driver.health(A0) == [True]


@pytest.mark.requirement("R24")
def test_later_registration_brings_a_timeout_only_from_the_owner() -> None:
    """A single heartbeat reached another node between two cuts, and the client timed out there."""
    driver = node_with_nodecore_peers()
    sync_b1_from_owner(driver, "10.0.0.1")
    later = Version(10**17, S3)
    silent = Entry(later, make_instance(B1, healthy=False))
    elsewhere = VersionedList(entries={make_instance().identity: silent}, filled=later)
    sync_from(driver, S3, B1, elsewhere)
    assert driver.health(B1) == [True]
    assert versions_of(driver, B1).entries[make_instance().identity].version == later
    sync_from(driver, S2, B1, elsewhere)
    assert driver.health(B1) == [False]


@pytest.mark.requirement("R18")
def test_next_full_beat_registers_an_expired_instance_with_a_new_version() -> None:
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    versions = versions_of(driver, A0)
    run_with_nodecore_peers(driver, 41.0)
    assert driver.ips(A0) == []
    driver.ask(beat(instance=make_instance()))
    assert driver.ips(A0) == ["10.0.0.1"]
    assert versions_of(driver, A0).filled > versions.filled


@pytest.mark.requirement("R13")
def test_returning_member_gets_a_digest_immediately() -> None:
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    confirm_digest(driver, [S2, S3])
    for call, _ in driver.take_calls(Report, S2):
        driver.fail(call, CallFailure.REFUSED)
    driver.become_up(S2, kind=ReportAnswer(supports_versions=True))
    assert [call.target for call, _ in driver.take_calls(VerifyDigest)] == [S2]


@pytest.mark.parametrize(
    "written", [register(make_instance()), deregister(A0), DeleteService(namespace="public", service=A0)]
)
def test_digest_depends_on_the_version_of_a_write(written: ClientOperation) -> None:
    """The version decides conflicts with other writes, so equal contents are not enough."""
    sent_digests = []
    for later_s in (0.0, 1.0):
        driver = node_with_nodecore_peers()
        driver.ask(register(make_instance()))
        driver.run(later_s)
        driver.ask(written)
        driver.run(5.0 - later_s)
        digest = driver.take_calls(VerifyDigest)[0][1]
        sent_digests.append((digest.listed, digest.gone))
    assert sent_digests[0] != sent_digests[1]


def test_digest_exchange_finds_and_pulls_the_differing_list() -> None:
    driver, other = node_with_nodecore_peers(), node_with_nodecore_peers()
    other.ask(register(make_instance()))
    versions = versions_of(other, A0)
    other.run(5.0)
    sent, digest = other.take_calls(VerifyDigest)[0]
    answer = driver.receive(S2, digest)
    assert isinstance(answer, DigestAnswer)
    assert (answer.agrees, len(answer.buckets)) == (False, 1)
    other.respond(sent, answer)
    ((_, digests),) = other.take_calls(ListDigests)
    driver.receive(S2, digests)
    other_layout = driver.receive(S2, replace(digest, listed=("", "")))
    assert isinstance(other_layout, DigestAnswer)
    assert len(other_layout.buckets) == len(digest.listed), "with another bucket count, all buckets differ"
    ((call, message),) = driver.take_calls(PullLists)
    assert message.keys == (key(A0),)
    driver.respond(call, ListsAnswer(((key(A0), versions),)))
    assert driver.receive(S2, digest) == DigestAnswer(agrees=True)
    removed = replace(digest, gone=("1", *digest.gone[1:]))
    assert driver.receive(S2, removed) == DigestAnswer(agrees=False, buckets=(0,)), (
        "tombstones are compared too"
    )
