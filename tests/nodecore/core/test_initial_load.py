"""The initial load, and the merges that a node owes if it has loaded without its peers' data (R14)."""

import pytest

from cutheal.nodecore.core.model.answers import Done, Member, MemberState, RefusedAnswer
from cutheal.nodecore.core.model.events import CallPeer
from cutheal.nodecore.core.model.messages import (
    Accepted,
    CallFailure,
    DataAnswer,
    FetchSnapshot,
    NotLoadedAnswer,
    PeerAnswer,
    Pull,
    Report,
    SnapshotAnswer,
    SyncData,
    SyncDelete,
    Verify,
)
from cutheal.nodecore.core.model.operations import (
    DeleteService,
    ListInstances,
    PutRecord,
    ReadMembers,
)
from cutheal.nodecore.core.model.records import Instances
from tests.nodecore.core.builders import A0, B1, S1, S2, S3, key, make_datum, make_instance, register
from tests.nodecore.core.driver import Driver, run_fault_free, steady_node
from tests.nodecore.core.world import World

pytestmark = pytest.mark.requirement("R14")

S4 = "127.0.0.1:8878"


def take_snapshot_call(driver: Driver, target: str) -> CallPeer:
    """Return the snapshot request in flight, which must be addressed to `target`."""
    ((call, _),) = driver.take_calls(FetchSnapshot)
    assert call.target == target
    return call


def started_node() -> Driver:
    driver = Driver()
    driver.tick()
    return driver


def loaded_empty() -> Driver:
    """Return a node that has loaded without data, because the other members are dead."""
    driver = started_node()
    driver.fail(take_snapshot_call(driver, S2), CallFailure.REFUSED)
    driver.fail(take_snapshot_call(driver, S3), CallFailure.REFUSED)
    assert driver.state().loaded
    return driver


def test_peers_are_tried_in_turn_until_one_has_a_snapshot() -> None:
    driver = started_node()
    driver.fail(take_snapshot_call(driver, S2))
    assert not driver.state().loaded
    driver.respond(
        take_snapshot_call(driver, S3),
        SnapshotAnswer(data=(make_datum(A0, "10.0.0.1"), make_datum(B1, "10.0.0.2"))),
    )
    assert driver.state().loaded
    assert (driver.ips(A0), driver.ips(B1)) == (["10.0.0.1"], ["10.0.0.2"])
    assert driver.logged("loaded")[0]["source"] == S3
    assert driver.state().merges_owed == ()


def test_standalone_node_is_loaded_immediately() -> None:
    driver = Driver(members=())
    driver.tick()
    assert driver.state().loaded
    assert driver.ask(register(make_instance(A0))) == Done()


@pytest.mark.parametrize(
    "answers", [("unloaded", "unloaded"), ("unloaded", "refused"), ("refused", "refused")]
)
def test_node_loads_empty_if_all_peers_are_dead_or_unloaded(answers: tuple[str, str]) -> None:
    """Ephemeral data exists only in memory, so a dead process has none."""
    driver = started_node()
    for target, answer in zip((S2, S3), answers, strict=True):
        call = take_snapshot_call(driver, target)
        driver.end_call(call, NotLoadedAnswer() if answer == "unloaded" else CallFailure.REFUSED)
    assert driver.state().loaded
    assert driver.state().merges_owed == (S2, S3)


def test_unloaded_peers_are_passed_on_only_firsthand() -> None:
    """This saves calls when members start together. Secondhand information could circulate forever."""
    driver = Driver(members=(S1, S2, S3, S4))
    driver.tick()
    driver.respond(take_snapshot_call(driver, S2), NotLoadedAnswer(unloaded=(S3, "127.0.0.1:1")))
    assert driver.receive(S3, FetchSnapshot()) == NotLoadedAnswer(unloaded=(S2,))
    driver.respond(take_snapshot_call(driver, S4), NotLoadedAnswer(unloaded=()))
    assert driver.state().loaded


