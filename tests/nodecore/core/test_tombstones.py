"""Settling version numbers, and discarding the tombstones and expired entries below them (R13)."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.config import Profile
from cutheal.nodecore.core.model.messages import (
    CallFailure,
    DigestAnswer,
    FetchSnapshot,
    ListDigests,
    ListsAnswer,
    PullLists,
    Report,
    SnapshotAnswer,
    VerifyDigest,
)
from cutheal.nodecore.core.model.operations import DeleteService
from cutheal.nodecore.core.model.versioned_list import ZERO_VERSION, Entry, Version, VersionedList
from tests.nodecore.core.builders import A0, B1, S1, S2, S3, deregister, key, make_instance, register
from tests.nodecore.core.driver import Driver
from tests.nodecore.core.nodecore_peers import (
    answer_digests,
    confirm_digest,
    node_with_nodecore_peers,
    run_with_nodecore_peers,
    sync_from,
    versions_of,
)

pytestmark = pytest.mark.requirement("R13")


def test_tombstone_is_kept_until_all_members_confirm_in_one_period() -> None:
    """After that, a delayed write from before the delete is rejected as stale."""
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    registered = versions_of(driver, A0)
    driver.ask(DeleteService(namespace="public", service=A0))
    for members in ([S2], [S3]):
        confirm_digest(driver, members)
        assert versions_of(driver, A0).deleted > ZERO_VERSION
    confirm_digest(driver, [S2, S3])
    assert versions_of(driver, A0) == VersionedList()
    sync_from(driver, S3, A0, registered)
    assert driver.ips(A0) is None


@pytest.mark.parametrize("failure", [CallFailure.TIMEOUT, CallFailure.REFUSED])
def test_tombstone_is_kept_for_a_member_that_is_out_of_the_ring(failure: CallFailure) -> None:
    driver = node_with_nodecore_peers()
    confirm_digest(driver, [S2, S3])
    driver.ask(deregister(A0))
    driver.fail(driver.take_calls(Report, S3)[0][0], failure)
    confirm_digest(driver, [S2])
    assert list(versions_of(driver, A0).entries) == [make_instance().identity]


def test_deregistration_removes_an_earlier_registration_that_arrives_later() -> None:
    driver, earlier = node_with_nodecore_peers(), Version(1, S3)
    driver.ask(deregister(A0))
    entries = {make_instance().identity: Entry(earlier, make_instance())}
    sync_from(driver, S3, A0, VersionedList(entries=entries, filled=earlier))
    assert driver.ips(A0) == []


def test_pull_answer_from_before_a_collection_does_not_revive_instances() -> None:
    """The collection discards only an expired entry, so the settled number does not change."""
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    registered = versions_of(driver, A0)
    confirm_digest(driver, [S2, S3])
    driver.receive(S2, ListDigests(((key(A0), "another"),)))
    ((call, _),) = driver.take_calls(PullLists)
    run_with_nodecore_peers(driver, 41.0, agrees=False)
    confirm_digest(driver, [S2, S3])
    assert versions_of(driver, A0).entries == {}
    driver.respond(call, ListsAnswer(((key(A0), registered),)))
    assert driver.ips(A0) == []


def test_write_during_the_confirmation_passes_is_not_rejected_as_stale() -> None:
    """The members confirm only the digest that they were sent, not this node's later writes."""
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    driver.run(5.0)
    driver.ask(register(make_instance(ip="10.0.0.2")))
    meanwhile = Version(versions_of(driver, A0).filled.number, S3)
    driver.ask(deregister(A0, "10.0.0.2"))
    answer_digests(driver, [S2, S3])
    entries = {make_instance().identity: Entry(meanwhile, make_instance(B1))}
    sync_from(driver, S3, B1, VersionedList(entries=entries, filled=meanwhile))
    assert driver.ips(B1) == ["10.0.0.1"]


def test_standalone_node_discards_tombstones_by_itself() -> None:
    driver = Driver(members=(S1,), profile=Profile.CORRECTED)
    driver.tick()
    driver.ask(register(make_instance()))
    driver.ask(deregister(A0))
    driver.run(5.0)
    driver.set_members(S1, S2)
    assert versions_of(driver, A0).entries == {}


@pytest.mark.requirement("R28")
def test_restarted_member_is_ignored_until_it_has_settled_as_far() -> None:
    """It may have instances whose tombstones the others have discarded."""
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    driver.ask(deregister(A0))
    confirm_digest(driver, [S2, S3])
    driver.run(5.0)
    settled = replace(driver.take_calls(VerifyDigest)[0][1], began=7, members=(S1, S2, S3))
    behind = replace(settled, settled=0)
    assert driver.receive(S2, behind) == DigestAnswer(agrees=False, is_behind=True)
    assert driver.receive(S2, settled) == DigestAnswer(agrees=True)
    assert driver.receive(S2, behind) == DigestAnswer(agrees=False), "it will settle when it gets our digest"


