"""Injects faults into connections of asyncpg and psycopg that a test's transaction holds.

The application's outermost `transaction()` block is a savepoint there, and its release is the commit.
"""

import asyncio
import sys
import weakref
from collections.abc import Sequence
from functools import partial
from inspect import iscoroutinefunction
from itertools import count
from types import ModuleType, TracebackType
from typing import Any, Self

from cutheal.harness.sweep.effects.sql_tables import Query
from cutheal.harness.sweep.effects.tables import Row
from cutheal.harness.sweep.in_process.calling import (
    Method,
    Perform,
    as_awaitable,
    hook,
    run_blocking,
    run_in_loop,
)
from cutheal.harness.sweep.in_process.databases import Databases
from cutheal.harness.sweep.in_process.drivers import DRIVERS
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.in_process.sql_connections import (
    ConnectionSetup,
    HeldConnection,
    Statement,
    savepoint_name,
)

__tracebackhide__ = True

_IDLE = 0
"""libpq's transaction status of a connection without a transaction."""
_FAILED_RESULT = 7
_ASYNCPG_METHODS = ("execute", "executemany", "fetch", "fetchmany", "fetchrow", "fetchval")

_block_numbers = count(1)


class PostgresqlHooks:
    """The hooks in asyncpg and psycopg. They leave the connections of Django and SQLAlchemy alone."""

    def __init__(self, reporter: Reporter, databases: Databases) -> None:
        self._reporter = reporter
        self._databases = databases
        self._held: weakref.WeakKeyDictionary[Any, HeldConnection] = weakref.WeakKeyDictionary()

    def _held_connection(self, connection: Any, *, is_idle: bool) -> HeldConnection | None:
        """Return our side of a connection, if the application is using it inside the test's transaction."""
        reporter = self._reporter
        if reporter.is_inside_client:
            return None
        is_application = reporter.is_called_by_application()
        if is_idle:  # This call may begin a transaction.
            self._held.pop(connection, None)
            if not is_application:
                self._held[connection] = HeldConnection(self._setup(connection))
            return None
        held = self._held.get(connection)
        if held is not None and (not is_application or reporter.command.uses_sockets):
            held.forget_transaction()
            return None
        return held

    def _setup(self, connection: Any) -> ConnectionSetup:
        if hasattr(connection, "pgconn"):
            name, query = "psycopg", partial(_libpq_query, connection.pgconn)
            address = f"{connection.info.host}:{connection.info.port}"
        else:
            name, query = "asyncpg", _asyncpg_query(weakref.proxy(connection))  # type: ignore[assignment]
            where = connection._addr  # noqa: SLF001 - it has no accessor
            address = where if isinstance(where, str) else f"{where[0]}:{where[1]}"
        return ConnectionSetup(self._reporter, self._databases, DRIVERS[name], address, query)

    def hook_asyncpg(self, module: ModuleType) -> None:
        """Intercept statements. asyncpg's `transaction()` sends its own through `execute` too."""

        def wrap(original: Method) -> Method:
            async def execute(connection: Any, query: str, *args: Any, **kwargs: Any) -> Any:
                perform = partial(original, connection, query, *args, **kwargs)
                is_idle = connection.is_closed() or not connection.is_in_transaction()
                held = self._held_connection(connection, is_idle=is_idle)
                if held is None:
                    return await perform()
                if held.is_broken and query.startswith(("RELEASE SAVEPOINT", "ROLLBACK TO")):
                    # asyncpg cannot end a block on a closed connection. Its error replaces the block's own.
                    rollback = Statement(f"ROLLBACK TO {savepoint_name(query)}", perform)
                    await held.execute(rollback, autocommits=True)
                    raise module.InterfaceError("the underlying connection is closed")
                return await _execute(held, Statement(query, perform, args), autocommits=True)

            return execute

        for name in _ASYNCPG_METHODS:
            hook(module.Connection, name, wrap, is_optional=name == "fetchmany")

    def hook_psycopg(self, module: ModuleType) -> None:
        """Intercept statements, commits and `transaction()` blocks."""
        for name in ("execute", "executemany"):
            hook(module.Cursor, name, self._wrap_cursor)
            hook(module.AsyncCursor, name, self._wrap_async_cursor)
        for owner in (module.Connection, module.AsyncConnection):
            hook(owner, "transaction", partial(self._wrap_transaction, module))
        for name in ("commit", "rollback"):
            hook(module.Connection, name, self._wrap_end)
            hook(module.AsyncConnection, name, self._wrap_end)

    def _wrap_end(self, original: Method) -> Method:
        def end(connection: Any) -> None:
            run_blocking(self._end_transaction(connection, original, as_awaitable(original, connection)))

        async def end_async(connection: Any) -> None:
            await self._end_transaction(connection, original, partial(original, connection))

        return end_async if iscoroutinefunction(original) else end

    async def _end_transaction(self, connection: Any, method: Method, perform: Perform) -> None:
        """Code that ends the transaction for real shows that the test had only left it open."""
        held = None if self._reporter.is_inside_client else self._held.get(connection)
        is_application = held is not None and self._held_by_psycopg(connection) is held
        if held is not None and is_application and method.__name__ == "commit":
            try:
                await held.commit(perform)
            finally:
                held.is_released = connection.pgconn.transaction_status == _IDLE
            return
        await perform()
        if held is not None:
            held.forget_transaction()
            held.is_released = True

    def _held_by_psycopg(self, connection: Any) -> HeldConnection | None:
        if connection.closed or connection.pgconn.pipeline_status:
            return None
        return self._held_connection(connection, is_idle=connection.pgconn.transaction_status == _IDLE)

    def _wrap_cursor(self, original: Method) -> Method:
        def execute(cursor: Any, query: Any, *args: Any, **kwargs: Any) -> Any:
            held = self._held_by_psycopg(cursor.connection)
            if held is None:
                return original(cursor, query, *args, **kwargs)
            perform = as_awaitable(original, cursor, query, *args, **kwargs)
            statement = Statement(_sql_text(query, cursor), perform, args, cursor)
            return run_blocking(_execute(held, statement, autocommits=cursor.connection.autocommit))

        return execute

    def _wrap_async_cursor(self, original: Method) -> Method:
        async def execute(cursor: Any, query: Any, *args: Any, **kwargs: Any) -> Any:
            perform = partial(original, cursor, query, *args, **kwargs)
            held = self._held_by_psycopg(cursor.connection)
            if held is None:
                return await perform()
            statement = Statement(_sql_text(query, cursor), perform, args, cursor)
            return await _execute(held, statement, autocommits=cursor.connection.autocommit)

        return execute

    def _wrap_transaction(self, module: ModuleType, original: Method) -> Method:
        def transaction(
            connection: Any, savepoint_name: str | None = None, force_rollback: bool = False
        ) -> Any:
            held = self._held_by_psycopg(connection)
            if held is None:
                return original(connection, savepoint_name, force_rollback)
            return _TransactionBlock(module, connection, held, force_rollback=force_rollback)

        return transaction


