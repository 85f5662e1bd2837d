"""How a node comes by its data, when it may call itself loaded, and what it owes then (R14)."""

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
from tests.core.driver import A0, B1, S1, S2, S3, Driver, datum, entry, key, quietly, register, steady
from tests.core.world import World

pytestmark = pytest.mark.requirement("R14")

S4 = "127.0.0.1:8878"


def ask(driver: Driver, target: str) -> CallPeer:
    """Return the open snapshot call, which must be to this member."""
    ((call, _),) = driver.take(FetchSnapshot)
    assert call.target == target
    return call


def started() -> Driver:
    driver = Driver()
    driver.feed_tick()
    return driver


def loaded_empty() -> Driver:
    """Return a node that loaded because the others are dead."""
    driver = started()
    driver.fail(ask(driver, S2), CallFailure.REFUSED)
    driver.fail(ask(driver, S3), CallFailure.REFUSED)
    assert driver.state().loaded
    return driver


def test_it_asks_one_peer_after_another_until_one_has_a_snapshot() -> None:
    driver = started()
    driver.fail(ask(driver, S2))
    assert not driver.state().loaded
    driver.answer(ask(driver, S3), SnapshotAnswer(data=(datum(A0, "10.0.0.1"), datum(B1, "10.0.0.2"))))
    assert driver.state().loaded
    assert (driver.ips(A0), driver.ips(B1)) == (["10.0.0.1"], ["10.0.0.2"])
    assert driver.logged("loaded")[0]["source"] == S3
    assert driver.state().merges_owed == ()


def test_standalone_is_loaded_at_once() -> None:
    driver = Driver(members=())
    driver.feed_tick()
    assert driver.state().loaded
    assert driver.ask(register(entry(A0))) == Done()


@pytest.mark.parametrize("answers", [("none", "none"), ("none", "refused"), ("refused", "refused")])
def test_loaded_when_all_others_in_one_round_are_dead_or_have_not_loaded(answers: tuple[str, str]) -> None:
    """Data lives in memory only: a dead process has none."""
    driver = started()
    for target, answer in zip((S2, S3), answers, strict=True):
        call = ask(driver, target)
        driver.answer(call, NotLoadedAnswer()) if answer == "none" else driver.fail(call, CallFailure.REFUSED)
    assert driver.state().loaded
    assert driver.state().merges_owed == (S2, S3)


def test_who_has_not_loaded_names_others_that_told_it_the_same() -> None:
    """Members that start together need not all ask each other; rumours of rumours would outlive the truth."""
    driver = Driver(members=(S1, S2, S3, S4))
    driver.feed_tick()
    driver.answer(ask(driver, S2), NotLoadedAnswer(unloaded=(S3, "127.0.0.1:1")))
    assert driver.hear(S3, FetchSnapshot()) == NotLoadedAnswer(unloaded=(S2,))
    driver.answer(ask(driver, S4), NotLoadedAnswer(unloaded=()))
    assert driver.state().loaded


@pytest.mark.parametrize(
    "outcome", [CallFailure.TIMEOUT, CallFailure.GARBLED, RefusedAnswer(status=403, message="")]
)
def test_a_peer_that_is_silent_may_hold_data(outcome: PeerAnswer | CallFailure) -> None:
    driver = started()
    for _ in range(10):
        call = ask(driver, S2)
        driver.fail(call, outcome) if isinstance(outcome, CallFailure) else driver.answer(call, outcome)
        driver.fail(ask(driver, S3), CallFailure.REFUSED)
        assert not driver.state().loaded
        driver.run(30.0)


def test_a_reset_call_is_asked_once_more_at_once_and_a_reset_never_counts() -> None:
    """Who closes with the request unread sends a reset; so does a flaky middlebox before a peer with data."""
    driver = started()
    for _ in range(10):
        driver.fail(ask(driver, S2), CallFailure.RESET)
        driver.fail(ask(driver, S2), CallFailure.RESET)
        driver.fail(ask(driver, S3), CallFailure.REFUSED)
        assert not driver.state().loaded
        driver.run(30.0)
    driver.fail(ask(driver, S2), CallFailure.RESET)
    driver.fail(ask(driver, S2), CallFailure.CLOSED)
    driver.fail(ask(driver, S3), CallFailure.REFUSED)
    assert driver.state().loaded


def test_the_answers_must_be_of_one_round() -> None:
    """What a peer had in an earlier round says nothing about now, and is not passed on."""
    driver = started()
    driver.answer(ask(driver, S2), NotLoadedAnswer(unloaded=()))
    driver.fail(ask(driver, S3))
    driver.run(0.02)
    assert driver.hear(S3, FetchSnapshot()) == NotLoadedAnswer(unloaded=())
    driver.fail(ask(driver, S2))
    driver.fail(ask(driver, S3), CallFailure.REFUSED)
    assert not driver.state().loaded


@pytest.mark.parametrize(
    ("second", "counts"),
    [(CallFailure.CLOSED, True), (CallFailure.REFUSED, True), (CallFailure.TIMEOUT, False)],
)
def test_a_closed_call_is_asked_once_more_at_once_and_then_counts(second: CallFailure, counts: bool) -> None:
    """Healing a black hole closes every call in flight: 71 of 200 loaded empty by believing the first."""
    driver = started()
    driver.fail(ask(driver, S2), CallFailure.CLOSED)
    again = ask(driver, S2)
    assert not driver.state().loaded
    driver.fail(again, second)
    driver.fail(ask(driver, S3), CallFailure.REFUSED)
    assert driver.state().loaded is counts