@pytest.mark.requirement("R28")
def test_node_that_fell_behind_drops_what_the_others_have_removed() -> None:
    """Other members that were left out must then catch up too."""
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    settled = 10**18
    driver.run(5.0)
    driver.respond(driver.take_calls(VerifyDigest, S2)[0][0], DigestAnswer(agrees=False, is_behind=True))
    ((call, _),) = driver.take_calls(FetchSnapshot)
    driver.respond(call, SnapshotAnswer(data=(), lists=(), settled=settled))
    assert (call.target, driver.ips(A0)) == (S2, None)
    driver.run(5.0)
    digest = driver.take_calls(VerifyDigest, S2)[0][1]
    assert (digest.settled, digest.members) == (settled, (S1,))
    driver.ask(register(make_instance()))
    assert versions_of(driver, A0).max_version_number > settled, "a lower version would be stale"


@pytest.mark.requirement("R27", "R28")
def test_confirmation_from_before_a_restart_does_not_count() -> None:
    """S2 confirms and restarts, and may have loaded from S3 before S3 confirmed."""
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    driver.ask(deregister(A0))
    driver.run(5.0)
    for process_of_s2 in (1, 2):
        for call, _ in driver.take_calls(VerifyDigest):
            began = process_of_s2 if call.target == S2 else 1
            driver.respond(call, DigestAnswer(agrees=True, began=began))
        assert versions_of(driver, A0).entries != {}
    for call, _ in driver.take_calls(VerifyDigest):
        driver.respond(call, DigestAnswer(agrees=True, began=2 if call.target == S2 else 1))
    assert versions_of(driver, A0).entries == {}, "both incarnations have now confirmed twice"


def test_nodes_with_different_member_lists_do_not_settle_together() -> None:
    """A member that is only on the longer list may lack what all the others have confirmed."""
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    driver.ask(deregister(A0))
    driver.run(5.0)
    digest = driver.take_calls(VerifyDigest)[0][1]
    for members, agrees in ((S1, S2, S3), True), ((S1, S2), False), ((), False):
        answer = driver.receive(S2, replace(digest, members=members))
        assert isinstance(answer, DigestAnswer)
        assert (answer.agrees, answer.buckets) == (agrees, ())
    for members, is_remembered in ((S1, S2), True), ((S1, S2, S3), False):
        driver.receive(S2, replace(digest, members=members, settled=digest.written))
        assert bool(versions_of(driver, A0).entries) == is_remembered


@pytest.mark.parametrize("seen", [{"settled": 10**18}, {"settled": 1, "written": 10**18}], ids=list)
def test_restarted_node_writes_above_all_versions_that_its_source_has_seen(seen: dict[str, int]) -> None:
    """Its clock is behind, so its writes would otherwise count as settled and be dropped."""
    driver = Driver(profile=Profile.CORRECTED)
    driver.tick()
    ((call, _),) = driver.take_calls(FetchSnapshot)
    driver.respond(call, SnapshotAnswer(data=(), lists=(), **seen))
    driver.ask(register(make_instance()))
    assert versions_of(driver, A0).filled.number > 10**18
    behind = driver.receive(S2, VerifyDigest(written=2 * 10**18))
    assert behind == DigestAnswer(agrees=False, is_behind=True), "the snapshot's settled number was adopted"
    driver.ask(register(make_instance()))
    assert versions_of(driver, A0).filled.number > 2 * 10**18, "digests also advance the clock"


@pytest.mark.requirement("R18")
def test_expired_entry_is_kept_until_no_member_lists_the_instance() -> None:
    """S2 reports a settlement from before the expiry, and S3 still lists the instance."""
    driver = node_with_nodecore_peers()
    driver.ask(register(make_instance()))
    versions = versions_of(driver, A0)
    run_with_nodecore_peers(driver, 41.0, agrees=False)
    driver.run(5.0)
    sent = driver.take_calls(VerifyDigest)
    assert driver.receive(S2, replace(sent[-1][1], settled=versions.max_version_number)) == DigestAnswer(
        agrees=True
    )
    driver.receive(S3, ListDigests(((key(A0), "another"),)))
    ((call, _),) = driver.take_calls(PullLists)
    driver.respond(call, ListsAnswer(((key(A0), versions),)))
    assert driver.ips(A0) == []
    assert versions_of(driver, A0).entries != {}
    for call, _ in sent:
        driver.respond(call, DigestAnswer(agrees=False))
    confirm_digest(driver, [S2, S3])
    assert versions_of(driver, A0).entries == {}
