"""Injects faults into SQLAlchemy's connections to SQLite, and into those that a test's transaction holds.

A connection is held if a test or a fixture began its transaction, and no session owns that. A session that
joins it gets a savepoint, whose release is the application's commit.
"""

import asyncio
import sys
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from types import ModuleType
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.effects.sql_tables import Query
from cutheal.harness.sweep.effects.tables import Row
from cutheal.harness.sweep.in_process.calling import (
    Method,
    after_init,
    as_awaitable,
    hook,
    note_missing_hook,
    run_blocking,
    run_in_loop,
)
from cutheal.harness.sweep.in_process.databases import Databases
from cutheal.harness.sweep.in_process.drivers import DRIVERS, Driver
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.in_process.side_connections import fetch_all
from cutheal.harness.sweep.in_process.sql_connections import (
    ConnectionSetup,
    HeldConnection,
    SqlConnection,
    SqliteConnection,
    Statement,
)

# ruff: noqa: SLF001 - SQLAlchemy's events cannot replace a commit, or tell which savepoint a session has

__tracebackhide__ = True

_DRIVER_MODULES = {"pysqlite": "sqlite3", "aiosqlite": "sqlite3", "mysqldb": "MySQLdb", "aiomysql": "pymysql"}
_INFO_KEY = "cutheal"


@dataclass
class _TestTransaction:
    """A transaction that a test has begun. `joined` has the sessions' transactions without a savepoint."""

    connection: HeldConnection
    joined: WeakSet[Any] = field(default_factory=WeakSet)


def roll_back_broken_sessions(among: Collection[object] | None = None) -> None:
    """Roll back all sessions, or these objects among them, that refuse work because of a failure."""
    module = sys.modules.get("sqlalchemy.orm.session")
    for session in list(module._sessions.values()) if module else ():
        connections = session._transaction._connections.values() if session._transaction else ()
        is_broken = not session.is_active or any(entry[0].invalidated for entry in connections)
        if is_broken and (among is None or any(session is item for item in among)):
            with suppress(Exception):  # Its next use then fails, as it would have anyway.
                session.rollback()


