"""The checks on recorded requests, for sequences that the sample project does not send."""

import pytest
from cutheal.harness.sweep.transactions import CommitTracker

from cutheal.harness.sweep import checks
from cutheal.harness.sweep.call_sites import call_site
from cutheal.harness.sweep.interception.records import ConnectionRecord, Request
from cutheal.harness.sweep.protocols.commands import Reply, WireProtocol
from cutheal.harness.sweep.protocols.sql import sql_commands
from cutheal.harness.sweep.results import FaultKind, Server
from cutheal.harness.sweep.runs import EndpointCall, Run, SentRequest

DATABASE = Server("PostgreSQL", "127.0.0.1:5432")
ORDER = "INSERT INTO orders VALUES (1)"
LINE = "INSERT INTO lines VALUES (1)"
FAULT = "the reply to the last statement is lost"
REJECTED = "the last statement is rejected"


def run_of(*steps: str, is_in_transaction: bool = False) -> Run:
    """Return a run that sends these statements, and reconnects after the fault."""
    run = Run("test_order")
    connection = ConnectionRecord(1, DATABASE.address, pid=1, opened_ns=0)
    for step in steps:
        if step == FAULT:
            run.fault, run.faulted, is_in_transaction = FaultKind.LOSE_REPLY, run.requests[-1], False
            connection = ConnectionRecord(2, DATABASE.address, pid=1, opened_ns=0)
        elif step == REJECTED:
            run.requests[-1].record.reply.is_error = True
        else:
            is_in_transaction = step == "BEGIN" or (is_in_transaction and step not in ("COMMIT", "ROLLBACK"))
            (command,) = sql_commands(step.encode(), step.encode(), is_mysql=False)
            record = Request(connection, 0, "", (), protocol=WireProtocol.POSTGRESQL, commands=(command,))
            record.reply = Reply(is_in_transaction=is_in_transaction)
            run.requests.append(SentRequest(record, (), call_site(DATABASE, command.label, (), None)))
    return run


@pytest.mark.parametrize(
    ("usual", "faulted", "is_duplicate"),
    [
        ([ORDER], [ORDER, FAULT, ORDER], True),
        ([ORDER], [ORDER, FAULT, ORDER, REJECTED], False),
        ([ORDER, ORDER], [ORDER, FAULT, ORDER], False),
        ([ORDER, ORDER], [ORDER, FAULT, ORDER, ORDER], True),
        (["BEGIN", ORDER, "COMMIT"], ["BEGIN", ORDER, FAULT, "BEGIN", ORDER, "COMMIT"], False),
        (["BEGIN", ORDER, "COMMIT"], ["BEGIN", ORDER, "COMMIT", FAULT, "BEGIN", ORDER, "ROLLBACK"], False),
        ([ORDER], [ORDER, FAULT, "UPDATE orders SET void = true", ORDER], False),
        (
            ["DELETE FROM orders", ORDER],
            ["DELETE FROM orders", ORDER, FAULT, "DELETE FROM orders", ORDER],
            False,
        ),
        (["DELETE FROM lines", ORDER], ["DELETE FROM lines", ORDER, FAULT, "DELETE FROM lines", ORDER], True),
    ],
)
def test_a_write_is_a_duplicate_only_if_an_extra_copy_remains(
    usual: list[str], faulted: list[str], is_duplicate: bool
) -> None:
    assert (checks.duplicate_write(run_of(*faulted), run_of(*usual)) is not None) is is_duplicate


SAVEPOINTS = ["SAVEPOINT a", ORDER, "RELEASE SAVEPOINT a", "SAVEPOINT b", LINE, "RELEASE SAVEPOINT b"]


@pytest.mark.parametrize(
    ("steps", "is_in_test_transaction", "commits"),
    [
        ([ORDER, LINE], False, [("INSERT orders",), ("INSERT lines",)]),
        (["BEGIN", ORDER, "ROLLBACK", LINE], False, [("INSERT lines",)]),
        (["BEGIN", *SAVEPOINTS, "COMMIT"], False, [("INSERT orders", "INSERT lines")]),
        (SAVEPOINTS, True, [("INSERT orders",), ("INSERT lines",)]),
        (["SAVEPOINT c", *SAVEPOINTS, "RELEASE SAVEPOINT c"], True, [("INSERT orders", "INSERT lines")]),
    ],
)
def test_a_savepoint_is_a_commit_only_directly_inside_the_transaction_of_the_test(
    steps: list[str], is_in_test_transaction: bool, commits: list[tuple[str, ...]]
) -> None:
    call = EndpointCall("POST /orders", is_django=False)
    tracker = CommitTracker(call)
    for request in run_of(*steps, is_in_transaction=is_in_test_transaction).requests:
        tracker.add(request.record)
    tracker.settle()
    assert call.commits == commits


def endpoint_run(status: int, *writes: str) -> Run:
    run = run_of(ORDER, FAULT)
    run.faulted.endpoint = EndpointCall("POST /orders", False, status, [(write,) for write in writes])
    run.endpoints.append(run.faulted.endpoint)
    return run


@pytest.mark.parametrize(
    ("status", "committed", "is_partial"),
    [
        (500, ["INSERT orders"], True),
        (201, ["INSERT orders"], False),
        (500, ["INSERT orders", "DELETE orders"], False),
        (500, ["INSERT orders", "INSERT lines", "INSERT mails"], False),
        (500, ["UPDATE visits"], False),
    ],
)
def test_a_partial_write_needs_a_failure_and_work_that_is_neither_finished_nor_undone(
    status: int, committed: list[str], is_partial: bool
) -> None:
    usual = ["UPDATE visits", "INSERT orders", "INSERT lines", "INSERT mails", "DELETE django_session"]
    suspect = checks.partial_write(
        endpoint_run(status, *committed), endpoint_run(201, *usual), {"UPDATE visits"}
    )
    assert (suspect is not None) is is_partial


@pytest.mark.parametrize(
    ("usual", "status", "is_wrong"),
    [(200, 404, True), (404, 404, False), (200, 429, False), (200, 503, False)],
)
def test_only_a_new_status_that_blames_the_caller_is_wrong(usual: int, status: int, is_wrong: bool) -> None:
    assert (checks.wrong_status(endpoint_run(status), endpoint_run(usual)) is not None) is is_wrong