@pytest.mark.parametrize(
    "outcome", [CallFailure.TIMEOUT, CallFailure.GARBLED, RefusedAnswer(status=403, message="")]
)
def test_node_does_not_load_empty_while_a_peer_may_have_data(outcome: PeerAnswer | CallFailure) -> None:
    driver = started_node()
    for _ in range(10):
        call = take_snapshot_call(driver, S2)
        driver.end_call(call, outcome)
        driver.fail(take_snapshot_call(driver, S3), CallFailure.REFUSED)
        assert not driver.state().loaded
        driver.run(30.0)


def test_reset_is_retried_once_and_never_proves_that_a_peer_is_dead() -> None:
    """A middlebox in front of a peer with data can also send a reset."""
    driver = started_node()
    for _ in range(10):
        driver.fail(take_snapshot_call(driver, S2), CallFailure.RESET)
        driver.fail(take_snapshot_call(driver, S2), CallFailure.RESET)
        driver.fail(take_snapshot_call(driver, S3), CallFailure.REFUSED)
        assert not driver.state().loaded
        driver.run(30.0)
    driver.fail(take_snapshot_call(driver, S2), CallFailure.RESET)
    driver.fail(take_snapshot_call(driver, S2), CallFailure.CLOSED)
    driver.fail(take_snapshot_call(driver, S3), CallFailure.REFUSED)
    assert driver.state().loaded


def test_results_of_earlier_rounds_do_not_count() -> None:
    driver = started_node()
    driver.respond(take_snapshot_call(driver, S2), NotLoadedAnswer(unloaded=()))
    driver.fail(take_snapshot_call(driver, S3))
    driver.run(0.02)
    assert driver.receive(S3, FetchSnapshot()) == NotLoadedAnswer(unloaded=())
    driver.fail(take_snapshot_call(driver, S2))
    driver.fail(take_snapshot_call(driver, S3), CallFailure.REFUSED)
    assert not driver.state().loaded


@pytest.mark.parametrize(
    ("second", "counts"),
    [(CallFailure.CLOSED, True), (CallFailure.REFUSED, True), (CallFailure.TIMEOUT, False)],
)
def test_closed_call_counts_as_a_dead_peer_only_after_a_retry(second: CallFailure, counts: bool) -> None:
    """Healing a black hole closes every call in flight, even though the peer may have data."""
    driver = started_node()
    driver.fail(take_snapshot_call(driver, S2), CallFailure.CLOSED)
    retry = take_snapshot_call(driver, S2)
    assert not driver.state().loaded
    driver.fail(retry, second)
    driver.fail(take_snapshot_call(driver, S3), CallFailure.REFUSED)
    assert driver.state().loaded is counts


def test_rounds_back_off_exponentially_from_20_ms_to_30_s() -> None:
    driver = started_node()
    waits = []
    for _ in range(14):
        driver.fail(take_snapshot_call(driver, S2))
        driver.fail(take_snapshot_call(driver, S3))
        before = driver.now
        while not any(
            isinstance(effect, CallPeer) and isinstance(effect.message, FetchSnapshot)
            for effect in driver.effects
        ):
            due = driver.node.next_deadline()
            assert due is not None
            driver.run_to(due)
        waits.append(round(driver.now - before, 3))
    assert waits[:4] == [0.02, 0.04, 0.08, 0.16]
    assert waits[-1] == 30.0


def test_unloaded_node_refuses_clients_and_peers() -> None:
    driver = started_node()
    for operation in (
        register(make_instance(A0)),
        ListInstances(namespace="public", service=A0),
        DeleteService(namespace="public", service=A0),
        ReadMembers(),
    ):
        answer = driver.ask(operation)
        assert isinstance(answer, RefusedAnswer)
        assert (answer.status, answer.definite) == (503, True)
    for message in (
        FetchSnapshot(),
        Pull((key(A0),)),
        SyncData((make_datum(A0, "10.0.0.1"),)),
        SyncDelete((key(A0),)),
        Verify(checksums=(), ring=None),
        Report(Member(address=S2, state=MemberState.UP)),
    ):
        assert driver.receive(S2, message) == NotLoadedAnswer(unloaded=())
    assert driver.state().data == ()


