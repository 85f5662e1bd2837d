"""Injects faults into the statements and commits of one SQL connection, inside the process."""

from abc import abstractmethod
from collections.abc import Awaitable, Callable, Hashable
from functools import lru_cache
from itertools import count
from typing import Any, NamedTuple

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import Command, CommandEffect, Reply, WireProtocol
from cutheal.harness.network.protocols.exchange import new_hasher
from cutheal.harness.network.protocols.sql import SQL_BYTES_KEPT, sql_commands, with_parameters
from cutheal.harness.sweep.effects.sql_tables import Query
from cutheal.harness.sweep.in_process.calling import Perform
from cutheal.harness.sweep.in_process.databases import Databases, Source
from cutheal.harness.sweep.in_process.drivers import Driver
from cutheal.harness.sweep.in_process.reporter import Destination, Reporter
from cutheal.harness.sweep.in_process.side_connections import sqlite_file_source
from cutheal.harness.sweep.workers.messages import RolledBack

__tracebackhide__ = True


_savepoint_numbers = count(1)


class Statement(NamedTuple):
    """A statement that a hook has intercepted. `cursor` tells how many rows it has changed."""

    sql: str
    perform: Perform
    parameters: object = None
    cursor: Any = None


class ConnectionSetup(NamedTuple):
    """What an adapter knows about a connection.

    Attributes:
        query: Runs a statement directly on the connection.
        identity: Tells in-memory databases apart, because they have no file name.
        is_forkable: For a connection to a server, whether a fork can use it, and be undone afterwards.
        closed_error: Returns the exception for a request after a reset, if that is not the driver's.

    """

    reporter: Reporter
    databases: Databases
    driver: Driver
    address: str
    query: Query
    identity: Hashable | None = None
    is_forkable: bool = False
    closed_error: Callable[[], Exception] | None = None


@lru_cache(maxsize=2048)
def _commands_of(sql: str, protocol: WireProtocol) -> tuple[Command, ...]:
    text = sql.encode(errors="replace")
    digest = new_hasher(text).digest()
    return tuple(sql_commands(text[:SQL_BYTES_KEPT], digest, is_mysql=protocol is WireProtocol.MYSQL))


async def _nothing() -> None:
    """Stand in for a commit that the test's transaction must not see."""


class SqlConnection(Source):
    """A connection whose faults are injected here. It is also the source for what only it can see.

    Attributes:
        last_error: The last exception that was injected.

    """

    is_test_connection = True

    def __init__(self, setup: ConnectionSetup) -> None:
        super().__init__(setup.driver.protocol)
        self.last_error: Exception | None = None
        self._setup = setup
        self._query = setup.query
        self._sqlite_file: str | None = None

    @property
    @abstractmethod
    def is_in_transaction(self) -> bool:
        """Whether the application has a transaction open."""

    @abstractmethod
    async def execute(self, statement: Statement, *, autocommits: bool) -> Any:
        """Run a statement of the application. With `autocommits`, it begins no transaction."""

    @abstractmethod
    async def commit(self, perform: Perform = _nothing) -> None:
        """Commit the application's transaction. If the request is lost, that is rolled back."""

    def _report_rollback(self) -> None:
        self._setup.reporter.note(RolledBack(self.protocol, self._setup.address))

    async def identity(self) -> Hashable:
        """Return a value that is equal for two sources of the same database."""
        if self.protocol is WireProtocol.SQLITE and not await self._file():
            return self if self._setup.identity is None else self._setup.identity
        return await super().identity()

    async def _file(self) -> str:
        if self._sqlite_file is None:
            with self._setup.reporter.hiding(self.protocol):
                self._sqlite_file = str((await self._query("PRAGMA database_list"))[0][2] or "")
        return self._sqlite_file

    async def _source(self) -> Source:
        return self

    async def _send(self, statement: Statement, *, is_commit: bool = False) -> tuple[Any, SweepFault | None]:
        """Report a request, and perform it unless it is lost. Return its result and its fault."""
        reporter = self._setup.reporter
        await self._setup.databases.include(await self._source())
        commands = _commands_of(statement.sql, self.protocol)
        if reporter.command.watch is not None and isinstance(statement.parameters, tuple | list | dict):
            digest = new_hasher(repr(statement.parameters).encode(errors="replace")).digest()
            commands = tuple(with_parameters(command, digest) for command in commands)
        call = reporter.announce(await self._destination(), commands, statement.sql)
        if call.fault is SweepFault.LOSE_REQUEST:
            return None, call.fault
        reply = Reply(is_error=True)
        try:
            with reporter.hiding(self.protocol):
                result = await statement.perform()
                if call.fault and self.protocol is WireProtocol.SQLITE and statement.cursor is not None:
                    statement.cursor.fetchall()  # SQLite ends a statement only with its last row.
            # With RETURNING, SQLite counts the rows only as they are fetched.
            is_lazy = self.protocol is WireProtocol.SQLITE and " RETURNING " in statement.sql.upper()
            is_counted = commands[-1].verb in ("INSERT", "UPDATE", "DELETE") and not is_lazy
            reply = Reply(is_empty=is_counted and getattr(statement.cursor, "rowcount", None) == 0)
        finally:
            reply.is_in_transaction = self.is_in_transaction and not is_commit
            reporter.complete(call, reply)
        return result, call.fault

    async def _destination(self) -> Destination:
        if self.protocol is WireProtocol.SQLITE:
            return Destination(self.protocol, self._setup.address, is_forkable=not await self._file())
        return Destination(
            self.protocol, self._setup.address, has_socket=True, is_forkable=self._setup.is_forkable
        )

    def _reset_error(self) -> Exception:
        self.last_error = self._setup.driver.reset_error()
        return self.last_error

    def _closed_error(self) -> Exception:
        return (self._setup.closed_error or self._setup.driver.closed_error)()