class SqlalchemyHooks:
    """The hooks in SQLAlchemy."""

    def __init__(self, reporter: Reporter, databases: Databases) -> None:
        self._reporter = reporter
        self._databases = databases
        self._held: WeakKeyDictionary[Any, _TestTransaction] = WeakKeyDictionary()
        self._dialects: WeakSet[Any] = WeakSet()
        self._injected_error: BaseException | None = None
        self._detached_savepoint: Any = None

    def hook_connections(self, module: ModuleType) -> None:
        """Intercept statements and commits, in `sqlalchemy.engine.base`."""
        if not hasattr(sys.modules["sqlalchemy.engine.interfaces"].Dialect, "get_driver_connection"):
            note_missing_hook("sqlalchemy", "Dialect.get_driver_connection")
            return
        after_init(module.Connection, lambda connection: self._hook_dialect(connection.dialect))
        hook(module.Connection, "_begin_impl", self._wrap_begin)
        hook(module.Connection, "_commit_impl", self._wrap_commit)
        hook(module.Connection, "_rollback_impl", self._wrap_rollback)
        hook(module.Connection, "_handle_dbapi_exception", self._wrap_error_handling)
        hook(module.NestedTransaction, "_deactivate_from_connection", self._wrap_deactivation)

    def hook_sessions(self, module: ModuleType) -> None:
        """Learn how each session joins its connection, in `sqlalchemy.orm.session`."""

        def wrap(original: Method) -> Method:
            def connection_for_bind(transaction: Any, bind: object, *args: Any, **kwargs: Any) -> Any:
                is_new = transaction._parent is None and bind not in transaction._connections
                connection = original(transaction, bind, *args, **kwargs)
                if is_new and connection in self._held:
                    self._note_session(transaction, connection)
                return connection

            return connection_for_bind

        hook(module.SessionTransaction, "_connection_for_bind", wrap)

    def _note_session(self, session_transaction: Any, connection: Any) -> None:
        _, transaction, commits, _ = session_transaction._connections[connection]
        if not commits:
            self._held[connection].joined.add(session_transaction)
        elif transaction is connection.get_transaction():
            del self._held[connection]
        else:
            self._held[connection].connection.add_outermost_savepoint(transaction._savepoint)

    def _give_savepoints_to_sessions(self, connection: Any, test_transaction: _TestTransaction) -> None:
        """Without one, a session's commit would send nothing, and its rollback would undo the test's data."""
        joined, test_transaction.joined = list(test_transaction.joined), WeakSet()
        for transaction in joined:
            if transaction.is_active and not transaction.session.in_nested_transaction():
                with self._reporter.hiding(test_transaction.connection.protocol):
                    savepoint = connection.begin_nested()
                entry = connection, savepoint, True, transaction._connections[connection][3]
                transaction._connections[connection] = transaction._connections[connection.engine] = entry
                test_transaction.connection.add_own_savepoint(savepoint._savepoint)

    def _wrap_begin(self, original: Method) -> Method:
        def begin(connection: Any, *args: Any, **kwargs: Any) -> None:
            self._held.pop(connection, None)
            with self._reporter.inside_client():
                original(connection, *args, **kwargs)
            is_supported = _driver_of(connection) and _is_pooled(connection.connection)
            if (
                is_supported
                and not self._reporter.is_called_by_application()
                and not _autocommits(connection)
            ):
                self._held[connection] = _TestTransaction(HeldConnection(self._setup(connection)))

        return begin

    def _wrap_commit(self, original: Method) -> Method:
        def commit(connection: Any, *args: Any, **kwargs: Any) -> None:
            faulted = self._connection_of(connection)
            perform = as_awaitable(original, connection, *args, **kwargs)
            try:
                with self._reporter.inside_client():
                    run_blocking(faulted.commit(perform) if faulted else perform())  # type: ignore[arg-type]
            except Exception as error:
                if faulted is None or error is not faulted.last_error:
                    raise
                connection._handle_dbapi_exception(
                    self._as_dbapi_error(connection, error), None, None, None, None
                )
            self._held.pop(connection, None)

        return commit

    def _wrap_rollback(self, original: Method) -> Method:
        def rollback(connection: Any, *args: Any, **kwargs: Any) -> None:
            if isinstance(
                faulted := None if connection.closed else self._connection_of(connection), SqliteConnection
            ):
                faulted.note_rollback()
            original(connection, *args, **kwargs)

        return rollback

    def _wrap_error_handling(self, original: Method) -> Method:
        """Report a disconnect to the application, although SQLAlchemy is not allowed to act on one."""

        def handle(connection: Any, error: BaseException, *args: Any, **kwargs: Any) -> None:
            try:
                original(connection, error, *args, **kwargs)
            except Exception as wrapped:
                if error is self._injected_error and connection.dialect.name != "sqlite":
                    vars(wrapped)["connection_invalidated"] = True
                raise

        return handle

    def _hook_dialect(self, dialect: Any) -> None:
        if dialect in self._dialects:
            return
        self._dialects.add(dialect)
        is_disconnect = dialect.is_disconnect
        dialect.is_disconnect = lambda error, *rest: (
            error is not self._injected_error and is_disconnect(error, *rest)
        )
        for name in ("do_execute", "do_executemany", "do_execute_no_params"):
            setattr(dialect, name, partial(self._execute, getattr(dialect, name)))

    def _execute(self, original: Method, cursor: Any, sql: str, *args: Any, **kwargs: Any) -> None:
        perform = partial(original, cursor, sql, *args, **kwargs)
        context = kwargs.get("context", args[-1] if args else None)
        connection: Any = getattr(context, "root_connection", None)
        faulted = self._connection_of(connection) if connection is not None else None
        if faulted is None:
            with self._reporter.inside_client():
                perform()
            return
        if isinstance(faulted, HeldConnection):
            self._give_savepoints_to_sessions(connection, self._held[connection])
        statement = Statement(sql, as_awaitable(perform), args[0] if len(args) > 1 else None, cursor)
        try:
            run_blocking(faulted.execute(statement, autocommits=False))
        except Exception as error:
            if error is not faulted.last_error:
                raise
            if sql.startswith("RELEASE") and connection.in_nested_transaction():
                self._detach_savepoint(connection)
            raise self._as_dbapi_error(connection, error) from None

    def _detach_savepoint(self, connection: Any) -> None:
        """Closing a session ends a commit that has failed, but leaves such a savepoint in everyone's way."""
        self._detached_savepoint = connection._nested_transaction
        connection._nested_transaction = self._detached_savepoint._previous_nested

    def _wrap_deactivation(self, original: Method) -> Method:
        def deactivate(savepoint: object, *args: Any, **kwargs: Any) -> None:
            if savepoint is not self._detached_savepoint:
                original(savepoint, *args, **kwargs)

        return deactivate

    def _as_dbapi_error(self, connection: Any, error: Exception) -> Exception:
        """SQLAlchemy's adapter for asyncpg translates the exceptions of that driver."""
        if connection.dialect.driver == "asyncpg":
            try:
                connection.connection.dbapi_connection._handle_exception(error)
            except Exception as translated:  # noqa: BLE001 - raising it is how the adapter returns it
                error = translated
        self._injected_error = error
        return error

    def _connection_of(self, connection: Any) -> SqlConnection | None:
        reporter, driver = self._reporter, _driver_of(connection)
        if driver is None or not reporter.is_recording:
            return None
        is_sqlite = driver.protocol is WireProtocol.SQLITE
        test_transaction = self._held.get(connection) if connection.in_transaction() else None
        if test_transaction is not None:
            if reporter.is_called_by_application() and (is_sqlite or not reporter.command.uses_sockets):
                return test_transaction.connection
            test_transaction.connection.forget_transaction()
            return None
        if not is_sqlite or connection.invalidated or not _is_pooled(connection.connection):
            return None
        info, raw = connection.connection.info, connection.connection.driver_connection
        if _INFO_KEY not in info:
            info[_INFO_KEY] = SqliteConnection(self._setup(connection), lambda: raw.in_transaction)
        faulted: SqlConnection = info[_INFO_KEY]
        return faulted

    def _setup(self, connection: Any) -> ConnectionSetup:
        url, driver = connection.engine.url, _driver_of(connection)
        assert driver is not None
        address = driver.address(url.host, url.port, "default")
        raw = connection.connection.dbapi_connection
        query = _query_function(raw, connection.dialect)
        return ConnectionSetup(
            self._reporter,
            self._databases,
            driver,
            address,
            query,
            id(raw),
            closed_error=_pending_rollback_error,
        )


