"""Forwarding of client writes to the responsible node (R10)."""

import pytest

from cutheal.nodecore.core.model.answers import (
    Done,
    RefusedAnswer,
    Relayed,
)
from cutheal.nodecore.core.model.events import Forwarder, Lane, Reply
from cutheal.nodecore.core.model.messages import (
    CallFailure,
    Forward,
    ForwardAnswer,
    NotLoadedAnswer,
)
from cutheal.nodecore.core.model.operations import (
    InstanceWrite,
    ReadMembers,
)
from tests.nodecore.core.builders import (
    A0,
    B1,
    S2,
    S3,
    beat,
    change_metadata,
    deregister,
    make_instance,
    patch,
    register,
)
from tests.nodecore.core.driver import steady_node


@pytest.mark.requirement("R10")
@pytest.mark.parametrize(
    "operation",
    [
        register(make_instance(B1)),
        deregister(B1),
        beat(B1),
        beat(B1, make_instance(B1)),
        patch(B1, weight=3.0),
        change_metadata(("k", "v"), service=B1),
    ],
    ids=lambda operation: type(operation).__name__,
)
def test_write_is_forwarded_to_the_owner_and_its_answer_relayed(
    operation: InstanceWrite,
) -> None:
    """The forward has its own lane and a 2 s timeout, and nothing is stored locally."""
    driver = steady_node()
    assert driver.ask(operation) is None
    ((call, message),) = driver.take_calls(Forward)
    assert (call.target, message.operation, call.lane, call.timeout_s) == (S2, operation, Lane.FORWARD, 2.0)
    relayed = Relayed(status=200, content_type="text/plain", body=b"ok")
    replies = [effect for effect in driver.respond(call, ForwardAnswer(relayed)) if isinstance(effect, Reply)]
    assert [reply.answer for reply in replies] == [relayed]
    assert driver.state().data == ()


@pytest.mark.requirement("R10")
def test_would_forward_predicts_forwarding() -> None:
    driver = steady_node()
    for operation in (register(make_instance(A0)), register(make_instance(B1)), ReadMembers()):
        assert driver.node.would_forward(operation) is (driver.ask(operation) is None)


@pytest.mark.requirement("R10")
@pytest.mark.parametrize(
    ("outcome", "status", "definite"),
    [
        (CallFailure.TIMEOUT, 503, False),
        (CallFailure.REFUSED, 503, False),
        (CallFailure.GARBLED, 503, False),
        (NotLoadedAnswer(), 503, True),
        (RefusedAnswer(status=400, message="receive invalid redirect request from peer x"), 400, True),
    ],
)
def test_failed_forward_is_indeterminate_unless_the_owner_refused(
    outcome: CallFailure | RefusedAnswer, status: int, definite: bool
) -> None:
    driver = steady_node()
    driver.ask(register(make_instance(B1)))
    ((call, _),) = driver.take_calls(Forward)
    effects = driver.end_call(call, outcome)
    (answer,) = [effect.answer for effect in effects if isinstance(effect, Reply)]
    assert isinstance(answer, RefusedAnswer)
    assert (answer.status, answer.definite) == (status, definite)
    assert S2 in answer.message or "redirect" in answer.message


@pytest.mark.requirement("R10")
@pytest.mark.parametrize("source", [S3, ""])
def test_forwarded_write_is_not_forwarded_again(source: str) -> None:
    driver = steady_node()
    answer = driver.ask(register(make_instance(B1)), forwarded_by=Forwarder(source))
    assert isinstance(answer, RefusedAnswer)
    assert (answer.status, answer.definite) == (400, True)
    assert answer.message.startswith("receive invalid redirect request from peer ")
    assert driver.take_calls(Forward) == []
    assert driver.ask(register(make_instance(A0)), forwarded_by=Forwarder(source)) == Done()
