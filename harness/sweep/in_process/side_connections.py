"""Reads what a database has committed, over a short connection with the project's own driver and settings.

The connection is closed after each reading, so that it never keeps a test from dropping its database.
"""

import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from functools import partial
from types import ModuleType
from typing import Any
from urllib.parse import quote

from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.effects.sql_tables import Query
from cutheal.harness.sweep.effects.tables import Row
from cutheal.harness.sweep.in_process.calling import Method, after_init, hook, run_blocking, run_in_thread
from cutheal.harness.sweep.in_process.databases import Databases, Source
from cutheal.harness.sweep.in_process.reporter import Reporter

__tracebackhide__ = True


LOCK_TIMEOUT_REAL_S = 1
"""A test's open transaction may hold a lock for as long as the test runs."""

_SESSION_SETTINGS = {
    WireProtocol.POSTGRESQL: f"SET lock_timeout = '{LOCK_TIMEOUT_REAL_S}s'",
    WireProtocol.MYSQL: f"SET lock_wait_timeout = {LOCK_TIMEOUT_REAL_S}",
    WireProtocol.SQLITE: f"PRAGMA busy_timeout = {LOCK_TIMEOUT_REAL_S * 1000}",
}
_MYSQL_SETTINGS = ("host", "port", "user", "password", "db", "unix_socket")


def fetch_all(connection: Any, sql: str) -> Sequence[Row]:
    """Run a statement on a DB-API connection, and return its rows as tuples."""
    with closing(connection.cursor()) as cursor:
        cursor.execute(sql)
        rows = cursor.fetchall() if cursor.description else []
    return [tuple(row.values() if isinstance(row, dict) else row) for row in rows]


class _DbapiSource(Source):
    def __init__(self, protocol: WireProtocol, connect: Callable[[], Any]) -> None:
        super().__init__(protocol)
        self._connect = connect

    async def read[T](self, reading: Callable[[Query], Awaitable[T]]) -> T:
        with closing(self._connect()) as connection:

            async def query(sql: str) -> Sequence[Row]:
                return fetch_all(connection, sql)

            await query(_SESSION_SETTINGS[self.protocol])
            return await reading(query)


class _AsyncpgSource(Source):
    def __init__(self, connect: Callable[[], Awaitable[Any]]) -> None:
        super().__init__(WireProtocol.POSTGRESQL)
        self._connect = connect

    async def read[T](self, reading: Callable[[Query], Awaitable[T]]) -> T:
        async def connect_and_read() -> T:
            connection = await self._connect()
            try:
                await connection.execute(_SESSION_SETTINGS[self.protocol])
                return await reading(connection.fetch)
            finally:
                await connection.close()

        return run_in_thread(connect_and_read)


def sqlite_file_source(path: str) -> Source:
    """Return a source that opens an SQLite file for reading only."""
    connect = sys.modules["_sqlite3"].connect
    return _DbapiSource(WireProtocol.SQLITE, partial(connect, f"file:{quote(path)}?mode=ro", uri=True))


class ConnectionHooks:
    """Learns the settings of each connection that a driver opens."""

    def __init__(self, reporter: Reporter, databases: Databases) -> None:
        self._reporter = reporter
        self._databases = databases

    def _add(self, connection: object, settings: object, source: Source) -> None:
        if not self._reporter.is_hiding:
            run_blocking(self._databases.add_connection(repr(settings), connection, source))

    def hook_psycopg(self, module: ModuleType) -> None:
        """Follow the connections of psycopg 3."""
        connect = module.Connection.connect

        def on_connect(connection: Any) -> None:
            options = connection.pgconn.info
            settings = {item.keyword.decode(): item.val.decode() for item in options if item.val}
            self._add(
                connection, settings, _DbapiSource(WireProtocol.POSTGRESQL, partial(connect, **settings))
            )

        after_init(module.Connection, on_connect)
        after_init(module.AsyncConnection, on_connect)

    def hook_psycopg2(self, module: ModuleType) -> None:
        """Follow the connections of psycopg2."""

        def wrap(original: Method) -> Method:
            def connect(dsn: str, *args: Any, **kwargs: Any) -> Any:
                connection = original(dsn, *args, **kwargs)
                self._add(connection, dsn, _DbapiSource(WireProtocol.POSTGRESQL, partial(original, dsn)))
                return connection

            return connect

        hook(module, "_connect", wrap)

    def hook_asyncpg(self, module: ModuleType) -> None:
        """Follow the connections of asyncpg."""
        connect = module.connect

        def on_connect(connection: Any) -> None:
            address, parameters = connection._addr, connection._params  # noqa: SLF001 - it has no accessors
            host, port = (address, None) if isinstance(address, str) else address
            settings = {name: getattr(parameters, name) for name in ("user", "password", "database")}
            settings |= {"host": host, "port": port}
            tls = connection._transport.get_extra_info("sslcontext") or False  # noqa: SLF001
            self._add(connection, settings, _AsyncpgSource(partial(connect, ssl=tls, **settings)))

        after_init(module.Connection, on_connect)

    def hook_pymysql(self, module: ModuleType) -> None:
        """Follow the connections of PyMySQL."""
        after_init(module.Connection, partial(self._add_mysql, ""))

    def hook_aiomysql(self, module: ModuleType) -> None:
        """Follow the connections of aiomysql, which depends on PyMySQL."""
        after_init(module.Connection, partial(self._add_mysql, "_"))

    def _add_mysql(self, prefix: str, connection: object) -> None:
        settings = {name: getattr(connection, prefix + name, None) for name in _MYSQL_SETTINGS}
        settings["database"] = settings.pop("db")
        connect = partial(sys.modules["pymysql.connections"].Connection, **settings)
        self._add(connection, settings, _DbapiSource(WireProtocol.MYSQL, connect))

    def hook_mysqlclient(self, module: ModuleType) -> None:
        """Follow the connections of mysqlclient, which does not keep its settings."""

        def wrap(original: Method) -> Method:
            def initialize(connection: object, /, *args: Any, **kwargs: Any) -> None:
                original(connection, *args, **kwargs)
                settings = {
                    name: value for name, value in kwargs.items() if name not in ("conv", "cursorclass")
                }
                connect = partial(module.Connection, *args, **settings)
                self._add(connection, (args, settings), _DbapiSource(WireProtocol.MYSQL, connect))

            return initialize

        hook(module.Connection, "__init__", wrap)