def test_node_that_loaded_empty_sends_nothing_until_it_has_merged() -> None:
    """A `refuse` cut looks like dead peers, so the node would otherwise delete their data at the heal.

    The merge is by instance, and local entries win.
    """
    driver = loaded_empty()
    own = make_instance(A0, "10.0.0.1", weight=2.0)
    driver.ask(PutRecord(key=key(A0), value=Instances((own,))))
    driver.run(10.0)
    assert driver.take_calls(Verify) + driver.take_calls(SyncData) + driver.take_calls(FetchSnapshot) == []
    driver.become_up(S2)
    call = take_snapshot_call(driver, S2)
    assert driver.take_calls(SyncData, S2) == []
    driver.respond(
        call, SnapshotAnswer(data=(make_datum(A0, "10.0.0.1", "10.0.0.2"), make_datum(B1, "10.0.0.2")))
    )
    assert (driver.ips(A0), driver.ips(B1)) == (["10.0.0.1", "10.0.0.2"], ["10.0.0.2"])
    ((synced, sent),) = driver.take_calls(SyncData)
    assert sent.data[0].value == Instances((own, make_instance(A0, "10.0.0.2")))
    assert driver.state().merges_owed == (S3,)
    driver.respond(synced, Accepted())
    driver.run(5.0)
    assert [call.target for call, _ in driver.take_calls(Verify)] == [S2]
    assert [sent_datum.key for _, more in driver.take_calls(SyncData) for sent_datum in more.data] == [
        key(B1)
    ]


def test_merge_does_not_restore_a_locally_deleted_service() -> None:
    """The tombstone has to outlast the verifications that come while the snapshots are on their way."""
    driver = loaded_empty()
    driver.ask(register(make_instance(A0)))
    driver.ask(DeleteService(namespace="public", service=A0))
    driver.become_up(S2, S3)
    driver.run(10.0)
    ((call, _),) = driver.take_calls(FetchSnapshot, S2)
    driver.respond(call, SnapshotAnswer(data=(make_datum(A0, "10.0.0.1"),)))
    assert driver.ips(A0) is None


def test_failed_merge_is_retried() -> None:
    driver = loaded_empty()
    driver.become_up(S2)
    driver.fail(take_snapshot_call(driver, S2))
    assert driver.logged("merge_failed")[0]["member"] == S2
    driver.run(4.9)
    assert driver.take_calls(FetchSnapshot) == []
    driver.run(0.1)
    driver.fail(take_snapshot_call(driver, S2))
    driver.fail(driver.take_calls(Report, S2)[0][0])
    driver.become_up(S2)
    driver.respond(take_snapshot_call(driver, S2), SnapshotAnswer(data=()))
    assert driver.state().merges_owed == (S3,)


def test_owed_merges_are_inherited_through_a_snapshot() -> None:
    driver = loaded_empty()
    snapshot = driver.receive(S2, FetchSnapshot())
    assert isinstance(snapshot, SnapshotAnswer)
    assert snapshot.merges_owed == (S2, S3)
    other = Driver(S2)
    other.load_from(S1, merges_owed=(S2, S3))
    assert other.state().merges_owed == (S3,)


def test_standalone_node_owes_a_merge_to_each_new_member() -> None:
    driver = Driver(members=())
    driver.tick()
    driver.set_members(S1, S2)
    assert driver.state().merges_owed == (S2,)
    driver.set_members(S1)
    assert driver.state().merges_owed == ()


def test_three_nodes_that_start_together_are_ready_within_half_a_second() -> None:
    world = World(3, boot=False)
    for address in world.addresses:
        world.start(address)
    ready = world.run_until(
        "all see all", lambda: all(world.state(a).ring == world.addresses for a in world.addresses), 1.0
    )
    assert ready < 0.5
    world.run(0.5)
    assert all(world.state(address).merges_owed == () for address in world.addresses)


def test_loaded_node_serves_pulls_and_fetches_no_snapshots() -> None:
    driver = steady_node(make_datum(A0, "10.0.0.1"))
    run_fault_free(driver, 10.0)
    assert driver.take_calls(FetchSnapshot) == []
    assert driver.receive(S3, Pull((key(A0), key(B1)))) == DataAnswer((make_datum(A0, "10.0.0.1"),))
