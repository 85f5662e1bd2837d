"""Knows the SQL databases that the project uses, and reads them at the boundaries of a watched operation."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from weakref import WeakSet

from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.effects.changes import Effect
from cutheal.harness.sweep.effects.sql_tables import Query, TableReader
from cutheal.harness.sweep.in_process.calling import run_blocking
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.workers import messages

_IDENTITY_QUERIES = {
    WireProtocol.POSTGRESQL: "SELECT current_database()::text, current_setting('port')",
    WireProtocol.MYSQL: "SELECT DATABASE(), @@port",
    WireProtocol.SQLITE: "SELECT file FROM pragma_database_list WHERE name = 'main'",
}


class Source(ABC):
    """A way to read one database.

    Attributes:
        is_test_connection: Whether it uses the test's own connection, which alone sees the test's data.
        is_readable: False while it would show writes that the application has not committed.
        is_released: Whether the test's transaction has ended, so that any other source sees the same.

    """

    is_test_connection = False
    is_released = False

    def __init__(self, protocol: WireProtocol) -> None:
        self.protocol = protocol
        self._identity: Hashable | None = None

    @property
    def is_readable(self) -> bool:  # noqa: D102 - see the class
        return True

    @abstractmethod
    async def read[T](self, reading: Callable[[Query], Awaitable[T]]) -> T:
        """Call a function that runs statements, and return its result."""

    async def abandon_transaction(self) -> None:  # noqa: B027 - most sources have none
        """Roll back what a failed operation has left uncommitted, as closing its connection would."""

    async def identity(self) -> Hashable:
        """Return a value that is equal for two sources of the same database."""
        if self._identity is None:
            (row,) = await self.read(lambda query: query(_IDENTITY_QUERIES[self.protocol]))
            self._identity = tuple(row) if any(row) else self
        return self._identity


@dataclass
class _Followed:
    """One database. The test's own connection is its first source."""

    sources: list[Source]
    reader: TableReader
    has_failed: bool = False

    @property
    def source(self) -> Source:
        return next((source for source in self.sources if not source.is_released), self.sources[0])


class Observation:
    """The databases of one watched operation."""

    def __init__(self, reporter: Reporter, number: int, watch: messages.Watch) -> None:
        self.number = number
        self._reporter = reporter
        self._usual_writes = watch.usual_writes
        self._seen: set[Source] = set()
        self._followed: dict[Hashable, _Followed] = {}

    async def include(self, source: Source) -> None:
        """Read a database for the first time, before the operation changes it."""
        if source in self._seen:
            return
        self._seen.add(source)
        followed = _Followed([source], TableReader(source.protocol, self._usual_writes))
        identity: Hashable = source
        try:
            with self._reporter.hiding(source.protocol):
                identity = await source.identity()
        except Exception:  # noqa: BLE001 - each driver has its own errors
            followed.has_failed = True
        known = self._followed.get(identity)
        if known is not None and (known.source.is_test_connection or not source.is_test_connection):
            known.sources.append(source)
            return
        followed.sources += known.sources if known else ()
        self._followed[identity] = followed
        followed.has_failed |= await self._read(followed) is None

    async def report(self, *, is_last: bool = False) -> None:
        """Tell the sweep what has changed since the last call.

        What a successful operation leaves uncommitted counts, because tests often replace the code that
        would commit it.
        """
        effect: Effect = Counter()
        for followed in list(self._followed.values()):
            if is_last or followed.source.is_readable:
                changes = await self._read(followed)
                followed.has_failed |= changes is None
                effect += changes or Counter()
        has_failed = any(followed.has_failed for followed in self._followed.values())
        self._note(effect, is_complete=bool(self._followed) and not has_failed)

    async def report_call(self, call_id: int) -> bool:
        """Like `report`, at the start or the end of a direct call. Return whether all could be read now."""
        effect: Effect = Counter()
        is_complete = True
        for followed in list(self._followed.values()):
            changes = await self._read(followed) if followed.source.is_readable else None
            is_complete &= changes is not None
            effect += changes or Counter()
        if effect or call_id:
            self._note(effect, is_complete=is_complete and bool(self._followed), call_id=call_id)
        return is_complete

    async def abandon_transactions(self) -> None:
        """Roll back what a failed operation has left uncommitted, as closing its connections would."""
        for followed in list(self._followed.values()):
            with suppress(Exception), self._reporter.hiding(followed.source.protocol):
                await followed.source.abandon_transaction()

    def _note(self, effect: Effect, *, is_complete: bool, call_id: int = 0) -> None:
        large = {table for followed in self._followed.values() for table in followed.reader.large_tables}
        self._reporter.note(
            messages.TablesRead(self.number, tuple(effect.items()), is_complete, tuple(large), call_id)
        )

    async def _read(self, followed: _Followed) -> Effect | None:
        source = followed.source
        with suppress(Exception), self._reporter.hiding(source.protocol):  # Each driver has its own errors.
            return None if followed.has_failed else await source.read(followed.reader.read)
        return None


class Databases:
    """The sources that the hooks have found, and the operations that are being watched."""

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._servers: dict[Hashable, tuple[Source, WeakSet[Any]]] = {}
        self._observations: list[Observation] = []

    async def add_connection(self, settings: Hashable, connection: object, source: Source) -> None:
        """Note a new connection to a server. Equal settings share one source."""
        source, connections = self._servers.setdefault(settings, (source, WeakSet()))
        connections.add(connection)
        await self.include(source)

    async def include(self, source: Source) -> None:
        """Make the watched operations follow a database that is about to be used."""
        for observation in self._observations:
            await observation.include(source)

    async def begin(self, number: int) -> Observation | None:
        """Start to follow the databases if this operation is watched."""
        watch = self._reporter.command.watch
        self._servers = {settings: server for settings, server in self._servers.items() if server[1]}
        if watch is None or not watch.covers(number):
            return None
        observation = Observation(self._reporter, number, watch)
        self._observations.append(observation)
        for source, _ in list(self._servers.values()):
            await observation.include(source)
        return observation

    async def end(self, observation: Observation | None, *, has_failed: bool) -> None:
        """Read the databases for the last time."""
        if observation is not None:
            self._observations.remove(observation)
            if has_failed and self._reporter.command.has_fault:
                await observation.abandon_transactions()
            await observation.report(is_last=True)

    def report_call(self, call_id: int) -> bool:
        """Read the databases of the body around a direct call, and return whether that was possible."""
        body = next((item for item in self._observations if item.number == messages.BODY), None)
        return body is not None and run_blocking(body.report_call(call_id))

    async def abandon_transactions(self) -> None:
        """Roll back what the watched operations have left uncommitted."""
        for observation in self._observations:
            await observation.abandon_transactions()
