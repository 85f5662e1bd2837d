"""Works out which writes took effect. A write in a transaction counts only once that has committed."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from cutheal.harness.sweep.call_sites import statement_of
from cutheal.harness.sweep.interception.records import Request
from cutheal.harness.sweep.protocols.commands import Command, CommandEffect, WireProtocol
from cutheal.harness.sweep.runs import EndpointCall, SentRequest

SQL_PROTOCOLS = (WireProtocol.POSTGRESQL, WireProtocol.MYSQL)
WRITE_EFFECTS = (CommandEffect.IDEMPOTENT_WRITE, CommandEffect.NON_IDEMPOTENT_WRITE)
COMMIT_VERBS = ("COMMIT", "END", "EXEC")
OVERWRITING_VERBS = ("DEL", "UNLINK", "SET", "DELETE", "TRUNCATE")
ROLLBACK_VERBS = ("ROLLBACK", "ABORT", "DISCARD")


@dataclass(frozen=True, eq=False)
class AppliedWrite:
    """A write that changed a server's data.

    Attributes:
        sender: The request that contained it.
        committed_at: The position in the run of the request that made it permanent.

    """

    command: Command
    sender: SentRequest
    committed_at: int

    @property
    def statement(self) -> str:
        """What kind of write it is, such as `INSERT orders`."""
        return statement_of(self.sender.record.protocol, self.command.label)

    def overwrites(self, earlier: "AppliedWrite") -> bool:
        """Return whether this write may replace or delete what an earlier one has written."""
        if (
            self.command.verb not in OVERWRITING_VERBS
            or self.sender.record.protocol != earlier.sender.record.protocol
        ):
            return False
        if self.sender.record.protocol in SQL_PROTOCOLS:
            return self.command.target == earlier.command.target
        return bool(set(self.command.key_hashes) & set(earlier.command.key_hashes))


def may_change_data(record: Request) -> bool:
    """Return whether it can matter to the server if a request is executed."""
    return record.effect > CommandEffect.READ or (
        record.effect is CommandEffect.CONTROL and any(item.verb in COMMIT_VERBS for item in record.commands)
    )


def is_sql_write(record: Request) -> bool:
    """Return whether a request has an SQL statement that writes to a table."""
    return record.protocol in SQL_PROTOCOLS and any(item.effect in WRITE_EFFECTS for item in record.commands)


def applied_writes(requests: Sequence[SentRequest]) -> list[AppliedWrite]:
    """Return the writes that took effect, in the order of their commits."""
    applied: list[AppliedWrite] = []
    uncommitted: dict[int, list[tuple[Command, SentRequest]]] = defaultdict(list)
    for position, request in enumerate(requests):
        record = request.record
        pending = uncommitted[record.connection.id]
        for command in _executed_commands(record):
            if _is_rollback(command, record):
                pending.clear()
            elif command.effect in WRITE_EFFECTS:
                pending.append((command, request))
        if _leaves_no_transaction(record):
            applied += [AppliedWrite(command, sender, position) for command, sender in pending]
            pending.clear()
    return applied


def _executed_commands(record: Request) -> Iterator[Command]:
    """Yield a request's commands, without writes that the server rejected or that changed nothing."""
    if not record.is_delivered or record.found_connection_closed:
        return
    reply = record.reply
    for position, command in enumerate(record.commands, 1):
        is_last = position == len(record.commands)
        had_no_effect = reply is not None and (reply.is_error or (reply.is_empty and is_last))
        if not (command.effect in WRITE_EFFECTS and had_no_effect):
            yield command


def _is_rollback(command: Command, record: Request) -> bool:
    if command.verb.startswith(ROLLBACK_VERBS):
        return True
    if command.verb not in COMMIT_VERBS or record.reply is None:
        return False
    is_aborted_exec = command.verb == "EXEC" and record.reply.is_empty and command is record.commands[-1]
    return record.reply.is_error or is_aborted_exec


def _leaves_no_transaction(record: Request) -> bool:
    if record.reply is None:
        return record.is_delivered and not record.expects_reply and record.protocol not in SQL_PROTOCOLS
    return not record.reply.is_in_transaction


class CommitTracker:
    """Adds the SQL commits of an endpoint call to it, while its requests arrive.

    A test often wraps everything in one transaction, which it rolls back. The application's commits then
    show as Django's `atomic` blocks, or as the release of the outermost savepoint.
    """

    def __init__(self, endpoint: EndpointCall) -> None:
        self._endpoint = endpoint
        self._unanswered: Request | None = None
        self._uncommitted: dict[int, list[str]] = defaultdict(list)
        self._savepoints: dict[int, int] = defaultdict(int)
        self._has_own_transaction: set[int] = set()
        self._atomic_starts: list[int] = []
        self._has_new_commit = False

    def add(self, record: Request) -> bool:
        """Note a request, and return whether it is the first write after a commit."""
        self.settle()
        if record.protocol not in SQL_PROTOCOLS:
            return False
        self._unanswered = record
        is_first_write = self._has_new_commit and is_sql_write(record)
        self._has_new_commit &= not is_first_write
        return is_first_write

    def change_atomic(self, event: str) -> None:
        """Note that one of Django's `atomic` blocks begins, commits or rolls back."""
        self.settle()
        if not self._endpoint.is_django:
            return
        writes = self._uncommitted[0]
        if event == "begin":
            self._atomic_starts.append(len(writes))
        elif self._atomic_starts:
            start = self._atomic_starts.pop()
            if event == "rollback":
                del writes[start:]
            if not self._atomic_starts:
                self._commit(0)

    def settle(self) -> None:
        """Apply the last request, whose reply has arrived by now."""
        record, self._unanswered = self._unanswered, None
        if record is None:
            return
        if self._endpoint.is_django:
            executed = _executed_commands(record)
            self._uncommitted[0] += [command.label for command in executed if command.effect in WRITE_EFFECTS]
            if not self._atomic_starts:
                self._commit(0)
            return
        for command in _executed_commands(record):
            self._apply(command, record)
        if _leaves_no_transaction(record):
            self._commit(record.connection.id)
            self._has_own_transaction.add(record.connection.id)

    def _apply(self, command: Command, record: Request) -> None:
        connection = record.connection.id
        if command.effect in WRITE_EFFECTS:
            self._uncommitted[connection].append(command.label)
        elif command.verb.startswith(("BEGIN", "START")):
            self._has_own_transaction.add(connection)
        elif command.verb == "SAVEPOINT":
            self._savepoints[connection] += 1
        elif _is_rollback(command, record):
            self._savepoints[connection] = max(self._savepoints[connection] - 1, 0)
            self._uncommitted[connection].clear()
        elif command.verb.startswith("RELEASE"):
            self._savepoints[connection] = max(self._savepoints[connection] - 1, 0)
            # MySQL begins transactions implicitly, so the test's cannot be told from the application's.
            is_in_test_transaction = (
                record.protocol is WireProtocol.POSTGRESQL and connection not in self._has_own_transaction
            )
            if is_in_test_transaction and not self._savepoints[connection]:
                self._commit(connection)

    def _commit(self, connection: int) -> None:
        if writes := self._uncommitted.pop(connection, None):
            self._endpoint.commits.append(tuple(dict.fromkeys(writes)))
            self._has_new_commit = True
