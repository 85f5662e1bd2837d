"""Resetting a node to the state just after loading, which is refused if old data could come back."""

from cutheal.nodecore.core.model.answers import Answer, Done, RefusedAnswer, SubscribersAnswer
from cutheal.nodecore.core.model.events import KeyChange
from cutheal.nodecore.core.model.messages import Accepted, SyncData
from cutheal.nodecore.core.model.operations import (
    ChangeSwitches,
    ListSubscribers,
    PutService,
    ReadServices,
    ResetNode,
    ServicesAnswer,
)
from cutheal.nodecore.core.model.records import Service
from tests.nodecore.core.builders import A0, B1, C5, key, make_datum, make_instance, register, subscriber
from tests.nodecore.core.driver import Driver, list_instances, steady_node


def why_refused(answer: Answer | None, status: int = 409) -> str:
    assert isinstance(answer, RefusedAnswer), answer
    assert answer.status == status
    return answer.message


def test_reset_discards_everything_except_the_members() -> None:
    """Listeners are notified of each key that is removed."""
    driver = steady_node(make_datum(B1, "10.0.0.9"))
    driver.ask(register(make_instance()))
    driver.ask(PutService(service=Service(namespace="public", name=C5), is_new=True))
    list_instances(driver, A0, subscriber=subscriber())
    assert driver.state().pending > 0
    assert driver.ask(ResetNode()) == Done()
    state = driver.state()
    assert (state.data, state.pending, state.calls) == ((), 0, 0)
    assert len(state.ring) == 3
    deleted = {notify.key for notify in driver.notified() if notify.change is KeyChange.DELETE}
    assert deleted == {key(A0), key(B1)}
    assert driver.ask(ReadServices()) == ServicesAnswer(())
    request = ListSubscribers(namespace="public", service=A0)
    assert driver.ask(request) == SubscribersAnswer(request, ())
    driver.run(2.0)
    assert driver.take_calls(SyncData) == []


def test_reset_is_refused_while_data_is_in_flight() -> None:
    """That data could reach a member after the member's own reset."""
    driver = steady_node()
    driver.ask(register(make_instance()))
    driver.run(1.0)
    calls = driver.take_calls(SyncData)
    assert driver.state().calls == len(calls) == 2
    assert "calls that carry data" in why_refused(driver.ask(ResetNode()), status=503)
    assert driver.ips(A0) == ["10.0.0.1"]
    for call, _ in calls:
        driver.respond(call, Accepted())
    assert driver.ask(ResetNode()) == Done()


def test_reset_is_refused_with_changed_switches_or_before_loading() -> None:
    driver = steady_node()
    driver.ask(ChangeSwitches((("push_enabled", False),)))
    assert "its switches were changed" in why_refused(driver.ask(ResetNode()))
    driver.ask(ChangeSwitches((("push_enabled", True),)))
    assert driver.ask(ResetNode()) == Done()
    fresh = Driver()
    fresh.tick()
    refusal = why_refused(fresh.ask(ResetNode()))
    assert "has not loaded" in refusal
    assert "not every member is UP" in refusal