async def _execute(held: HeldConnection, statement: Statement, *, autocommits: bool) -> Any:
    begins = statement.sql.upper().startswith("SAVEPOINT") and not held.is_in_transaction
    result = await held.execute(statement, autocommits=autocommits and not begins)
    if begins:
        held.add_outermost_savepoint(savepoint_name(statement.sql))
    return result


class _TransactionBlock:
    """Stands in for psycopg's `transaction()`, which sends its statements past any cursor."""

    def __init__(
        self, module: ModuleType, connection: Any, held: HeldConnection, *, force_rollback: bool
    ) -> None:
        self.connection = connection
        self.force_rollback = force_rollback
        self.savepoint_name = f"cutheal_block_{next(_block_numbers)}"
        self._rollback_type = module.Rollback
        self._held = held

    async def __aenter__(self) -> Self:
        await self._send("SAVEPOINT")
        return self

    async def __aexit__(
        self, _type: object, error: BaseException | None, _trace: TracebackType | None
    ) -> bool:
        if self._held.is_broken:  # psycopg leaves the block silently, although nothing is committed.
            await self._send("ROLLBACK TO SAVEPOINT")
            return False
        await self._send("ROLLBACK TO SAVEPOINT" if error or self.force_rollback else "RELEASE SAVEPOINT")
        return isinstance(error, self._rollback_type) and getattr(error, "transaction", None) in (None, self)

    def __enter__(self) -> Self:
        return run_blocking(self.__aenter__())

    def __exit__(self, error_type: object, error: BaseException | None, trace: TracebackType | None) -> bool:
        return run_blocking(self.__aexit__(error_type, error, trace))

    async def _send(self, verb: str) -> None:
        sql = f"{verb} {self.savepoint_name}"
        perform = partial(_libpq_query, self.connection.pgconn, sql)
        await _execute(self._held, Statement(sql, perform), autocommits=self.connection.autocommit)


def _sql_text(query: Any, cursor: object) -> str:
    if isinstance(query, bytes):
        return query.decode(errors="replace")
    return str(query.as_string(cursor) if hasattr(query, "as_string") else query)


async def _libpq_query(pgconn: Any, sql: str) -> Sequence[Row]:
    """Run a statement synchronously on either kind of connection, without beginning a transaction."""
    result = pgconn.exec_(sql.encode())
    if result.status == _FAILED_RESULT:
        raise sys.modules["psycopg.errors"].error_from_result(result)
    cells = [
        [result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples)
    ]
    return [tuple(cell if cell is None else cell.decode(errors="replace") for cell in row) for row in cells]


def _asyncpg_query(connection: Any) -> Query:
    loop = asyncio.get_running_loop()

    async def run(sql: str) -> Sequence[Row]:
        if sql.lstrip().startswith("SELECT"):
            rows: Sequence[Row] = await connection.fetch(sql)
            return rows
        await connection.execute(sql)  # This saves the round trip that prepares it.
        return []

    return lambda sql: run_in_loop(loop, partial(run, sql))
