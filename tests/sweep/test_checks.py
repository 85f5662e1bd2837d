"""The checks of an endpoint's status, for responses that the sample project does not send."""

import pytest

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.network.protocols.sql import sql_commands
from cutheal.harness.sweep.checks import responses
from cutheal.harness.sweep.interception.records import ConnectionRecord, Request
from cutheal.harness.sweep.recording.runs import Operation, Run, SentRequest
from cutheal.harness.sweep.workers.messages import Phase, Response


def operation_with(response: Response) -> Operation:
    """Return a web request that reads one table."""
    operation = Operation(1, "GET /orders", response=response)
    connection = ConnectionRecord(1, "127.0.0.1:5432", pid=1, opened_ns=0)
    (command,) = sql_commands(b"SELECT * FROM orders", b"", is_mysql=False)
    record = Request(connection, 0, "", (), protocol=WireProtocol.POSTGRESQL, commands=(command,))
    operation.requests.append(SentRequest(record, command.effect, (), operation, Phase.VIEW))
    return operation


def faulted_run(response: Response) -> Run:
    return Run("test_orders", SweepFault.LOSE_REQUEST, faulted=operation_with(response).requests[0])


@pytest.mark.parametrize(
    ("usual_status", "status", "is_wrong"),
    [(200, 404, True), (404, 404, False), (200, 429, False), (200, 503, False)],
)
def test_only_a_new_status_that_blames_the_caller_is_wrong(
    usual_status: int, status: int, is_wrong: bool
) -> None:
    usual, response = Response(usual_status), Response(status)
    suspect = responses.wrong_status(faulted_run(response), response, operation_with(usual), usual)
    assert (suspect is not None) is is_wrong


@pytest.mark.parametrize(
    ("usual", "response", "fails_open"),
    [
        (Response(403), Response(200), True),
        (Response(302, "/login"), Response(200), True),
        (Response(403), Response(403), False),
        (Response(403), Response(503), False),
        (Response(403), Response(302, "/login"), False),
        (Response(403), Response(200, error_signs=1), False),
        (Response(500), Response(200), False),
        (Response(200), Response(200), False),
    ],
)
def test_an_endpoint_fails_open_only_if_a_refusal_becomes_a_success(
    usual: Response, response: Response, fails_open: bool
) -> None:
    suspect = responses.fails_open(faulted_run(response), response, operation_with(usual), usual, "")
    assert (suspect is not None) is fails_open


@pytest.mark.parametrize(
    ("usual", "response", "is_success"),
    [
        ([Response(201)], Response(201), True),
        ([Response(201)], Response(500), False),
        ([Response(200)], Response(200, error_signs=1), False),
        ([Response(200, error_signs=1)], Response(200, error_signs=1), True),
        ([Response(302, "/orders")], Response(302, "/cart"), False),
        ([Response(302, "/orders/red"), Response(302, "/orders/blue")], Response(302, "/orders/green"), True),
    ],
)
def test_a_response_reports_success_only_if_it_says_what_the_controls_say(
    usual: list[Response], response: Response, is_success: bool
) -> None:
    assert responses.reports_success(response, usual) is is_success