def test_rounds_follow_after_20_ms_doubling_up_to_30_s() -> None:
    """Real time at first, so that a cluster boots in moments; 30 s at last."""
    driver = started()
    waits = []
    for _ in range(14):
        driver.fail(ask(driver, S2))
        driver.fail(ask(driver, S3))
        before = driver.now
        while not any(isinstance(e, CallPeer) and isinstance(e.message, FetchSnapshot) for e in driver.said):
            due = driver.node.next_deadline()
            assert due is not None
            driver.until(due)
        waits.append(round(driver.now - before, 3))
    assert waits[:4] == [0.02, 0.04, 0.08, 0.16]
    assert waits[-1] == 30.0


def test_before_it_has_loaded_clients_get_503_and_peers_not_loaded() -> None:
    driver = started()
    for operation in (
        register(entry(A0)),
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
        SyncData((datum(A0, "10.0.0.1"),)),
        SyncDelete((key(A0),)),
        Verify(checksums=(), ring=None),
        Report(Member(address=S2, state=MemberState.UP)),
    ):
        assert driver.hear(S2, message) == NotLoadedAnswer(unloaded=())
    assert driver.state().data == ()


def test_who_loaded_empty_sends_no_checksums_and_no_data_before_it_has_merged() -> None:
    """A `refuse` cut looks like dead peers: without this it deletes everybody's data at heal.

    They are merged by instance, and its own entry wins.
    """
    driver = loaded_empty()
    own = entry(A0, "10.0.0.1", weight=2.0)
    driver.ask(PutRecord(key=key(A0), value=Instances((own,))))
    driver.run(10.0)
    assert driver.take(Verify) + driver.take(SyncData) + driver.take(FetchSnapshot) == []
    driver.become_up(S2)
    call = ask(driver, S2)
    assert driver.take(SyncData, S2) == []
    driver.answer(call, SnapshotAnswer(data=(datum(A0, "10.0.0.1", "10.0.0.2"), datum(B1, "10.0.0.2"))))
    assert (driver.ips(A0), driver.ips(B1)) == (["10.0.0.1", "10.0.0.2"], ["10.0.0.2"])
    ((synced, sent),) = driver.take(SyncData)
    assert sent.data[0].value == Instances((own, entry(A0, "10.0.0.2")))
    assert driver.state().merges_owed == (S3,)
    driver.answer(synced, Accepted())
    driver.run(5.0)
    assert [c.target for c, _ in driver.take(Verify)] == [S2]
    assert [d.key for _, more in driver.take(SyncData) for d in more.data] == [key(B1)]


def test_a_merge_does_not_bring_back_what_was_deleted_here() -> None:
    """Its delete still waits for that very member."""
    driver = loaded_empty()
    driver.ask(register(entry(A0)))
    driver.ask(DeleteService(namespace="public", service=A0))
    driver.become_up(S2)
    driver.answer(ask(driver, S2), SnapshotAnswer(data=(datum(A0, "10.0.0.1"),)))
    assert driver.ips(A0) is None


def test_a_merge_that_fails_is_asked_for_again() -> None:
    driver = loaded_empty()
    driver.become_up(S2)
    driver.fail(ask(driver, S2))
    assert driver.logged("merge_failed")[0]["member"] == S2
    driver.run(4.9)
    assert driver.take(FetchSnapshot) == []
    driver.run(0.1)
    driver.fail(ask(driver, S2))
    driver.fail(driver.take(Report, S2)[0][0])
    driver.become_up(S2)
    driver.answer(ask(driver, S2), SnapshotAnswer(data=()))
    assert driver.state().merges_owed == (S3,)


def test_snapshots_say_what_is_owed_and_who_loads_from_them_owes_it_too() -> None:
    """Except for what it would owe itself."""
    driver = loaded_empty()
    snapshot = driver.hear(S2, FetchSnapshot())
    assert isinstance(snapshot, SnapshotAnswer)
    assert snapshot.merges_owed == (S2, S3)
    other = Driver(S2)
    other.load_from(S1, merges_owed=(S2, S3))
    assert other.state().merges_owed == (S3,)


def test_a_node_that_was_alone_owes_merges_to_all_who_come() -> None:
    """It has never asked them for their data."""
    driver = Driver(members=())
    driver.feed_tick()
    driver.members(S1, S2)
    assert driver.state().merges_owed == (S2,)
    driver.members(S1)
    assert driver.state().merges_owed == ()


# ---- whole clusters: the cases the requirement names ---------------------------------------------------


def test_three_at_once_are_ready_in_moments() -> None:
    world = World(3, boot=False)
    for address in world.addresses:
        world.start(address)
    ready = world.run_until(
        "all see all", lambda: all(world.state(a).ring == world.addresses for a in world.addresses), 1.0
    )
    assert ready < 0.5
    world.run(0.5)
    assert all(world.state(address).merges_owed == () for address in world.addresses)


def test_a_loaded_node_gives_what_it_has_and_asks_for_nothing() -> None:
    """Unknown keys are left out of the answer; no merge calls in the steady state."""
    driver = steady(datum(A0, "10.0.0.1"))
    quietly(driver, 10.0)
    assert driver.take(FetchSnapshot) == []
    assert driver.hear(S3, Pull((key(A0), key(B1)))) == DataAnswer((datum(A0, "10.0.0.1"),))
