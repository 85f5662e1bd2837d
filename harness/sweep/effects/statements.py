"""Tells from an operation's requests which of its writes have taken effect."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, Command, CommandEffect
from cutheal.harness.sweep.recording.runs import SentRequest


class Write(NamedTuple):
    """One command of a request that may change data."""

    request: SentRequest
    command: Command

    @property
    def table(self) -> str | None:
        """The table that an SQL statement writes to, without its schema."""
        is_sql = self.request.record.protocol in SQL_PROTOCOLS
        has_table = is_sql and self.command.effect is CommandEffect.WRITE and self.command.target
        return str(self.command.target).rpartition(".")[2] if has_table else None

    @property
    def label(self) -> str:
        """Its verb and its target, such as `INSERT orders`."""
        return f"{self.command.verb} {self.table}" if self.table else self.command.label


def writes_of(request: SentRequest) -> list[Write]:
    """Return the commands of a request that may change data, whether or not they have."""
    if request.effect <= CommandEffect.READ:
        return []
    return [
        Write(request, command) for command in request.record.commands if command.effect > CommandEffect.READ
    ]


class Ledger(NamedTuple):
    """The writes that servers have accepted. An SQL statement counts only if it has changed rows."""

    committed: list[Write]
    uncommitted: list[Write]


@dataclass
class _Transaction:
    writes: list[Write] = field(default_factory=list)
    savepoints: list[int] = field(default_factory=list)
    """How many writes there were at each."""

    def add(self, request: SentRequest) -> None:
        reply = request.record.reply
        for command in request.record.commands:
            if command.verb == "SAVEPOINT":
                self.savepoints.append(len(self.writes))
            elif command.verb == "RELEASE":
                del self.savepoints[-1:]
            elif command.verb == "ROLLBACK TO" and self.savepoints:
                del self.writes[self.savepoints[-1] :]
            elif command.verb == "ROLLBACK":
                self.writes.clear()
        if request.is_accepted:
            writes = writes_of(request)
            self.writes += writes[:-1] if reply and reply.is_empty else writes


def ledger_of(requests: Sequence[SentRequest]) -> Ledger:
    """Follow the transactions of each connection through an operation's requests."""
    committed: list[Write] = []
    transactions: dict[int, _Transaction] = defaultdict(_Transaction)
    for request in requests:
        record = request.record
        if record.protocol not in SQL_PROTOCOLS:
            committed += writes_of(request) if request.is_accepted else ()
            continue
        transactions[record.connection.id].add(request)
        if request.is_accepted and not (record.reply and record.reply.is_in_transaction):
            committed += transactions.pop(record.connection.id).writes
        elif record.fault is not None or request.precedes_rollback:
            del transactions[record.connection.id]
    return Ledger(committed, [write for transaction in transactions.values() for write in transaction.writes])
