"""Distro's verification by checksums, as it is used with Nacos servers (R13)."""

import pytest

from cutheal.nodecore.config import Limits
from cutheal.nodecore.core.model.answers import RefusedAnswer
from cutheal.nodecore.core.model.messages import (
    Accepted,
    CallFailure,
    DataAnswer,
    Pull,
    Report,
    ReportAnswer,
    SyncData,
    SyncDelete,
    Verify,
    VerifyDigest,
)
from cutheal.nodecore.core.model.operations import PutRecord, RemoveRecord
from cutheal.nodecore.core.model.records import Datum, Instances
from cutheal.nodecore.core.nacos_checksum import instances_checksum
from tests.nodecore.core.builders import A0, B1, C5, S1, S2, S3, key, make_datum, make_instance
from tests.nodecore.core.driver import Driver, run_fault_free, steady_node
from tests.nodecore.core.nodecore_peers import node_with_nodecore_peers

pytestmark = pytest.mark.requirement("R13")
RING = (S1, S2, S3)


def checksums(*data: Datum) -> tuple[tuple[str, str], ...]:
    return tuple(
        (sent_datum.key, instances_checksum(sent_datum.value))
        for sent_datum in data
        if isinstance(sent_datum.value, Instances)
    )


def verify(driver: Driver, source: str, *data: Datum, ring: tuple[str, ...] | None = RING) -> None:
    assert driver.receive(source, Verify(checksums=checksums(*data), ring=ring)) == Accepted()


def test_checksums_of_owned_keys_are_sent_every_5_s() -> None:
    driver = steady_node(make_datum(A0, "10.0.0.1"), make_datum(B1, "10.0.0.1"), make_datum(C5, "10.0.0.1"))
    driver.run_to(4.9)
    assert driver.take_calls(Verify) == []
    driver.run_to(5.0)
    sent = driver.take_calls(Verify)
    assert [call.target for call, _ in sent] == [S2, S3]
    assert sent[0][1] == Verify(checksums=checksums(make_datum(A0, "10.0.0.1")), ring=RING)


def test_nacos_server_gets_no_checksums_for_a_ring_that_lacks_it() -> None:
    """A server that has just restarted would drop lists, because its own ring is complete."""
    driver = steady_node()
    driver.run_to(5.0)
    driver.fail(driver.take_calls(Report, S3)[0][0], CallFailure.REFUSED)
    driver.fail(driver.take_calls(Verify, S3)[0][0], CallFailure.REFUSED)
    driver.run(5.0)
    assert driver.take_calls(Verify, S3) == []
    driver.become_up(S3)
    driver.run(5.0)
    assert [message.ring for _, message in driver.take_calls(Verify, S3)] == [RING]


def test_member_that_refuses_a_digest_gets_checksums_only_if_it_is_in_the_ring() -> None:
    driver = node_with_nodecore_peers()
    driver.run(5.0)
    driver.fail(driver.take_calls(Report, S3)[0][0], CallFailure.REFUSED)
    for call, _ in driver.take_calls(VerifyDigest):
        driver.respond(call, RefusedAnswer(501, "no such api"))
    assert [call.target for call, _ in driver.take_calls(Verify)] == [S2]


def test_down_nodecore_member_gets_checksums_one_call_at_a_time() -> None:
    driver = Driver()
    driver.load_from(S2)
    driver.become_up(S2, S3, kind=ReportAnswer(ring=RING))
    driver.run_to(5.0)
    driver.fail(driver.take_calls(Report, S3)[0][0], CallFailure.REFUSED)
    (first, *_) = driver.take_calls(Verify, S3)
    driver.run(5.0)
    assert driver.take_calls(Verify, S3) == []
    driver.fail(first[0])
    driver.run(5.0)
    assert len(driver.take_calls(Verify, S3)) == 1


