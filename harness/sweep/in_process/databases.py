"""Knows the SQL databases that the project uses, and reads them at the boundaries of a watched operation."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from typing import Any, TypeVar
from weakref import WeakSet

from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.effects.changes import Effect
from cutheal.harness.sweep.effects.sql_tables import Query, TableReader
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.workers import messages

T = TypeVar("T")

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

    """

    is_test_connection = False

    def __init__(self, protocol: WireProtocol, identity: Hashable | None = None) -> None:
        self.protocol = protocol
        self._identity = identity

    @property
    def is_readable(self) -> bool:  # noqa: D102 - see the class
        return True

    @abstractmethod
    async def read(self, reading: Callable[[Query], Awaitable[T]]) -> T:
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
    source: Source
    reader: TableReader
    problem: str | None = None


class Observation:
    """The databases of one watched operation."""

    def __init__(self, reporter: Reporter, number: int, watch: messages.Watch) -> None:
        self._reporter = reporter
        self._number = number
        self._usual_writes = watch.usual_writes
        self._seen: set[Source] = set()
        self._followed: dict[Hashable, _Followed] = {}

    async def include(self, source: Source) -> None:
        """Read a database for the first time, before the operation changes it."""
        if source in self._seen:
            return
        self._seen.add(source)
        followed = _Followed(source, TableReader(source.protocol, self._usual_writes))
        identity: Hashable = source
        try:
            with self._reporter.hiding(source.protocol):
                identity = await source.identity()
        except Exception as error:  # noqa: BLE001 - each driver has its own errors
            followed.problem = _describe(source, error)
        known = self._followed.get(identity)
        if known is None or (source.is_test_connection and not known.source.is_test_connection):
            self._followed[identity] = followed
            await self._read(followed)

    async def report(self, *, is_last: bool = False, has_failed: bool = False) -> None:
        """Tell the sweep what has changed since the last call.

        What a successful operation leaves uncommitted counts, because tests often replace the code that
        would commit it.
        """
        effect: Effect = Counter()
        for followed in list(self._followed.values()):
            if is_last or followed.source.is_readable:
                effect += await self._read(followed, abandons=has_failed)
        problems = {followed.problem for followed in self._followed.values() if followed.problem}
        self._reporter.note(messages.TablesRead(self._number, tuple(effect.items()), tuple(problems)))

    async def _read(self, followed: _Followed, *, abandons: bool = False) -> Effect:
        source = followed.source
        if followed.problem is None:
            try:
                with self._reporter.hiding(source.protocol):
                    if abandons:
                        await source.abandon_transaction()
                    return await source.read(followed.reader.read)
            except Exception as error:  # noqa: BLE001 - each driver has its own errors
                followed.problem = _describe(source, error)
        return Counter()


def _describe(source: Source, error: Exception) -> str:
    return f"{source.protocol} could not be read ({type(error).__name__})"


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
            await observation.report(is_last=True, has_failed=has_failed and self._reporter.command.has_fault)
