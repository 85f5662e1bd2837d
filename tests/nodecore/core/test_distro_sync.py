"""Distro's sync of changes and deletes: batching, coalescing and retries (R11, R12)."""

import pytest

from cutheal.nodecore.config import Limits
from cutheal.nodecore.core.members import MemberTable
from cutheal.nodecore.core.model.answers import Done, RefusedAnswer
from cutheal.nodecore.core.model.events import KeyChange, Lane
from cutheal.nodecore.core.model.messages import (
    Accepted,
    CallFailure,
    NotLoadedAnswer,
    Report,
    SyncData,
    SyncDelete,
)
from cutheal.nodecore.core.model.operations import (
    DeleteService,
    DeregisterInstance,
    PutRecord,
    RegisterInstance,
    RemoveRecord,
)
from cutheal.nodecore.core.model.records import Datum, Instances, SwitchDomain
from tests.nodecore.core.builders import A0, B1, C5, S2, S3, key, make_datum, make_instance
from tests.nodecore.core.driver import Driver, steady_node

pytestmark = pytest.mark.requirement("R11")


def register(driver: Driver, service: str = A0, ip: str = "10.0.0.1") -> None:
    operation = RegisterInstance(namespace="public", service=service, instance=make_instance(service, ip))
    assert driver.ask(operation) == Done()


def put(driver: Driver, service: str, *ips: str) -> None:
    assert driver.ask(PutRecord(key=key(service), value=make_datum(service, *ips).value)) == Done()


def fail_next_report(driver: Driver, member: str) -> None:
    driver.run(5.0)
    driver.fail(driver.take_calls(Report, member)[-1][0])


def test_put_is_stored_at_once_and_sent_to_all_members_after_1_s() -> None:
    """As in Nacos, it is sent even to a member that is DOWN."""
    driver = steady_node()
    driver.run_to(5.0)
    driver.fail(driver.take_calls(Report, S3)[0][0], CallFailure.REFUSED)
    put(driver, A0, "10.0.0.1")
    assert driver.ips(A0) == ["10.0.0.1"]
    driver.run_to(5.99)
    assert driver.take_calls(SyncData) == []
    driver.run_to(6.0)
    sent = driver.take_calls(SyncData)
    assert [call.target for call, _ in sent] == [S2, S3]
    assert {call.lane for call, _ in sent} == {Lane.DATA}
    assert {call.timeout_s for call, _ in sent} == {3.0}
    assert sent[0][1].data == (make_datum(A0, "10.0.0.1"),)


