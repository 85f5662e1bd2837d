"""Reads what Redis and memcached hold under the keys that an operation names.

The proxy holds each request until its keys have been read, so this works for any client. Nothing but reading
commands is sent, over short connections that log in as the client did.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager

from cutheal.harness.network.protocols.commands import KEY_PROTOCOLS, CommandEffect, WireProtocol
from cutheal.harness.sweep.effects.changes import Action, Change, Effect, Store
from cutheal.harness.sweep.effects.key_value_client import READ_ERRORS, Database, KeyValueClient, Value
from cutheal.harness.sweep.effects.tables import changes_between
from cutheal.harness.sweep.interception.records import ConnectionRecord, Request


class RedisCommands:
    """Asks each Redis server once whether a command writes."""

    def __init__(self) -> None:
        self._effects: dict[tuple[str, str], CommandEffect] = {}

    def effect_of(self, record: Request) -> CommandEffect:
        """Return the effect of a request. For anything but Redis, that is what its parser has found."""
        if record.protocol is not WireProtocol.REDIS or record.effect is not CommandEffect.UNKNOWN:
            return record.effect
        return max(
            (self._effect_of(record.connection, item.verb, item.effect) for item in record.commands),
            default=CommandEffect.UNKNOWN,
        )

    def _effect_of(self, connection: ConnectionRecord, verb: str, parsed: CommandEffect) -> CommandEffect:
        key = connection.server, verb
        if parsed is CommandEffect.UNKNOWN and key not in self._effects:
            try:
                with closing(KeyValueClient(Database.of(connection))) as server:
                    ((description,),) = server.call([["COMMAND", "INFO", verb]])
                flags = description[2]
            except READ_ERRORS:
                flags = []
            effect = CommandEffect.READ if b"readonly" in flags else CommandEffect.UNKNOWN
            self._effects[key] = CommandEffect.WRITE if b"write" in flags else effect
        return self._effects.get(key, parsed)


def claimed_key(record: Request) -> bytes | None:
    """Return the key that a request sets only if it does not exist, which is how a lock is taken."""
    for command in record.commands if record.protocol is WireProtocol.REDIS else ():
        options = [word.upper() for word in command.arguments[2:]]
        if command.arguments and (command.verb == "SETNX" or (command.verb == "SET" and b"NX" in options)):
            return command.arguments[0]
    return None


class KeyWatch:
    """Follows the keys that one operation uses.

    Attributes:
        is_readable: False once a key could not be read.

    """

    def __init__(self) -> None:
        self.is_readable = True
        self._before: dict[Database, dict[bytes, Value]] = {}
        self._whole_databases: set[Database] = set()

    def note(self, record: Request, effect: CommandEffect) -> None:
        """Read the keys that a request may change, before it is forwarded. Any argument may be a key."""
        if record.protocol not in KEY_PROTOCOLS:
            return
        names = {
            word for item in record.commands if item.effect > CommandEffect.CONTROL for word in item.arguments
        }
        if effect > CommandEffect.READ:
            database = Database.of(record.connection)
            known = self._before.setdefault(database, {})
            if database in self._whole_databases:
                return
            with self._reading(database) as server:
                # A script can make up the names of its keys.
                if effect is CommandEffect.UNKNOWN and (all_keys := server.all_keys()) is not None:
                    names |= all_keys
                    self._whole_databases.add(database)
                known |= server.values(names - known.keys())

    def take_changes(self) -> list[tuple[bytes, Effect]]:
        """Return the keys that have changed since the last call, each with its changes."""
        changed = []
        for database, known in self._before.items():
            with self._reading(database) as server:
                new_keys = server.all_keys() if database in self._whole_databases else None
                for key, after in server.values(known.keys() | (new_keys or set())).items():
                    before = known.get(key, Value())
                    kind = before.type if after.type == "none" else after.type
                    template = Change(Store(database.protocol), kind, Action.INSERT)
                    changed.append((key, changes_between(before.table, after.table, template)))
        self._before, self._whole_databases = {}, set()
        return [(key, changes) for key, changes in changed if changes]

    def claimed_value(self, record: Request) -> Value | None:
        """If a request has set a key on the condition that it did not exist, return what it holds now."""
        if (key := claimed_key(record)) is None or not record.is_delivered:
            return None
        values = {}
        with self._reading(Database.of(record.connection)) as server:
            values = server.values([key])
        return values.get(key)

    @contextmanager
    def _reading(self, database: Database) -> Iterator[KeyValueClient]:
        try:
            with closing(KeyValueClient(database)) as server:
                yield server
        except READ_ERRORS:
            self.is_readable = False
