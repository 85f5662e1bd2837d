"""Member reports, the member states that follow from them, and the ring (R17)."""

import pytest

from cutheal.nodecore.core.model.answers import Member, MemberState, RefusedAnswer
from cutheal.nodecore.core.model.events import Lane
from cutheal.nodecore.core.model.messages import (
    Accepted,
    CallFailure,
    FetchSnapshot,
    NotLoadedAnswer,
    Report,
    ReportAnswer,
    SyncData,
)
from cutheal.nodecore.core.model.operations import PutRecord
from tests.nodecore.core.builders import A0, S1, S2, S3, key, make_datum, make_instance, register
from tests.nodecore.core.driver import Driver, steady_node

pytestmark = pytest.mark.requirement("R17")
UP, SUSPICIOUS, DOWN = MemberState.UP, MemberState.SUSPICIOUS, MemberState.DOWN


def report_from(source: str) -> Report:
    return Report(Member(address=source, state=UP))


def test_members_start_down_and_get_a_report_right_after_loading() -> None:
    driver = Driver()
    driver.tick()
    assert driver.take_calls(Report) == [], "a node reports only after it has loaded"
    driver.load_from(S2)
    assert [driver.member(member).state for member in (S1, S2, S3)] == [UP, DOWN, DOWN]
    assert driver.state().ring == (S1,)
    assert driver.now == 0.0
    calls = driver.take_calls(Report)
    assert [(call.target, call.lane, call.timeout_s) for call, _ in calls] == [
        (S2, Lane.CONTROL, 2.5),
        (S3, Lane.CONTROL, 2.5),
    ]


@pytest.mark.parametrize("failure", [*CallFailure, 403, 500, 503])
def test_one_failed_report_removes_a_member_from_the_ring(failure: CallFailure | int) -> None:
    """Nacos keeps a SUSPICIOUS member in the ring. A refused connection makes it DOWN immediately."""
    driver = steady_node()
    driver.run_to(5.0)
    ((call, _),) = driver.take_calls(Report, S3)
    if isinstance(failure, CallFailure):
        driver.fail(call, failure)
    else:
        driver.respond(call, RefusedAnswer(status=failure, message="no"))
    state = DOWN if failure is CallFailure.REFUSED else SUSPICIOUS
    assert driver.member(S3).state is state
    assert driver.state().ring == (S1, S2)
    assert driver.logged("member_state")[-1]["state"] == state
    assert driver.logged("ring")[-1]["members"] == f"{S1},{S2}"


def test_four_failures_make_a_member_down_and_one_answer_resets_the_count() -> None:
    driver = steady_node()
    for failures in (1, 2, 3):
        driver.run_to(5.0 * failures)
        driver.fail(driver.take_calls(Report, S3)[0][0])
        assert driver.member(S3) == Member(address=S3, state=SUSPICIOUS, reports_failed=failures)
    driver.run_to(20.0)
    driver.fail(driver.take_calls(Report, S3)[0][0])
    assert driver.member(S3) == Member(address=S3, state=DOWN, reports_failed=4)
    driver.run_to(25.0)
    driver.respond(driver.take_calls(Report, S3)[0][0], ReportAnswer())
    assert driver.member(S3) == Member(address=S3, state=UP, reports_failed=0)
    assert driver.state().ring == (S1, S2, S3)


def test_unloaded_member_is_not_up() -> None:
    """A member that was UP and answers that it has not loaded has restarted, so it leaves the ring."""
    driver = Driver()
    driver.load_from(S2)
    for call, _ in driver.take_calls(Report):
        driver.respond(call, NotLoadedAnswer())
    assert [driver.member(member).state for member in (S2, S3)] == [DOWN, DOWN]
    driver = steady_node()
    driver.run_to(5.0)
    driver.respond(driver.take_calls(Report, S2)[0][0], NotLoadedAnswer())
    assert driver.state().ring == (S1, S3)


def test_loading_member_becomes_up_with_its_first_report() -> None:
    """Both directions are then known to work, so members that start together need one call each way."""
    driver = Driver()
    driver.load_from(S2)
    ((call, _),) = driver.take_calls(Report, S3)
    driver.receive(S3, report_from(S3))
    assert driver.member(S3).state is DOWN, "a report is in flight, and its answer may be outdated"
    driver.respond(call, NotLoadedAnswer(unloaded=()))
    ((call, _),) = driver.take_calls(Report, S3)
    driver.respond(call, NotLoadedAnswer(unloaded=()))
    driver.receive(S3, report_from(S3))
    assert driver.member(S3).state is UP
    assert driver.take_calls(Report, S3) == []


def test_first_report_is_left_to_a_loading_member_with_a_higher_address() -> None:
    driver = Driver(S2)
    driver.tick()
    for _ in (S3, S1):
        driver.respond(driver.take_calls(FetchSnapshot)[0][0], NotLoadedAnswer(unloaded=()))
    assert [call.target for call, _ in driver.take_calls(Report)] == [S1]
    driver.receive(S3, report_from(S3))
    assert driver.member(S3).state is UP
    assert driver.take_calls(Report) == []