def test_a_change_is_checked_for_a_substitute_only_in_an_incomplete_ring(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    checked: list[str] = []
    monkeypatch.setattr(MemberTable, "substitutes", lambda _, service: checked.append(service))
    driver = steady_node()
    put(driver, A0, "10.0.0.1")
    assert checked == []
    driver.run_to(5.0)
    driver.fail(driver.take_calls(Report, S3)[0][0], CallFailure.REFUSED)
    put(driver, A0, "10.0.0.2")
    assert checked == [A0]


def test_changes_to_one_key_are_coalesced_without_postponing_the_first() -> None:
    """This is a rate limit and not a debounce, so a key that keeps changing is still sent."""
    driver = steady_node()
    for number in range(1, 10):
        register(driver, A0, f"10.0.0.{number}")
        driver.run(0.1)
    driver.run_to(1.0)
    ((_, message),) = driver.take_calls(SyncData, S2)
    assert message.data == (make_datum(A0, *(f"10.0.0.{number}" for number in range(1, 10))),)


def test_batches_respect_the_key_limit_and_are_sent_one_at_a_time() -> None:
    driver = steady_node(limits=Limits(sync_batch_keys_max=3))
    for number in range(7):
        put(driver, f"g@@{number}", "10.0.0.1")
    driver.run(1.0)
    sizes = []
    while calls := driver.take_calls(SyncData, S2):
        ((call, message),) = calls
        sizes.append(len(message.data))
        driver.respond(call, Accepted())
    assert sizes == [3, 3, 1]


def test_failed_batch_is_retried_every_5_s_until_it_is_accepted() -> None:
    driver = steady_node()
    put(driver, B1, "10.0.0.1")
    driver.run(1.0)
    outcomes = [
        CallFailure.TIMEOUT,
        CallFailure.GARBLED,
        RefusedAnswer(status=500, message=""),
        NotLoadedAnswer(),
    ]
    for outcome in outcomes:
        ((call, _),) = driver.take_calls(SyncData, S2)
        driver.end_call(call, outcome)
        assert driver.logged("sync_failed")[-1]["member"] == S2
        driver.run(4.99)
        assert driver.take_calls(SyncData, S2) == []
        driver.run(0.02)
    ((call, _),) = driver.take_calls(SyncData, S2)
    driver.respond(call, Accepted())
    driver.run(30.0)
    assert driver.take_calls(SyncData, S2) == []


def test_pending_changes_are_sent_immediately_when_a_member_becomes_up() -> None:
    """Otherwise, a stale owner would serve old data for the first seconds after a heal."""
    driver = steady_node()
    fail_next_report(driver, S3)
    put(driver, A0, "10.0.0.1")
    driver.run(1.0)
    driver.fail(driver.take_calls(SyncData, S3)[0][0])
    driver.run(0.1)
    driver.become_up(S3)
    assert len(driver.take_calls(SyncData, S3)) == 1


def test_batch_in_flight_during_a_heal_is_retried_immediately() -> None:
    driver = steady_node()
    fail_next_report(driver, S3)
    put(driver, A0, "10.0.0.1")
    driver.run(1.0)
    ((hanging, _),) = driver.take_calls(SyncData, S3)
    driver.become_up(S3)
    driver.fail(hanging)
    ((call, _),) = driver.take_calls(SyncData, S3)
    driver.fail(call)
    assert driver.take_calls(SyncData, S3) == [], "the next retry has the usual delay"


def test_removed_key_is_omitted_and_an_empty_batch_is_not_sent() -> None:
    """Nacos sends `{}` in this case, and retries it forever."""
    driver = steady_node()
    put(driver, A0, "10.0.0.1")
    put(driver, B1, "10.0.0.1")
    driver.receive(S2, SyncDelete((key(A0),)))
    driver.run(1.0)
    assert [message.data for _, message in driver.take_calls(SyncData, S3)] == [(make_datum(B1, "10.0.0.1"),)]
    driver = steady_node()
    put(driver, A0, "10.0.0.1")
    driver.receive(S2, SyncDelete((key(A0),)))
    driver.run(30.0)
    assert driver.take_calls(SyncData) == []
    assert driver.state().pending == 0


@pytest.mark.requirement("R12")
def test_later_of_a_change_and_a_delete_is_sent() -> None:
    """Deletes and changes go into separate batches."""
    driver = steady_node()
    register(driver)
    driver.ask(DeleteService(namespace="public", service=A0))
    put(driver, B1, "10.0.0.1")
    driver.run(1.0)
    assert driver.take_calls(SyncData) == []
    ((call, message),) = driver.take_calls(SyncDelete, S2)
    assert message.keys == (key(A0),)
    driver.respond(call, Accepted())
    assert [message.data for _, message in driver.take_calls(SyncData, S2)] == [(make_datum(B1, "10.0.0.1"),)]
    driver = steady_node()
    register(driver)
    driver.ask(DeleteService(namespace="public", service=A0))
    register(driver, A0, "10.0.0.2")
    driver.run(1.0)
    assert driver.take_calls(SyncDelete) == []
    assert [message.data for _, message in driver.take_calls(SyncData, S2)] == [(make_datum(A0, "10.0.0.2"),)]


@pytest.mark.requirement("R12")
@pytest.mark.parametrize(("status", "sent_again"), [(404, 0), (405, 0), (501, 0), (500, 1), (403, 1)])
def test_delete_is_not_retried_if_the_peer_lacks_the_endpoint(status: int, sent_again: int) -> None:
    """Verification removes the key there. Any other refusal is a failure."""
    driver = steady_node()
    driver.ask(RemoveRecord(key=key(A0)))
    driver.run(1.0)
    ((call, _),) = driver.take_calls(SyncDelete, S2)
    driver.respond(call, RefusedAnswer(status=status, message=""))
    driver.run(5.0)
    assert len(driver.take_calls(SyncDelete, S2)) == sent_again


@pytest.mark.requirement("R12")
def test_synced_data_is_stored_at_once_and_not_passed_on() -> None:
    driver = steady_node(make_datum(A0, "10.0.0.1"))
    unhealthy = Datum(key=key(A0), value=Instances((make_instance(A0, healthy=False),)))
    assert driver.receive(S3, SyncData((unhealthy,))) == Accepted()
    assert driver.health(A0) == [False]
    assert driver.receive(S3, SyncDelete((key(A0),))) == Accepted()
    assert driver.ips(A0) is None
    driver.run(10.0)
    assert driver.take_calls(SyncData) + driver.take_calls(SyncDelete) == []


@pytest.mark.requirement("R12")
def test_empty_batch_is_refused_and_unsupported_records_are_ignored() -> None:
    driver = steady_node()
    assert driver.receive(S2, SyncData(())) == RefusedAnswer(status=400, message="receive empty entity!")
    switches = Datum(key=key(A0), value=SwitchDomain())
    persistent = Datum(
        key="com.alibaba.nacos.naming.iplist.public##g@@a", value=Instances((make_instance(),))
    )
    assert driver.receive(S2, SyncData((switches, persistent))) == Accepted()
    assert driver.state().data == ()


@pytest.mark.requirement("R7")
def test_listeners_get_every_change_and_delete_in_order() -> None:
    driver = steady_node()
    register(driver, A0, "10.0.0.1")
    register(driver, A0, "10.0.0.1")
    register(driver, A0, "10.0.0.2")
    driver.ask(DeregisterInstance(namespace="public", service=A0, ip="10.0.0.1", port=80, cluster="DEFAULT"))
    driver.ask(RemoveRecord(key=key(A0)))
    driver.ask(RemoveRecord(key=key(A0)))
    received = [
        (
            notification.change,
            len(notification.value.instances) if isinstance(notification.value, Instances) else 0,
        )
        for notification in driver.notified()
    ]
    assert received == [
        (KeyChange.CHANGE, 1),
        (KeyChange.CHANGE, 2),
        (KeyChange.CHANGE, 1),
        (KeyChange.DELETE, 0),
    ]


def test_batches_respect_the_instance_limit_without_splitting_a_list() -> None:
    """1,000 keys with 100 instances each take 39 MB, which exceeds a member's limit on request bodies."""
    driver = steady_node(limits=Limits(sync_batch_instances_max=3))
    for service, ips in ((A0, "ab"), (B1, "ab"), ("g@@1", "a"), (C5, "abcd")):
        put(driver, service, *ips)
    driver.run(1.0)
    batches: list[list[str]] = []
    while calls := driver.take_calls(SyncData, S2):
        ((call, message),) = calls
        batches.append([sent_datum.key for sent_datum in message.data])
        driver.respond(call, Accepted())
    assert batches == [[key(A0)], [key(B1), key("g@@1")], [key(C5)]]
