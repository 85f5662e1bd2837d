"""Injects faults into Django's database connections, and hides the transaction of a `TestCase` from them.

While an operation runs, the connection is in the state that it has in production. Django's own `atomic` and
`on_commit` therefore run unchanged, and only the calls that would reach the driver are replaced.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from types import ModuleType
from typing import Any

from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.effects.tables import Row
from cutheal.harness.sweep.in_process.calling import Method, as_awaitable, hook, run_blocking
from cutheal.harness.sweep.in_process.databases import Databases
from cutheal.harness.sweep.in_process.drivers import DRIVERS
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.in_process.side_connections import fetch_all
from cutheal.harness.sweep.in_process.sql_connections import (
    ConnectionSetup,
    HeldConnection,
    SqlConnection,
    SqliteConnection,
    Statement,
)
from cutheal.harness.sweep.workers import messages

__tracebackhide__ = True

_HELD = "_cutheal_held"
_SQLITE = "_cutheal_sqlite"
"""The attributes of Django's `DatabaseWrapper` that have our side of its connection."""


class DjangoHooks:
    """The hooks in `django.db`."""

    def __init__(self, reporter: Reporter, databases: Databases) -> None:
        self._reporter = reporter
        self._databases = databases

    def hook_cursors(self, module: ModuleType) -> None:
        """Intercept statements, in `django.db.backends.utils`."""

        def wrap(original: Method) -> Method:
            def execute(cursor: Any, sql: object, parameters: object, *context: object) -> Any:
                perform = partial(original, cursor, sql, parameters, *context)
                connection = self._connection_of(cursor.db)
                if connection is None:
                    with self._reporter.inside_client():
                        return perform()
                cursor.db.validate_no_broken_transaction()
                statement = Statement(str(sql), as_awaitable(perform), parameters, cursor.cursor)
                with cursor.db.wrap_database_errors:
                    return run_blocking(connection.execute(statement, autocommits=cursor.db.autocommit))

            return execute

        hook(module.CursorWrapper, "_execute", wrap)
        hook(module.CursorWrapper, "_executemany", wrap)
        module.CursorWrapper.fetchmany = lambda cursor, *args, **kwargs: self._use(
            cursor, "fetchmany", *args, **kwargs
        )
        module.CursorWrapper.close = lambda cursor: self._use(cursor, "close")

    def _use(self, cursor: Any, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """The cursor of `QuerySet.iterator()` has a name on PostgreSQL, and sends requests of its own."""
        perform = partial(cursor.__getattr__(method), *args, **kwargs)
        held: HeldConnection | None = vars(cursor.db).get(_HELD)
        if held is None or not getattr(cursor.cursor, "name", None):
            return perform()
        if method == "close":
            with self._reporter.hiding(held.protocol):
                return perform()
        with cursor.db.wrap_database_errors:
            return run_blocking(
                held.execute(Statement("FETCH", as_awaitable(perform)), autocommits=cursor.db.autocommit)
            )

    def hook_commits(self, module: ModuleType) -> None:
        """Intercept commits, in `django.db.backends.base.base`."""

        def wrap(original: Method) -> Method:
            def commit(database: Any) -> None:
                connection = self._connection_of(database)
                if connection is None:
                    original(database)
                    return
                is_real = isinstance(connection, SqliteConnection)
                with database.wrap_database_errors:
                    run_blocking(connection.commit(*[as_awaitable(original, database)] * is_real))

            return commit

        def wrap_rollback(original: Method) -> Method:
            def rollback(database: Any) -> None:
                if isinstance(connection := self._connection_of(database), SqliteConnection):
                    connection.note_rollback()
                original(database)

            return rollback

        hook(module.BaseDatabaseWrapper, "_commit", wrap)
        hook(module.BaseDatabaseWrapper, "_rollback", wrap_rollback)

    def hook_atomic_blocks(self, module: ModuleType) -> None:
        """Log the queries that a block has in the test's transaction, which `assertNumQueries` counts."""

        def wrap(original: Method) -> Method:
            def enter_or_exit(block: Any, *error: object) -> Any:
                database = module.get_connection(block.using)
                is_outermost = not (database.savepoint_ids if error else database.in_atomic_block)
                if _HELD not in vars(database) or not (is_outermost and database.queries_logged):
                    return original(block, *error)
                verbs = ["ROLLBACK TO SAVEPOINT"] * bool(error and (error[0] or database.needs_rollback))
                verbs.append("RELEASE SAVEPOINT" if error else "SAVEPOINT")
                with _logging_instead(database, verbs if block.savepoint else []):
                    return original(block, *error)

            return enter_or_exit

        hook(module.Atomic, "__enter__", wrap)
        hook(module.Atomic, "__exit__", wrap)

    def close_broken_connections(self) -> None:
        """Do what a server does after each request, and Django's test client does not."""
        if not self._reporter.command.has_fault:
            return
        for database in _open_databases():
            if database.errors_occurred and not database.in_atomic_block and _HELD not in vars(database):
                with suppress(Exception), self._reporter.hiding(DRIVERS[_driver_name(database)].protocol):
                    if not database.is_usable():
                        database.close()

    def _connection_of(self, database: Any) -> SqlConnection | None:
        attributes = vars(database)
        held: HeldConnection | None = attributes.get(_HELD)
        if held is not None or not self._reporter.is_recording or database.vendor != "sqlite":
            return held
        raw = database.connection
        if raw is not None and attributes.get(_SQLITE, (None,))[0] is not raw:
            attributes[_SQLITE] = raw, SqliteConnection(self._setup(database), lambda: raw.in_transaction)
        # In a test's transaction that is not hidden, a fault would not act as it does in production.
        is_usable = raw is not None and not any(map(_is_from_test_case, attributes.get("atomic_blocks", ())))
        return attributes[_SQLITE][1] if is_usable else None

    def _setup(self, database: Any) -> ConnectionSetup:
        raw, settings = database.connection, database.settings_dict

        async def query(sql: str) -> Sequence[Row]:
            return fetch_all(raw, sql)

        driver = DRIVERS[_driver_name(database)]
        address = driver.address(settings["HOST"], settings["PORT"], database.alias)
        return ConnectionSetup(
            self._reporter,
            self._databases,
            driver,
            address,
            query,
            str(settings["NAME"]),
            _can_share(database),
        )

    @contextmanager
    def undoing_fork(self) -> Iterator[None]:
        """Roll back what a fork does in the test's transaction, over the connection that it inherits."""
        shared = [
            database.connection
            for database in _open_databases()
            if (database.in_atomic_block or _HELD in vars(database)) and _can_share(database)
        ]
        self._execute_on(shared, "SAVEPOINT cutheal_fork")
        yield
        self._execute_on(shared, "ROLLBACK TO SAVEPOINT cutheal_fork; RELEASE SAVEPOINT cutheal_fork")

    def _execute_on(self, connections: Sequence[object], sql: str) -> None:
        with self._reporter.hiding(WireProtocol.POSTGRESQL):
            for connection in connections:
                fetch_all(connection, sql)

    @contextmanager
    def hiding_test_transactions(self) -> Iterator[None]:
        """Make this thread's connections look as if no transaction were open."""
        command = self._reporter.command
        with ExitStack() as stack:
            for database in _open_databases():
                is_ours = database.vendor == "sqlite" or not command.uses_sockets
                if not (database.in_atomic_block and is_ours and _driver_name(database) in DRIVERS):
                    continue
                if self._reporter.is_in_request or not command.defers_commit_hooks:
                    stack.enter_context(self._hiding(database))
                else:
                    self._reporter.note(messages.Circumstance.VISIBLE_TRANSACTION)
            yield

    @contextmanager
    def _hiding(self, database: Any) -> Iterator[None]:
        raw, test_hooks = database.connection, database.run_on_commit
        held = HeldConnection(self._setup(database), notices_reconnects=True)
        replaced = {
            _HELD: held,
            "connection": raw,
            "autocommit": True,
            "in_atomic_block": False,
            "commit_on_exit": True,
            "closed_in_transaction": False,
            "needs_rollback": False,
            "savepoint_ids": [],
            "atomic_blocks": [],
            "run_on_commit": [],
            "_set_autocommit": lambda _autocommit: None,
            "_start_transaction_under_autocommit": lambda: None,
            "_rollback": lambda: run_blocking(held.rollback()),
            "_close": lambda: run_blocking(held.rollback()),
            "get_new_connection": lambda _settings: raw,
            "init_connection_state": lambda: None,
        }
        if self._reporter.command.defers_commit_hooks:
            replaced["on_commit"] = partial(self._defer_hook, test_hooks, set(database.savepoint_ids))
        attributes = vars(database)
        saved = {name: attributes[name] for name in replaced if name in attributes}
        attributes.update(replaced)
        self._reporter.note(messages.Circumstance.HIDDEN_TRANSACTION)
        try:
            yield
        finally:
            for name in replaced:
                attributes.pop(name, None)
            attributes.update(saved)

    def _defer_hook(
        self, hooks: list[object], savepoints: set[str], function: Method, robust: bool = False
    ) -> None:
        """Queue a hook behind the test's transaction, where `captureOnCommitCallbacks` expects it."""
        has_robust_hooks = sys.modules["django"].VERSION >= (4, 2)
        hooks.append((savepoints, function, robust) if has_robust_hooks else (savepoints, function))
        self._reporter.note(messages.Circumstance.DEFERRED_HOOK)


@contextmanager
def _logging_instead(database: Any, verbs: Sequence[str]) -> Iterator[None]:
    """Replace what Django logs for the start or the end of a transaction. Commit hooks log as usual."""
    log = database.queries_log
    earlier = len(log)
    try:
        yield
    finally:
        added = [log.pop() for _ in range(len(log) - earlier)][::-1]
        log.extend({"sql": f'{verb} "outermost"', "time": "0.000"} for verb in verbs)
        log.extend(query for query in added if query["sql"] not in ("BEGIN", "COMMIT", "ROLLBACK"))


def _open_databases() -> list[Any]:
    """Return this thread's connections, without creating any."""
    handler = getattr(sys.modules.get("django.db"), "connections", None)
    aliases = vars(handler).get("settings", ()) if handler is not None else ()
    databases = [getattr(handler._connections, alias, None) for alias in aliases]  # type: ignore[union-attr]  # noqa: SLF001
    return [database for database in databases if database is not None and database.connection is not None]


def _can_share(database: Any) -> bool:
    """TLS and prepared statements keep state in the client, which a fork cannot give back to the worker."""
    raw = database.connection
    if database.vendor != "postgresql" or getattr(raw, "prepare_threshold", None) is not None:
        return False
    return not getattr(raw, "pgconn", raw.info).ssl_in_use


def _driver_name(database: Any) -> str:
    name: str = getattr(database, "Database", ModuleType("")).__name__
    return name.partition(".")[0]


def _is_from_test_case(block: object) -> bool:
    return bool(getattr(block, "_from_testcase", False))