class SqliteConnection(SqlConnection):
    """A connection to SQLite that really commits.

    A reset ends a transaction on any server, so after a fault, this one fails until it is rolled back.
    """

    def __init__(self, setup: ConnectionSetup, is_in_transaction: Callable[[], bool]) -> None:
        super().__init__(setup)
        self._is_in_transaction = is_in_transaction
        self._file_source: Source | None = None
        self._broken_in_epoch: int | None = None

    @property
    def is_in_transaction(self) -> bool:
        """Whether the application has a transaction open."""
        return self._is_in_transaction()

    @property
    def is_readable(self) -> bool:
        """Whether the connection shows only what has been committed."""
        return not self.is_in_transaction

    async def execute(self, statement: Statement, *, autocommits: bool) -> Any:  # noqa: ARG002 - SQLite knows
        """Run a statement of the application."""
        if self._is_broken and _commands_of(statement.sql, self.protocol)[0].verb != "ROLLBACK TO":
            raise self._closed_error()
        result, fault = await self._send(statement)
        if fault is None:
            return result
        self._broken_in_epoch = self._setup.reporter.epoch if self.is_in_transaction else None
        raise self._reset_error()

    @property
    def _is_broken(self) -> bool:
        if not self.is_in_transaction:
            self._broken_in_epoch = None
        return self._broken_in_epoch == self._setup.reporter.epoch

    async def commit(self, perform: Perform = _nothing) -> None:
        """Commit the application's transaction. If the request is lost, that is rolled back."""
        if self._is_broken:
            await self.abandon_transaction()
            raise self._closed_error()
        if not self.is_in_transaction:
            await perform()
        elif (await self._send(Statement("COMMIT", perform), is_commit=True))[1]:
            await self.abandon_transaction()
            raise self._reset_error()

    def note_rollback(self) -> None:
        """Note that the application is about to roll back through the driver, and not with a statement."""
        self._broken_in_epoch = None
        if self.is_in_transaction:
            self._report_rollback()

    async def abandon_transaction(self) -> None:
        """Roll back the open transaction."""
        self.note_rollback()
        if self.is_in_transaction:
            await self._query("ROLLBACK")

    async def read[T](self, reading: Callable[[Query], Awaitable[T]]) -> T:
        """Call a function that runs statements on this connection."""
        return await reading(self._query)

    async def _source(self) -> Source:
        """Other connections may use the same file, and this one may be closed before the operation ends."""
        if self._file_source is None and (path := await self._file()):
            self._file_source = sqlite_file_source(path)
        return self._file_source or self