def test_differing_keys_are_pulled_from_the_sender() -> None:
    """The pulled list includes the owner's health flags."""
    driver = steady_node(make_datum(B1, "10.0.0.1"))
    owners_datum = Datum(key=key(B1), value=Instances((make_instance(B1, healthy=False),)))
    other = make_datum("DEFAULT_GROUP@@A2", "10.0.0.7")
    verify(driver, S2, owners_datum)
    ((call, message),) = driver.take_calls(Pull)
    assert (call.target, message.keys, call.timeout_s) == (S2, (key(B1),), 3.0)
    driver.respond(call, DataAnswer((owners_datum, other)))
    assert driver.health(B1) == [False]
    assert driver.ips("DEFAULT_GROUP@@A2") is None, "a key that was not requested is not stored"
    assert driver.logged("verify_difference")[0]["pull"] == "1"
    verify(driver, S2, owners_datum)
    assert driver.take_calls(Pull) == [], "nothing differs any more"


def test_keys_are_pulled_in_batches_and_not_twice() -> None:
    driver = steady_node(limits=Limits(sync_batch_keys_max=2))
    owned = [name for number in range(40) if driver.owner(name := f"g@@{number}") == S2][:5]
    data = [make_datum(name, "10.0.0.1") for name in owned]
    verify(driver, S2, *data)
    verify(driver, S2, *data)
    rounds = 0
    while calls := driver.take_calls(Pull):
        ((call, message),) = calls
        rounds += 1
        driver.respond(
            call, DataAnswer(tuple(sent_datum for sent_datum in data if sent_datum.key in message.keys))
        )
    assert rounds == 3
    assert [driver.ips(name) for name in owned] == [["10.0.0.1"]] * 5


def test_key_that_the_owner_lacks_is_deleted_if_the_rings_agree() -> None:
    driver = steady_node(make_datum(B1, "10.0.0.1"), make_datum(C5, "10.0.0.1"), make_datum(A0, "10.0.0.1"))
    verify(driver, S2)
    assert (driver.ips(A0), driver.ips(B1), driver.ips(C5)) == (["10.0.0.1"], None, ["10.0.0.1"])


@pytest.mark.parametrize("ring", [(S2,), (S2, S3), (S1, S2), ()])
def test_nothing_is_deleted_if_the_rings_differ(ring: tuple[str, ...]) -> None:
    """A key may be missing only because the sender's ring assigns it to another member."""
    driver = steady_node(make_datum(B1, "10.0.0.1"))
    verify(driver, S2, ring=ring)
    assert driver.ips(B1) == ["10.0.0.1"]


def test_sender_without_a_ring_deletes_only_after_two_stable_periods() -> None:
    driver = steady_node(make_datum(B1, "10.0.0.1"))
    run_fault_free(driver, 5.0)
    driver.set_members(S1, S2)
    driver.set_members(S1, S2, S3)
    driver.become_up(S3)
    run_fault_free(driver, 9.9)
    verify(driver, S2, ring=None)
    assert driver.ips(B1) == ["10.0.0.1"]
    run_fault_free(driver, 0.2)
    verify(driver, S2, ring=None)
    assert driver.ips(B1) is None


def test_keys_that_the_sender_does_not_own_are_ignored() -> None:
    driver = steady_node(make_datum(A0, "10.0.0.1"), make_datum(C5, "10.0.0.1"))
    verify(driver, S2, make_datum(A0, "10.0.0.9"), make_datum(C5, "10.0.0.9"), make_datum(B1, "10.0.0.9"))
    assert [message.keys for _, message in driver.take_calls(Pull)] == [(key(B1),)]
    assert (driver.ips(A0), driver.ips(C5)) == (["10.0.0.1"], ["10.0.0.1"])


