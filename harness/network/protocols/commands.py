"""What the parsers report about a command and about a reply."""

from dataclasses import dataclass
from enum import IntEnum, StrEnum
from typing import NamedTuple


class WireProtocol(StrEnum):
    """The protocol of a connection. Requests in TLS and in unknown protocols are split by turn."""

    REDIS = "Redis"
    POSTGRESQL = "PostgreSQL"
    MYSQL = "MySQL"
    SQLITE = "SQLite"
    """It has no connection, so its statements are seen only inside the process."""
    HTTP = "HTTP"
    HTTP2 = "HTTP/2"
    MEMCACHED = "memcached"
    TLS = "TLS"
    UNKNOWN = "unknown"


SQL_PROTOCOLS = (WireProtocol.POSTGRESQL, WireProtocol.MYSQL, WireProtocol.SQLITE)
KEY_PROTOCOLS = (WireProtocol.REDIS, WireProtocol.MEMCACHED)
OPAQUE_PROTOCOLS = (WireProtocol.TLS, WireProtocol.UNKNOWN)


class CommandEffect(IntEnum):
    """What a command is meant to do. A request has the highest effect among its commands.

    This decides which faults are worth trying. What a command really changed is read from the server.
    """

    GOODBYE = 0
    """It ends the connection."""
    HANDSHAKE = 1
    """It sets up the connection, for example by authenticating."""
    CONTROL = 2
    """It changes no data by itself: BEGIN, COMMIT, MULTI, EXEC, PING, or preparing a statement."""
    READ = 3
    UNKNOWN = 4
    """It may do anything: a script, a stored procedure, or encrypted bytes."""
    WRITE = 5


class Command(NamedTuple):
    """One Redis or memcached command, SQL statement or HTTP request.

    Attributes:
        verb: For example "INCRBY", "INSERT", "COMMIT", "POST" or "TLS".
        target: The table of an SQL statement, or an HTTP path with `{id}` in place of each identifier.
        digest: Equal for two commands with the same verb and arguments. HTTP headers and the names of
            prepared statements do not count. Digests are comparable only within one process.
        arguments: The first arguments of a Redis command, the key of a memcached command, the functions that
            an SQL query calls, the idempotency key of an HTTP request, or the first words of a request in an
            unknown protocol. No report contains them.
        body_bytes: The size of an HTTP request's body, if it is known.
    """

    verb: str
    target: str | None
    effect: CommandEffect
    digest: bytes
    arguments: tuple[bytes, ...] = ()
    body_bytes: int | None = None

    def __repr__(self) -> str:
        """Leave out the arguments, so that a traceback with local variables cannot show a password."""
        return f"Command({self.verb!r}, {self.target!r}, {self.effect!r}, {self.digest!r})"

    @property
    def label(self) -> str:
        """The verb and the target, such as "INSERT orders"."""
        return f"{self.verb} {self.target}" if self.target else self.verb


@dataclass(slots=True)
class Reply:
    """The server's whole response to a request.

    Attributes:
        is_error: The server rejected a command, or returned an HTTP status of 400 or more.
        is_empty: The last command found or changed nothing: nil, an aborted EXEC, or no affected rows.
        is_in_transaction: A transaction is open after this reply.
        status: The HTTP status code.
    """

    is_error: bool = False
    is_empty: bool = False
    is_in_transaction: bool = False
    status: int | None = None