class HeldConnection(SqlConnection):
    """A connection that is held by a test's transaction, which the application must not notice.

    The application's transaction begins with a savepoint. Committing it forgets the savepoint. A reset rolls
    back to it, and the connection then fails as a closed one does until the application rolls back too.

    Args:
        setup: The connection.
        notices_reconnects: Whether the adapter calls `rollback` when the application reconnects. Otherwise,
            a request outside of a transaction is assumed to use a new connection.

    """

    def __init__(self, setup: ConnectionSetup, *, notices_reconnects: bool = False) -> None:
        super().__init__(setup)
        self._notices_reconnects = notices_reconnects
        self._outermost_savepoints: set[str] = set()
        self.forget_transaction()

    def forget_transaction(self) -> None:
        """Count everything so far as committed, because it is the test's work or an earlier operation's."""
        self._epoch = self._setup.reporter.epoch
        self._restore_point: str | None = None
        self._obsolete_savepoint: str | None = None
        self._statements = 0
        self._inner_savepoints: set[str] = set()
        self._has_pending_writes = self._is_broken = False

    @property
    def is_in_transaction(self) -> bool:
        """Whether the application has a transaction open."""
        self._follow_epoch()
        return self._statements > 0

    @property
    def is_readable(self) -> bool:
        """Whether the connection shows only what the application has committed."""
        return not (self.is_in_transaction and self._has_pending_writes)

    @property
    def is_broken(self) -> bool:
        """Whether the connection has been reset, and the application has not yet replaced it."""
        self._follow_epoch()
        return self._is_broken

    def add_outermost_savepoint(self, name: str) -> None:
        """Note that the last savepoint stands for a whole transaction of the application."""
        self._outermost_savepoints.add(name)
        if self.is_in_transaction and self._statements == 1:
            self._restore_point = name
        elif self.is_in_transaction:  # Two sessions that would each have a connection share this one.
            self._inner_savepoints.add(name)

    def add_own_savepoint(self, name: str) -> None:
        """Like `add_outermost_savepoint`, for one that cutheal has sent, and that gets no fault."""
        self._follow_epoch()
        self._statements += 1
        self.add_outermost_savepoint(name)

    async def execute(self, statement: Statement, *, autocommits: bool) -> Any:
        """Run a statement of the application. With `autocommits`, it begins no transaction."""
        self._follow_epoch()
        commands = _commands_of(statement.sql, self.protocol)
        verb, name = commands[0].verb, savepoint_name(statement.sql)
        if verb == "RELEASE" and name in self._outermost_savepoints:
            return await self.commit()
        if verb == "ROLLBACK TO" and name in self._outermost_savepoints:
            if self._is_broken or name not in self._inner_savepoints:
                return await self.rollback()
        elif verb == "ROLLBACK TO" and self._is_broken:
            return None
        self._fail_if_broken()
        result, fault = await self._run(statement, commands, autocommits=autocommits)
        if fault is None:
            return result
        was_in_transaction = self.is_in_transaction
        await self.rollback()
        # SQLite has no connection that the application would have to replace.
        self._is_broken = was_in_transaction or (
            self._notices_reconnects and self.protocol is not WireProtocol.SQLITE
        )
        raise self._reset_error()

    async def _run(
        self, statement: Statement, commands: tuple[Command, ...], *, autocommits: bool
    ) -> tuple[Any, SweepFault | None]:
        stands_alone = autocommits and not self.is_in_transaction
        # An error aborts PostgreSQL's whole transaction, which must not be the test's.
        if not stands_alone or self.protocol is WireProtocol.POSTGRESQL:
            await self._set_restore_point()
        may_write = any(command.effect is not CommandEffect.READ for command in commands)
        self._statements += not stands_alone
        is_write = any(command.effect > CommandEffect.READ for command in commands)
        try:
            outcome = await self._send(statement)
        except Exception:
            if stands_alone:
                await self._return_to_restore_point()
            raise
        finally:
            self._has_pending_writes |= is_write and not stands_alone
        if stands_alone and (may_write or self._setup.reporter.command.watch is not None):
            self._obsolete_savepoint, self._restore_point = self._restore_point, None
        return outcome

    async def commit(self, perform: Perform = _nothing) -> None:
        """Commit the application's transaction. If the request is lost, that is rolled back."""
        self._follow_epoch()
        self._fail_if_broken()
        if not self.is_in_transaction:
            await perform()
            return
        _, fault = await self._send(Statement("COMMIT", perform), is_commit=True)
        if fault is SweepFault.LOSE_REQUEST:
            await self._return_to_restore_point()
        restore_point = self._restore_point
        self.forget_transaction()
        if self._notices_reconnects:  # Other adapters' sessions may still need savepoints that came after it.
            self._obsolete_savepoint = restore_point
        if fault is not None:
            raise self._reset_error()

    async def rollback(self) -> None:
        """Roll back the application's transaction, and replace the connection if it was reset."""
        if self.is_in_transaction:
            self._report_rollback()
            await self._return_to_restore_point()
        self.forget_transaction()

    abandon_transaction = rollback

    async def read[T](self, reading: Callable[[Query], Awaitable[T]]) -> T:
        """Call a function that runs statements on this connection, without risk to the test's transaction."""
        if self.protocol is not WireProtocol.POSTGRESQL:
            return await reading(self._query)
        await self._query("SAVEPOINT cutheal_reading")
        try:
            return await reading(self._query)
        finally:
            await self._query("ROLLBACK TO SAVEPOINT cutheal_reading")
            await self._query("RELEASE SAVEPOINT cutheal_reading")

    def _follow_epoch(self) -> None:
        if self._epoch != self._setup.reporter.epoch:
            self.forget_transaction()

    def _fail_if_broken(self) -> None:
        if self._is_broken:
            raise self._closed_error()

    async def _set_restore_point(self) -> None:
        if self._restore_point is not None:
            return
        name = f"cutheal_{next(_savepoint_numbers)}"
        with self._setup.reporter.hiding(self.protocol):
            if self._obsolete_savepoint is not None:  # PostgreSQL has room for only some thousands.
                await self._query(f"RELEASE SAVEPOINT {self._obsolete_savepoint}")
            await self._query(f"SAVEPOINT {name}")
        self._restore_point, self._obsolete_savepoint = name, None

    async def _return_to_restore_point(self) -> None:
        if self._restore_point is not None:
            with self._setup.reporter.hiding(self.protocol):
                await self._query(f"ROLLBACK TO SAVEPOINT {self._restore_point}")


def savepoint_name(sql: str) -> str:
    """Return the savepoint that a SAVEPOINT, RELEASE or ROLLBACK TO statement names."""
    return sql.rstrip("; \n").rpartition(" ")[2].strip('"`')
