"""Parses PostgreSQL's frontend/backend protocol, with simple and extended queries."""

import re
from enum import Enum, auto

from cutheal.harness.network.protocols.byte_stream import Reading
from cutheal.harness.network.protocols.commands import Command, CommandEffect, WireProtocol
from cutheal.harness.network.protocols.exchange import new_hasher
from cutheal.harness.network.protocols.parser import MessageParser
from cutheal.harness.network.protocols.sql import (
    SQL_BYTES_KEPT,
    UNKNOWN_STATEMENT,
    Statement,
    preparation_of,
    sql_commands,
    with_parameters,
)

_CANCEL_REQUEST, _SSL_REQUEST, _GSSENC_REQUEST = 80877102, 80877103, 80877104
_PROTOCOL_MAJOR_VERSION = 3
_AUTHENTICATION_WITHOUT_RESPONSE = (0, 12)
"""AuthenticationOk and AuthenticationSASLFinal."""
_STEP_COMPLETIONS = b"123TnCIs"
"""The messages that end the response to a Parse, Bind, Close, Describe or Execute."""
_FETCH = Statement(Command("FETCH", None, CommandEffect.READ, b""), b"")
"""Executing a portal again only fetches more of its rows."""
_FROM_STDIN = re.compile(rb"\bfrom\s+stdin\b", re.IGNORECASE)


class _Owed(Enum):
    ENCRYPTION_CHOICE = auto()
    STEP_COMPLETION = auto()
    READY_FOR_QUERY = auto()


def starts_postgresql(data: bytes) -> bool:
    """Return whether a client's first bytes are a PostgreSQL startup packet."""
    code = int.from_bytes(data[4:8])
    is_known_code = code >> 16 == _PROTOCOL_MAJOR_VERSION or _CANCEL_REQUEST <= code <= _GSSENC_REQUEST
    return is_known_code and int.from_bytes(data[:4]) == len(data)


