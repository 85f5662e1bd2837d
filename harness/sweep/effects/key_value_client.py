"""A minimal client that reads keys from Redis and memcached, since a project may have no Python client."""

import socket
from collections.abc import Collection, Sequence
from io import BufferedReader
from typing import Any, NamedTuple, Self

from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.effects.tables import Row, Table, parse_number
from cutheal.harness.sweep.interception.records import ConnectionRecord
from cutheal.outcomes.errors import CuthealError

TIMEOUT_REAL_S = 2.0
ELEMENTS_MAX = 1000
"""A larger value is only counted, and a larger database is never read whole."""

_Words = Sequence[bytes | str]

_READERS: dict[str, tuple[str, str]] = {
    "string": ("EXISTS", "GET {}"),
    "list": ("LLEN", "LRANGE {} 0 -1"),
    "set": ("SCARD", "SMEMBERS {}"),
    "hash": ("HLEN", "HGETALL {}"),
    "zset": ("ZCARD", "ZRANGE {} 0 -1 WITHSCORES"),
    "stream": ("XLEN", "XINFO GROUPS {}"),
    "ReJSON-RL": ("EXISTS", "JSON.GET {}"),
}
"""For each type, the command that counts the elements, and the one that reads them."""
_OTHER_TYPE = ("EXISTS", "DUMP {}")


class UnreadableStore(CuthealError):
    """A server has refused to tell what it holds."""


READ_ERRORS = (OSError, UnreadableStore, ValueError, TypeError, LookupError)
"""What reading can raise. A test's imitation of a server may reply with anything."""


class Database(NamedTuple):
    """A server, and for Redis one of its numbered databases."""

    protocol: WireProtocol
    address: str
    login: tuple[tuple[bytes, ...], ...]
    """The commands that authenticate and select the database."""

    @classmethod
    def of(cls, connection: ConnectionRecord) -> Self:
        """Return the database that a client's connection uses."""
        handshake = connection.handshake
        login = [(verb.encode(), *handshake[verb]) for verb in ("AUTH", "SELECT") if handshake.get(verb)]
        hello = handshake.get("HELLO", ())
        if hello[1:2] and hello[1].upper() == b"AUTH":
            login.insert(0, hello[1:4])
        return cls(connection.protocol, connection.server, tuple(login))


class Value(NamedTuple):
    """What a key holds. The default is a key that does not exist."""

    type: str = "none"
    expires: bool = False
    table: Table = Table()


class KeyValueClient:
    """A connection that is opened on first use. Its methods raise `READ_ERRORS`."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._connection: tuple[socket.socket, BufferedReader] | None = None

    def close(self) -> None:
        """Close the connection."""
        for resource in self._connection or ():
            resource.close()

    def all_keys(self) -> set[bytes] | None:
        """Return the names of all keys, or None if there are too many."""
        (count,) = self.call([["DBSIZE"]])
        return set(self.call([["KEYS", "*"]])[0]) if count <= ELEMENTS_MAX else None

    def values(self, keys: Collection[bytes]) -> dict[bytes, Value]:
        """Return what each key holds."""
        if self._database.protocol is WireProtocol.MEMCACHED:
            return {key: self._memcached_value(key) for key in keys if key}
        return {key: self._redis_value(key) for key in keys}

    def _redis_value(self, key: bytes) -> Value:
        type_name, time_to_live_ms = self.call([["TYPE", key], ["PTTL", key]])
        kind = type_name.decode()
        if kind == "none":
            return Value()
        counter, reader = _READERS.get(kind, _OTHER_TYPE)
        (size,) = self.call([[counter, key]])
        table = Table(size=size)
        if size <= ELEMENTS_MAX or kind == "stream":
            (content,) = self.call([[key if word == "{}" else word for word in reader.split()]])
            table = _as_table(kind, size, content)
        return Value(kind, time_to_live_ms >= 0, table)

    def _memcached_value(self, key: bytes) -> Value:
        replies = self._send(b"get %b\r\n" % key)
        header = replies.readline().split()
        if header == [b"END"]:
            return Value()
        if header[:1] != [b"VALUE"]:
            raise UnreadableStore
        content = replies.read(int(header[3]) + 2)[:-2]
        replies.readline()
        return Value("string", True, _as_table("string", 1, content))

    def call(self, commands: Sequence[_Words]) -> list[Any]:
        """Send Redis a pipeline, and return its replies."""
        login = () if self._connection else self._database.login
        replies = self._send(b"".join(map(_encode, [*login, *commands])))
        return [_read_reply(replies) for _ in [*login, *commands]][len(login) :]

    def _send(self, data: bytes) -> BufferedReader:
        if self._connection is None:
            connection = _open_socket(self._database.address)
            self._connection = connection, connection.makefile("rb")
        self._connection[0].sendall(data)
        return self._connection[1]


def _as_table(kind: str, size: int, content: Any) -> Table:
    if kind == "stream":
        groups = [dict(zip(group[::2], group[1::2], strict=True)) for group in content]
        pending = sum(group[b"pending"] for group in groups)
        return Table(("pending entries", "groups"), rows=[(pending, len(groups))], size=size)
    if kind in ("list", "set"):
        return Table(("element",), rows=[(element,) for element in content])
    if kind in ("hash", "zset"):
        rows: list[Row] = list(zip(content[::2], map(parse_number, content[1::2]), strict=True))
        return Table(("name", "value"), (0,), rows)
    return Table(("value",), rows=[] if content is None else [(parse_number(content),)])


def _open_socket(address: str) -> socket.socket:
    if not address.startswith(("/", "@")):
        host, _, port = address.rpartition(":")
        return socket.create_connection((host.strip("[]"), int(port)), TIMEOUT_REAL_S)
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(TIMEOUT_REAL_S)
        connection.connect("\0" + address[1:] if address.startswith("@") else address)
    except OSError:
        connection.close()
        raise
    return connection


def _encode(words: _Words) -> bytes:
    encoded = [word.encode() if isinstance(word, str) else word for word in words]
    return b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded)


def _read_reply(replies: BufferedReader) -> Any:
    line = replies.readline().rstrip(b"\r\n")
    kind, rest = line[:1], line[1:]
    if kind == b"+":
        return rest
    if kind == b":":
        return int(rest)
    if kind not in (b"$", b"*"):
        raise UnreadableStore
    if int(rest) < 0:
        return None
    return (
        replies.read(int(rest) + 2)[:-2] if kind == b"$" else [_read_reply(replies) for _ in range(int(rest))]
    )
