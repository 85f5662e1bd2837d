"""Parses the client/server protocol of MySQL and MariaDB, with text queries and prepared statements."""

from enum import Enum, auto

from cutheal.harness.network.protocols.byte_stream import ByteStream, Hasher, Reading
from cutheal.harness.network.protocols.commands import Command, CommandEffect, Reply, WireProtocol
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

_PACKET_BYTES_MAX = 0xFFFFFF
_PROTOCOL_VERSION = 10
_SSL_REQUEST_BYTES = 32
_CLIENT_COMPRESS, _CLIENT_SSL, _CLIENT_DEPRECATE_EOF = 1 << 5, 1 << 11, 1 << 24
_CLIENT_ZSTD, _CLIENT_QUERY_ATTRIBUTES = 1 << 26, 1 << 27
_STATUS_IN_TRANSACTION, _STATUS_MORE_RESULTS, _STATUS_CURSOR_EXISTS = 0x01, 0x08, 0x40
_OK, _LOCAL_INFILE, _EOF, _ERROR = 0x00, 0xFB, 0xFE, 0xFF
_OK_WITHOUT_AFFECTED_ROWS = b"\0\0"
_ROW_CHANGING_VERBS = ("INSERT", "UPDATE", "DELETE", "REPLACE")
_FAST_AUTH_SUCCESS = b"\x01\x03"
_MARIADB_PROGRESS_REPORT = b"\xff\xff\xff"
_LAST_PREPARED_ID = b"\xff\xff\xff\xff"
"""MariaDB's clients may use this statement ID before the server has assigned the real one."""

_COM_QUERY, _COM_STMT_PREPARE, _COM_STMT_EXECUTE, _COM_STMT_CLOSE, _COM_STMT_BULK_EXECUTE = 3, 22, 23, 25, 250
_COM_STMT_SEND_LONG_DATA, _COM_STMT_RESET = 24, 26


class _Owed(Enum):
    AUTHENTICATION = auto()
    ONE_PACKET = auto()
    RESULTS = auto()
    ROWS = auto()


_OTHER_COMMANDS = {
    1: ("QUIT", CommandEffect.GOODBYE, None),
    2: ("USE", CommandEffect.HANDSHAKE, _Owed.RESULTS),
    9: ("STATISTICS", CommandEffect.READ, _Owed.ONE_PACKET),
    12: ("KILL", CommandEffect.UNKNOWN, _Owed.RESULTS),
    14: ("PING", CommandEffect.CONTROL, _Owed.RESULTS),
    17: ("AUTH", CommandEffect.HANDSHAKE, _Owed.AUTHENTICATION),
    24: ("SEND LONG DATA", CommandEffect.CONTROL, None),
    25: ("DEALLOCATE", CommandEffect.CONTROL, None),
    26: ("RESET", CommandEffect.CONTROL, _Owed.RESULTS),
    27: ("SET OPTION", CommandEffect.HANDSHAKE, _Owed.ONE_PACKET),
    28: ("FETCH", CommandEffect.READ, _Owed.ROWS),
    31: ("RESET", CommandEffect.CONTROL, _Owed.RESULTS),
}


def starts_mysql(data: bytes) -> bool:
    """Return whether a server's first bytes are a MySQL greeting."""
    return data[3:5] == bytes([0, _PROTOCOL_VERSION]) and _number(data[:3]) == len(data) - 4