def test_member_that_reported_during_the_load_gets_a_report() -> None:
    """It will not report again soon, and its answer that it was loading may arrive after its report."""
    driver = Driver(S2)
    driver.tick()
    ((call, _),) = driver.take_calls(FetchSnapshot)
    assert driver.receive(S3, report_from(S3)) == NotLoadedAnswer(unloaded=())
    driver.respond(call, NotLoadedAnswer(unloaded=()))
    driver.respond(driver.take_calls(FetchSnapshot)[0][0], NotLoadedAnswer(unloaded=()))
    assert [call.target for call, _ in driver.take_calls(Report)] == [S1, S3]


def test_report_from_a_member_that_verifies_by_checksums_does_not_prove_that_it_has_loaded() -> None:
    driver = Driver()
    driver.load_from(S2)
    driver.respond(driver.take_calls(Report, S3)[0][0], NotLoadedAnswer())
    driver.receive(S3, report_from(S3))
    assert driver.member(S3).state is DOWN
    assert len(driver.take_calls(Report, S3)) == 1


def test_received_report_triggers_a_report_instead_of_marking_the_sender_up() -> None:
    """The sender may be unreachable from here, and its state would flap under a one-way cut."""
    driver = steady_node()
    driver.run_to(5.0)
    driver.fail(driver.take_calls(Report, S3)[0][0])
    assert driver.receive(S3, report_from(S3)) == ReportAnswer(supports_versions=True, ring=(S1, S2))
    assert driver.member(S3).state is SUSPICIOUS
    ((call, _),) = driver.take_calls(Report, S3)
    driver.respond(call, ReportAnswer())
    assert driver.member(S3).state is UP
    driver.receive(S3, report_from(S3))
    assert driver.take_calls(Report, S3) == [], "a report from an UP member triggers none"


def test_queued_report_is_sent_when_the_one_in_flight_fails() -> None:
    """A report that has been stuck since before a heal must not suppress the one that the heal triggers."""
    driver = steady_node()
    driver.run_to(5.0)
    driver.fail(driver.take_calls(Report, S3)[0][0])
    driver.run_to(10.0)
    ((hanging, _),) = driver.take_calls(Report, S3)
    driver.receive(S3, report_from(S3))
    driver.receive(S3, report_from(S3))
    assert driver.take_calls(Report, S3) == []
    driver.fail(hanging)
    ((call, _),) = driver.take_calls(Report, S3)
    driver.fail(call)
    assert driver.take_calls(Report, S3) == []


def test_extra_reports_are_limited_per_period() -> None:
    driver = steady_node()
    driver.run_to(5.0)
    driver.fail(driver.take_calls(Report, S3)[0][0])
    sent = 0
    for _ in range(50):
        driver.receive(S3, report_from(S3))
        for call, _ in driver.take_calls(Report, S3):
            sent += 1
            driver.fail(call, CallFailure.RESET)
    assert 1 <= sent <= 8


def test_report_from_a_non_member_is_answered_as_unknown() -> None:
    driver = steady_node()
    answer = driver.receive("127.0.0.1:1", report_from("127.0.0.1:1"))
    assert answer == ReportAnswer(known=False, supports_versions=True, ring=(S1, S2, S3))
    assert driver.take_calls(Report) == []


def test_member_list_change_updates_the_ring_outboxes_and_reports() -> None:
    """Changes for a former member are dropped. A new member starts DOWN and gets a report immediately."""
    driver = steady_node()
    driver.ask(register(make_instance(A0)))
    assert driver.state().pending == 2
    new = "127.0.0.1:9999"
    driver.set_members(S2, new)
    assert driver.state().pending == 1
    assert driver.state().ring == (S1, S2)
    assert driver.member(new).state is DOWN
    assert [call.target for call, _ in driver.take_calls(Report, new)] == [new]
    driver.run(1.0)
    ((call, _),) = driver.take_calls(SyncData)
    assert call.target == S2
    driver.set_members(S1, S2, S3)
    assert driver.respond(call, Accepted()) == []
    assert driver.state().pending == 0


def test_answer_from_before_a_rejoin_does_not_acknowledge_a_new_batch() -> None:
    driver = steady_node()
    put = PutRecord(key=key(A0), value=make_datum(A0, "10.0.0.1").value)
    driver.ask(put)
    driver.run(1.0)
    ((old, _),) = driver.take_calls(SyncData, S3)
    driver.set_members(S1, S2)
    driver.set_members(S1, S2, S3)
    driver.become_up(S3)
    driver.ask(put)
    driver.run(1.0)
    ((new, _),) = driver.take_calls(SyncData, S3)
    driver.respond(old, Accepted())
    driver.fail(new)
    driver.run(5.0)
    assert len(driver.take_calls(SyncData, S3)) == 1


def test_failed_reports_are_ignored_for_one_period_after_a_stall() -> None:
    """The stall itself may have caused the timeouts."""
    driver = steady_node()
    driver.run_to(5.0)
    ((call, _),) = driver.take_calls(Report, S3)
    driver.now = 40.0
    driver.fail(call)
    assert driver.state().stalled
    assert driver.member(S3).state is UP
    assert float(driver.logged("stall")[0]["late_s"]) == pytest.approx(30.0)
    driver.run(5.0)
    assert not driver.state().stalled
    driver.fail(driver.take_calls(Report, S3)[-1][0])
    assert driver.member(S3).state is SUSPICIOUS
