"""The exceptions that each database driver raises when its connection is reset.

The tests compare them with what the same drivers raise behind the proxy.
"""

import sys
from typing import NamedTuple

from cutheal.harness.network.protocols.commands import WireProtocol

_DEFAULT_PORTS = {WireProtocol.POSTGRESQL: 5432, WireProtocol.MYSQL: 3306}
_POSTGRESQL_RESET = "server closed the connection unexpectedly"
_MYSQL_RESET = (2013, "Lost connection to MySQL server during query")


class _Error(NamedTuple):
    module: str
    name: str
    arguments: tuple[object, ...]

    def __call__(self) -> Exception:
        error: Exception = getattr(sys.modules[self.module], self.name)(*self.arguments)
        return error


class Driver(NamedTuple):
    """A database driver.

    Attributes:
        reset_error: Returns the exception for the request that is hit.
        closed_error: Returns the one for later requests on that connection. SQLite has no connection to lose,
            so it fails as its disk would, and only until the transaction ends.

    """

    protocol: WireProtocol
    reset_error: _Error
    closed_error: _Error

    def address(self, host: str | None, port: object, alias: str) -> str:
        """Return the server's address as the proxy would see it, or the alias of an SQLite database."""
        if self.protocol is WireProtocol.SQLITE:
            return alias
        is_tcp = host and not host.startswith("/")
        port = port or (_DEFAULT_PORTS[self.protocol] if is_tcp else "")
        return f"{host or 'localhost'}:{port}".rstrip(":")


def _mysql(module: str, closed: _Error | None = None) -> Driver:
    closed = closed or _Error(module, "InterfaceError", (0, ""))
    return Driver(WireProtocol.MYSQL, _Error(module, "OperationalError", _MYSQL_RESET), closed)


_DISK_ERROR = _Error("sqlite3", "OperationalError", ("disk I/O error",))

DRIVERS = {
    "sqlite3": Driver(WireProtocol.SQLITE, _DISK_ERROR, _DISK_ERROR),
    "psycopg": Driver(
        WireProtocol.POSTGRESQL,
        _Error("psycopg", "OperationalError", (f"consuming input failed: {_POSTGRESQL_RESET}",)),
        _Error("psycopg", "OperationalError", ("the connection is closed",)),
    ),
    "psycopg2": Driver(
        WireProtocol.POSTGRESQL,
        _Error("psycopg2", "OperationalError", (_POSTGRESQL_RESET,)),
        _Error("psycopg2", "InterfaceError", ("connection already closed",)),
    ),
    "asyncpg": Driver(
        WireProtocol.POSTGRESQL,
        _Error(
            "asyncpg", "ConnectionDoesNotExistError", ("connection was closed in the middle of operation",)
        ),
        _Error("asyncpg", "InterfaceError", ("connection is closed",)),
    ),
    "pymysql": _mysql("pymysql"),
    "asyncmy": _mysql("asyncmy.errors"),
    "MySQLdb": _mysql("MySQLdb", _Error("MySQLdb", "OperationalError", (2006, "Server has gone away"))),
}
"""By the name of the top-level module whose exceptions they raise."""