class MysqlParser(MessageParser[_Owed | Statement]):
    """Follows a connection to MySQL. The reply to a PREPARE is remembered with the prepared statement."""

    protocol = WireProtocol.MYSQL

    def __init__(self) -> None:
        super().__init__()
        self._capabilities = 0
        """The server's, and after the client's first packet, those that both sides have."""
        self._has_client_spoken = False
        self._statements: dict[bytes, Statement] = {}

    def _read_request(self) -> Reading[bool]:
        header = yield from self._requests.exactly(4)
        size_bytes, sequence_number = _number(header[:3]), header[3]
        if sequence_number:
            self._note_authentication((yield from self._requests.payload(size_bytes, 4)), size_bytes)
            return True
        (code,) = yield from self._requests.exactly(1)
        # The statement ID differs between connections, so it is not part of the digest.
        has_id = code in (_COM_STMT_EXECUTE, _COM_STMT_BULK_EXECUTE, _COM_STMT_CLOSE)
        statement_id = yield from self._requests.exactly(4 if has_id else 0)
        hasher = new_hasher()
        body = yield from self._requests.payload(
            size_bytes - 1 - len(statement_id), SQL_BYTES_KEPT + 2, hasher
        )
        yield from _read_continuations(self._requests, size_bytes, hasher)
        self._note_command(code, statement_id, body, hasher.digest())
        return True

    def _note_authentication(self, head: bytes, size_bytes: int) -> None:
        self._exchange.add(Command("AUTH", None, CommandEffect.HANDSHAKE, b""))
        if not self._has_client_spoken:
            self._has_client_spoken = True
            self._capabilities &= _number(head)
            if size_bytes == _SSL_REQUEST_BYTES and self._capabilities & _CLIENT_SSL:
                self.next_protocol = WireProtocol.TLS
                return
        self._expect(_Owed.AUTHENTICATION)

    def _note_command(self, code: int, statement_id: bytes, body: bytes, digest: bytes) -> None:
        if code == _COM_QUERY:
            for command in self._query_commands(body, digest):
                self._exchange.add(command)
            self._expect(_Owed.RESULTS)
        elif code == _COM_STMT_PREPARE:
            statement = Statement(sql_commands(body, digest, is_mysql=True)[0], body)
            self._statements[_LAST_PREPARED_ID] = statement
            self._exchange.add(preparation_of(statement.command), is_executing=False)
            self._expect(statement)
        elif code in (_COM_STMT_EXECUTE, _COM_STMT_BULK_EXECUTE):
            statement = self._statements.get(statement_id, UNKNOWN_STATEMENT)
            self._exchange.add(with_parameters(statement.command, digest))
            self._exchange.prepared_sql.add(statement.sql)
            self._expect(_Owed.RESULTS)
        elif code in _OTHER_COMMANDS:
            verb, effect, owed = _OTHER_COMMANDS[code]
            is_executing = code not in (_COM_STMT_SEND_LONG_DATA, _COM_STMT_CLOSE, _COM_STMT_RESET)
            self._exchange.add(Command(verb, None, effect, digest), is_executing=is_executing)
            self._statements.pop(statement_id, None)
            if owed is not None:
                self._expect(owed)
        else:
            raise ValueError("unknown MySQL command")

    def _query_commands(self, body: bytes, digest: bytes) -> list[Command]:
        if not self._capabilities & _CLIENT_QUERY_ATTRIBUTES:
            return sql_commands(body, digest, is_mysql=True)
        if body[0]:  # The text follows a list of attributes, which this parser does not decode.
            return [Command("QUERY", None, CommandEffect.UNKNOWN, digest)]
        return sql_commands(body[2:], digest, is_mysql=True)

    def _read_reply(self) -> Reading[None]:
        packet, size_bytes = yield from self._read_packet()
        if not self._capabilities:
            lower_at = packet.index(b"\0", 1) + 14
            self._capabilities = _number(
                packet[lower_at : lower_at + 2] + packet[lower_at + 5 : lower_at + 7]
            )
        if not self._owed or (packet == _FAST_AUTH_SUCCESS and self._owed[0][1] is _Owed.AUTHENTICATION):
            return
        exchange, owed = self._owed[0]
        if packet[0] == _ERROR:
            exchange.reply.is_error = True
        elif isinstance(owed, Statement):
            yield from self._read_definitions(packet, owed)
        elif owed is _Owed.RESULTS:
            changes_rows = bool(exchange.commands) and exchange.commands[-1].verb in _ROW_CHANGING_VERBS
            exchange.reply.is_empty = changes_rows and packet[:2] == _OK_WITHOUT_AFFECTED_ROWS
            if (yield from self._read_result(packet, exchange.reply)) & _STATUS_MORE_RESULTS:
                return
        elif owed is _Owed.ROWS and not _is_eof(packet, size_bytes):
            return
        elif packet[0] == _OK and self._capabilities & (_CLIENT_COMPRESS | _CLIENT_ZSTD):
            self.next_protocol = WireProtocol.UNKNOWN
        self._settle_oldest()

    def _read_packet(self) -> Reading[tuple[bytes, int]]:
        """Return the start and the size of the server's next packet."""
        while True:
            size_bytes = _number((yield from self._replies.exactly(4))[:3])
            head = yield from self._replies.payload(size_bytes, 128)
            yield from _read_continuations(self._replies, size_bytes)
            if not head.startswith(_MARIADB_PROGRESS_REPORT):
                return head, size_bytes

    def _read_definitions(self, packet: bytes, statement: Statement) -> Reading[None]:
        self._statements[packet[1:5]] = statement
        eof_packets = 0 if self._capabilities & _CLIENT_DEPRECATE_EOF else 1
        for definitions in (_number(packet[5:7]), _number(packet[7:9])):
            for _ in range(definitions + eof_packets if definitions else 0):
                yield from self._read_packet()

    def _read_result(self, packet: bytes, reply: Reply) -> Reading[int]:
        """Read the rest of one result, and return the server's status flags."""
        if packet[0] == _LOCAL_INFILE:
            raise ValueError("the client is about to send a file")
        status = _ok_status(packet) if packet[0] == _OK else 0
        has_eof_packets = not self._capabilities & _CLIENT_DEPRECATE_EOF
        unread_ends = 0 if packet[0] == _OK else 1 + has_eof_packets
        while unread_ends and not status & _STATUS_CURSOR_EXISTS:
            packet, size_bytes = yield from self._read_packet()
            if packet[0] == _ERROR:
                reply.is_error = True
                return 0
            if _is_eof(packet, size_bytes):
                unread_ends -= 1
                status = _number(packet[3:5]) if has_eof_packets else _ok_status(packet)
        self.is_in_transaction = bool(status & _STATUS_IN_TRANSACTION)
        return status


def _read_continuations(stream: ByteStream, size_bytes: int, hasher: Hasher | None = None) -> Reading[None]:
    """Skip the packets that continue one of the maximum size."""
    while size_bytes == _PACKET_BYTES_MAX:
        size_bytes = _number((yield from stream.exactly(4))[:3])
        yield from stream.payload(size_bytes, 0, hasher)


def _is_eof(packet: bytes, size_bytes: int) -> bool:
    """A row can start with the same byte, but only if its first value fills a whole packet."""
    return packet[0] == _EOF and size_bytes < _PACKET_BYTES_MAX


def _ok_status(packet: bytes) -> int:
    offset = 1
    for _ in range(2):  # Skip the affected rows and the last insert ID, which are length-encoded.
        offset += {0xFC: 3, 0xFD: 4, 0xFE: 9}.get(packet[offset], 1)
    return _number(packet[offset : offset + 2])


def _number(data: bytes) -> int:
    return int.from_bytes(data, "little")
