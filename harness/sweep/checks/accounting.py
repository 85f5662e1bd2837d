"""Says of each write of a control whether it is checked, exempt or unchecked.

A write that is checked by the server's reply must have been accepted. An SQL write must also have changed
rows and been committed. The name of a table and the HTTP method of a route make no difference.

An unchecked write is only a fact if its loss makes the operation raise an error or respond with a 5xx status
before any other write has taken effect. The empty steps of a cascading delete in a transaction are an
example.
"""

import re
from typing import NamedTuple

from cutheal.harness.network.protocols.commands import KEY_PROTOCOLS, SQL_PROTOCOLS, WireProtocol
from cutheal.harness.sweep.checks.executions import Execution, effects_of, execution_with, is_message
from cutheal.harness.sweep.effects.changes import Store
from cutheal.harness.sweep.effects.exemptions import BY_PROJECT, SETTING, Exemptions
from cutheal.harness.sweep.effects.statements import Write, writes_of
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.results import WriteStatus
from cutheal.harness.sweep.workers.messages import BODY

_EXPIRY_VERB = re.compile(r"H?(P?EXPIRE(AT)?|PERSIST|GETEX)|TOUCH|GATS?")
_UNREADABLE_PROTOCOLS = {
    WireProtocol.TLS: "encrypted requests",
    WireProtocol.UNKNOWN: "requests in an unknown protocol",
    WireProtocol.HTTP2: "HTTP/2 requests",
    WireProtocol.HTTP: "HTTP requests that may only read",
}


class Account(NamedTuple):
    """The status of a write, and the reason unless it is checked. The rest is as in `WriteResult`."""

    status: WriteStatus
    reason: str | None = None
    remedy: str | None = None


def unchecked(reason: str, remedy: str) -> Account:
    """Return the account of a write that is not checked."""
    return Account(WriteStatus.UNCHECKED, reason, f"{remedy}, or name the write in {SETTING}")


_CHANGES_NOTHING = unchecked(
    "it changes nothing that cutheal can read in the tests that send it",
    "add a test in which it changes a value",
)
_NO_CALL = unchecked("no call of the test waits for it", "call its function directly, and await a reply")
_OVERLAP = unchecked("the test makes several requests at the same time", "add a test with only this request")
_EXPIRY = unchecked(
    "cutheal does not compare when keys expire", "set the value and its expiry in one command or transaction"
)


def exemption_of(run: Run, request: SentRequest, exemptions: Exemptions) -> str | None:
    """Return why all writes of a request are exempt. That needs no watch."""
    execution = Execution(run, request.operation, exemptions)
    reasons = [execution.exemption_of(write) for write in writes_of(request)]
    return reasons[0] if reasons and all(reasons) else None


def account_for(
    control: Run, request: SentRequest, exemptions: Exemptions, *, is_unnoticed: bool = False
) -> Account:
    """Say whether a check would notice the loss of a control's request. With `is_unnoticed`, none has."""
    if reason := exemption_of(control, request, exemptions):
        return Account(WriteStatus.EXEMPT, reason)
    execution = execution_with(control, request, exemptions)
    if execution is None:
        return _NO_CALL if request.operation.number == BODY else _OVERLAP
    writes = [write for write in execution.applied_writes if write.request is request]
    if writes and all(_EXPIRY_VERB.fullmatch(write.command.verb) for write in writes):
        return _EXPIRY
    if not is_unnoticed and any(_is_visible(write, execution) for write in writes):
        return Account(WriteStatus.CHECKED)
    changes = (change for reading in execution.readings for change in reading.changes)
    exempt_tables = {change.table for change in changes if exemptions.names_change(change)}
    if any(write.table in exempt_tables for write in writes):
        return Account(WriteStatus.EXEMPT, BY_PROJECT)  # It changes only columns that are exempt.
    unreadable = _UNREADABLE_PROTOCOLS.get(request.record.protocol) if request.is_accepted else None
    reason = f"cutheal cannot tell what {unreadable} change"
    return unchecked(reason, "turn TLS and HTTP/2 off in tests") if unreadable else _CHANGES_NOTHING


def fails_cleanly(lost: Run, exemptions: Exemptions) -> bool:
    """Return whether an operation passes the error on and leaves nothing behind when a request is lost.

    That is correct whatever the request would have changed.
    """
    execution = execution_with(lost, lost.faulted, exemptions) if lost.faulted else None
    return execution is not None and execution.has_failed and not execution.applied_writes


def _is_visible(write: Write, execution: Execution) -> bool:
    (effect,) = effects_of([execution])
    record = write.request.record
    if is_message(write):
        return True
    if record.protocol in KEY_PROTOCOLS:
        keys = [reading.key for reading in execution.readings if reading.key is not None]
        is_named = any(write in execution.writers_of(key) for key in keys)
        return is_named or any(change.target == write.label for change in effect)
    if write.table is not None:
        return any(change.table == write.table for change in effect)
    # A procedure, or a statement under TLS, shows in the tables that no other statement names.
    is_sql = record.protocol in SQL_PROTOCOLS or record.connection.first_protocol in SQL_PROTOCOLS
    named = {other.table for other in execution.writes}
    return is_sql and any(change.store is Store.SQL and change.table not in named for change in effect)