def test_key_with_a_pending_change_is_neither_pulled_nor_deleted() -> None:
    """Otherwise, a heal would undo a write that a temporary owner has executed."""
    driver = steady_node()
    driver.ask(PutRecord(key=key(B1), value=make_datum(B1, "10.0.0.1").value))
    verify(driver, S2)
    verify(driver, S2, make_datum(B1, "10.0.0.9"))
    assert driver.ips(B1) == ["10.0.0.1"]
    assert driver.take_calls(Pull) == []
    driver.run(1.0)
    verify(driver, S2)
    assert driver.ips(B1) == ["10.0.0.1"], "a change in flight is still pending"
    for call, _ in driver.take_calls(SyncData):
        driver.respond(call, Accepted())
    verify(driver, S2)
    assert driver.ips(B1) is None


def test_key_with_a_pending_delete_is_not_pulled_back() -> None:
    """The old owner has not received the delete yet (R28)."""
    driver = steady_node(make_datum(B1, "10.0.0.1"))
    driver.ask(RemoveRecord(key=key(B1)))
    verify(driver, S2, make_datum(B1, "10.0.0.1"))
    driver.run(1.0)
    driver.fail(driver.take_calls(SyncDelete, S2)[0][0])
    verify(driver, S2, make_datum(B1, "10.0.0.1"))
    assert driver.take_calls(Pull) == []
    assert driver.ips(B1) is None


def test_ownership_and_pending_changes_are_rechecked_when_pulled_data_arrives() -> None:
    driver = steady_node()
    verify(driver, S2, make_datum(B1, "10.0.0.1"))
    ((call, _),) = driver.take_calls(Pull)
    driver.ask(PutRecord(key=key(B1), value=make_datum(B1, "10.0.0.5").value))
    driver.respond(call, DataAnswer((make_datum(B1, "10.0.0.1"),)))
    assert driver.ips(B1) == ["10.0.0.5"]

    driver = steady_node()
    verify(driver, S2, make_datum(B1, "10.0.0.1"))
    ((call, _),) = driver.take_calls(Pull)
    driver.run_to(5.0)
    driver.fail(driver.take_calls(Report, S2)[0][0])
    driver.respond(call, DataAnswer((make_datum(B1, "10.0.0.1"),)))
    assert driver.ips(B1) is None


def test_failed_pull_or_departed_member_cancels_the_remaining_batches() -> None:
    """The next verification finds the differences again."""
    driver = steady_node(limits=Limits(sync_batch_keys_max=1))
    data = [make_datum(name, "10.0.0.1") for number in range(9) if driver.owner(name := f"g@@{number}") == S2]
    verify(driver, S2, *data)
    driver.fail(driver.take_calls(Pull)[0][0])
    assert driver.take_calls(Pull) == []
    assert driver.logged("pull_failed")[0]["why"] == "timeout"
    verify(driver, S2, *data)
    ((call, _),) = driver.take_calls(Pull)
    driver.set_members(S1, S3)
    driver.respond(call, DataAnswer(()))
    assert driver.take_calls(Pull) == []


@pytest.mark.requirement("R28")
@pytest.mark.parametrize(
    "write", [SyncDelete((key(B1),)), SyncData((make_datum(B1, "10.0.0.2"),))], ids=["delete", "change"]
)
def test_owners_checksums_do_not_undo_a_write_that_may_still_be_on_its_way_there(write) -> None:
    """After a heal, the other side's write can reach this node before it reaches this side's owner."""
    outdated = make_datum(B1, "10.0.0.1")
    driver = steady_node(outdated)
    driver.receive(S3, write)
    driver.run(7.9)
    verify(driver, S2, outdated)
    assert driver.take_calls(Pull) == []
    driver.run(0.2)
    verify(driver, S2, outdated)
    assert len(driver.take_calls(Pull)) == 1


def test_owners_checksums_count_right_after_its_own_write() -> None:
    driver = steady_node()
    driver.receive(S2, SyncData((make_datum(B1, "10.0.0.1"),)))
    verify(driver, S2)
    assert driver.ips(B1) is None