class PostgresqlParser(MessageParser[_Owed]):
    """Follows a connection to PostgreSQL."""

    protocol = WireProtocol.POSTGRESQL

    def __init__(self) -> None:
        super().__init__()
        self._has_started = False
        self._statements: dict[bytes, Statement] = {}
        self._portals: dict[bytes, Statement] = {}
        self._last_parsed: Command | None = None
        self._is_simple_query = False
        self._is_sync_due = False
        self._is_copy_data_due = False

    @property
    def needs_more_to_execute(self) -> bool:
        """Whether a message, the data of a COPY, or the Sync that commits an Execute is still to come."""
        return not self.is_request_complete or self._is_sync_due or self._is_copy_data_due

    def _read_request(self) -> Reading[bool]:
        if not self._has_started:
            yield from self._read_startup()
            return True
        header = yield from self._requests.exactly(5)
        kind, size_bytes = header[:1], int.from_bytes(header[1:]) - 4
        if kind == b"Q":
            for statement in (yield from self._read_sql(size_bytes)):
                self._execute(statement)
            self._is_sync_due = False
            self._is_simple_query = True
            self._expect(_Owed.READY_FOR_QUERY)
            return True
        if kind in b"PBEDC":
            yield from self._read_extended_step(kind, size_bytes)
            self._is_simple_query = False
            self._expect(_Owed.STEP_COMPLETION)
            return False
        yield from self._requests.payload(size_bytes)
        return self._note_other_message(kind)

    def _read_startup(self) -> Reading[None]:
        header = yield from self._requests.exactly(8)
        yield from self._requests.payload(int.from_bytes(header[:4]) - 8)
        code = int.from_bytes(header[4:])
        self._add("CANCEL" if code == _CANCEL_REQUEST else "STARTUP", CommandEffect.HANDSHAKE)
        if code in (_SSL_REQUEST, _GSSENC_REQUEST):
            self._expect(_Owed.ENCRYPTION_CHOICE)
        elif code != _CANCEL_REQUEST:
            self._has_started = True
            self._expect(_Owed.READY_FOR_QUERY)

    def _read_sql(self, size_bytes: int) -> Reading[list[Statement]]:
        hasher = new_hasher()
        body = yield from self._requests.payload(size_bytes, SQL_BYTES_KEPT, hasher)
        sql = body.partition(b"\0")[0]
        return [Statement(command, sql) for command in sql_commands(sql, hasher.digest(), is_mysql=False)]

    def _execute(self, statement: Statement) -> None:
        self._exchange.add(statement.command)
        if statement.command.verb == "COPY" and _FROM_STDIN.search(statement.sql):
            self._is_copy_data_due = True

    def _read_extended_step(self, kind: bytes, size_bytes: int) -> Reading[None]:
        stream = self._requests
        name = yield from stream.until(b"\0")
        size_bytes -= len(name) + 1
        if kind == b"P":
            self._statements[name] = (yield from self._read_sql(size_bytes))[0]
            self._last_parsed = self._statements[name].command
        elif kind == b"B":
            statement_name = yield from stream.until(b"\0")
            hasher = new_hasher()
            yield from stream.payload(size_bytes - len(statement_name) - 1, 0, hasher)
            command, sql = self._statements.get(statement_name, UNKNOWN_STATEMENT)
            self._portals[name] = Statement(with_parameters(command, hasher.digest()), sql)
        else:
            yield from stream.payload(size_bytes)
            if kind == b"E":
                portal = self._portals.pop(name, _FETCH)
                self._execute(portal)
                self._exchange.prepared_sql.add(portal.sql)
                self._is_sync_due = True
            elif kind == b"C" and name.startswith(b"S"):
                self._statements.pop(name[1:], None)

    def _note_other_message(self, kind: bytes) -> bool:
        """Return whether a request can end with this message."""
        self._is_sync_due &= kind != b"S"
        self._is_copy_data_due &= kind not in b"cf"
        if kind == b"d" or (kind in b"cf" and not self._is_simple_query):
            if not self._exchange.commands:
                self._add("COPY DATA", CommandEffect.UNKNOWN)
            return False
        if kind == b"X":
            self._add("TERMINATE", CommandEffect.GOODBYE)
            return True
        if kind == b"p":
            self._add("AUTH", CommandEffect.HANDSHAKE)
        elif kind == b"F":
            self._add("FUNCTION CALL", CommandEffect.UNKNOWN)
        elif kind not in b"SHcf":
            raise ValueError("unknown PostgreSQL message")
        elif not self._exchange.commands:
            sync = Command("SYNC", None, CommandEffect.CONTROL, b"")
            command = preparation_of(self._last_parsed) if self._last_parsed else sync
            self._exchange.add(command, is_executing=False)
        self._last_parsed = None
        if kind != b"H":
            self._expect(_Owed.READY_FOR_QUERY)
        return True

    def _add(self, verb: str, effect: CommandEffect) -> None:
        self._exchange.add(Command(verb, None, effect, new_hasher(verb.encode()).digest()))

    def _read_reply(self) -> Reading[None]:
        if self._is_oldest(_Owed.ENCRYPTION_CHOICE):
            choice = yield from self._replies.exactly(1)
            self._settle_oldest()
            if choice != b"N":
                self.next_protocol = WireProtocol.TLS if choice == b"S" else WireProtocol.UNKNOWN
            return
        header = yield from self._replies.exactly(5)
        kind = header[:1]
        body = yield from self._replies.payload(int.from_bytes(header[1:]) - 4, 64)
        if kind == b"W":  # CopyBothResponse starts a replication stream.
            self.next_protocol = WireProtocol.UNKNOWN
        elif self._owed and kind != b"D":
            self._note_outcome(kind, body)
            self._settle(kind, body)

    def _note_outcome(self, kind: bytes, body: bytes) -> None:
        exchange, _ = self._owed[0]
        if kind == b"E":
            exchange.reply.is_error = True
            self._is_copy_data_due = False
        elif kind == b"C":
            exchange.reply.is_empty = body.endswith(b" 0\0")
            self.is_subscribed |= body == b"LISTEN\0"
            # The server answers the COMMIT of a failed transaction with ROLLBACK, and with no error.
            if body == b"ROLLBACK\0" and [command.verb for command in exchange.commands] == ["COMMIT"]:
                exchange.reply.is_error = True

    def _settle(self, kind: bytes, body: bytes) -> None:
        if kind == b"Z":
            self.is_in_transaction = body != b"I"
        if kind in b"EZG":  # After an error, the server skips all steps up to the next Sync.
            while self._is_oldest(_Owed.STEP_COMPLETION):
                self._settle_oldest()
        is_clients_turn = kind in b"ZG" or (
            kind == b"R" and int.from_bytes(body[:4]) not in _AUTHENTICATION_WITHOUT_RESPONSE
        )
        if self._is_oldest(_Owed.READY_FOR_QUERY):
            if is_clients_turn:
                self._settle_oldest()
        elif self._owed and kind in _STEP_COMPLETIONS:
            self._settle_oldest()

    def _is_oldest(self, owed: _Owed) -> bool:
        return bool(self._owed) and self._owed[0][1] is owed