def _autocommits(connection: Any) -> bool:
    """The method had another name up to version 1.4.31."""
    return bool((getattr(connection, "_is_autocommit_isolation", None) or connection._is_autocommit)())


def _is_pooled(proxied: Any) -> bool:
    """While it initializes a dialect, SQLAlchemy uses a connection that has no record in a pool."""
    return getattr(proxied, "_connection_record", None) is not None


def _driver_of(connection: Any) -> Driver | None:
    name = connection.dialect.driver
    return DRIVERS.get(_DRIVER_MODULES.get(name, name))


def _pending_rollback_error() -> Exception:
    error_type: Callable[[str], Exception] = sys.modules["sqlalchemy.exc"].PendingRollbackError
    return error_type("Can't reconnect until invalid transaction is rolled back.")


def _query_function(raw: Any, dialect: Any) -> Query:
    """The adapter of an asynchronous driver looks synchronous, but only inside SQLAlchemy's greenlets."""
    # aiosqlite works in a thread, so its connection can outlive the loop of one test.
    loop = None if dialect.driver == "aiosqlite" else asyncio._get_running_loop()

    async def query(sql: str) -> Sequence[Row]:
        if not dialect.is_async or sys.modules["greenlet"].getcurrent().parent is not None:
            return fetch_all(raw, sql)
        spawn = sys.modules["sqlalchemy.util"].greenlet_spawn
        rows: Sequence[Row] = await run_in_loop(loop, partial(spawn, fetch_all, raw, sql))
        return rows

    return query
