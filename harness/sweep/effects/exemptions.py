"""The writes that may be lost, because a framework or the project says so.

The known session stores and caches are those of Django, Flask-Session, Flask-Caching, django-redis, Litestar,
starsessions and fastapi-cache. Django's `process_view` counts as middleware. When SQLAlchemy flushes objects
that a view has changed, the writes are the view's, even in a middleware.
"""

import linecache
import re
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import takewhile
from typing import Self

from cutheal.harness.network.protocols.commands import KEY_PROTOCOLS, WireProtocol
from cutheal.harness.sweep.effects.changes import Change, Effect
from cutheal.harness.sweep.effects.statements import Write
from cutheal.harness.sweep.recording.call_sites import Owner, project_callers, without_query_wrappers
from cutheal.harness.sweep.recording.runs import SentRequest

SETTING = "cutheal_sweep_exempt"

BY_PROJECT = f"{SETTING} names it"
BY_SESSION_STORE = "the framework's session store sends it"
BY_CACHE = "the framework's cache sends it"
BY_MIDDLEWARE = "a middleware sends it"
BY_BACKGROUND_TASK = "a background task sends it after the response"

_STORES = {
    BY_SESSION_STORE: (
        "django/contrib/sessions/backends/",
        "flask_session/",
        "litestar/middleware/session/server_side",
        "starsessions/stores/",
    ),
    BY_CACHE: (
        "django/core/cache/",
        "django_redis/",
        "flask_caching/backends/",
        "cachelib/",  # Most of Flask-Caching's backends inherit their methods from it.
        "fastapi_cache/backends/",
        "litestar/middleware/response_cache",
    ),
}
"""The backends of sessions and caches. Their middlewares and decorators surround other writes too."""

_ENTRY = re.compile(r"(table|key|route)\s+(\S.*)", re.IGNORECASE)
_ROUTE = re.compile(r"([a-z]+|\*)\s+([/*].*)", re.IGNORECASE)
_KEY_PREFIX = re.compile(rb"[A-Za-z_]{1,24}:")
_LITERAL_WORD = re.compile(r"""(?<=[:"'])[A-Za-z_.-]{1,24}(?=[:"'])""")
_SCHEMA = re.compile(r"(?<= )\w+\.")


@dataclass(frozen=True)
class Exemptions:
    """What the project has declared. In each pattern, `*` stands for any text.

    Attributes:
        tables: `TABLE` or `TABLE.COLUMN`, in lower case.
        keys: Keys of Redis and memcached, and channels of Redis.
        routes: `METHOD /PATH`, of the application or of a service that it calls.
        labels: The `ignore_writes` of a mark, such as `INSERT visits`.

    """

    tables: tuple[str, ...] = ()
    keys: tuple[str, ...] = ()
    routes: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read entries such as `table visits`, which lines or commas separate.

        Raises:
            ValueError: An entry is invalid.

        """
        patterns: dict[str, list[str]] = {"table": [], "key": [], "route": []}
        for entry in filter(None, map(str.strip, re.split(r"[,\n]", text))):
            match = _ENTRY.fullmatch(entry)
            kind, pattern = (match[1].lower(), match[2]) if match else ("", "")
            route = _ROUTE.fullmatch(pattern)
            if not kind or (kind == "route" and not route):
                raise ValueError(f"expected `table NAME`, `key NAME` or `route METHOD /PATH`, got {entry}")
            if kind == "route" and route:
                pattern = f"{route[1].upper()} {route[2]}"
            patterns[kind].append(pattern.lower() if kind == "table" else pattern)
        return cls(tuple(patterns["table"]), tuple(patterns["key"]), tuple(patterns["route"]))

    def names_write(self, write: Write) -> bool:
        """Return whether the project has exempted a write, or the route that sends it."""
        request, command = write
        if write.label in self._bare_labels or _matches(self.routes, request.operation.aliases):
            return True
        if request.record.protocol in KEY_PROTOCOLS:
            return any(map(self.names_key, command.arguments[:1]))
        if request.record.protocol is WireProtocol.HTTP:
            return _matches(self.routes, [command.label, command.label.partition("?")[0]])
        return write.table is not None and _matches(self.tables, [write.table])

    def names_table(self, table: str, routes: Iterable[str]) -> bool:
        """Return whether the project has exempted a table, or the route that has one of these names."""
        return _matches(self.tables, [table]) or _matches(self.routes, routes)

    def names_key(self, key: bytes) -> bool:
        """Return whether the project has exempted a key."""
        return _matches(self.keys, [key.decode(errors="replace")])

    def names_change(self, change: Change) -> bool:
        """Return whether the project has exempted the table or the column of a change."""
        names = [change.table, f"{change.table}.{change.column.lower()}"] if change.table else []
        return change.label in self._bare_labels or _matches(self.tables, names)

    @property
    def _bare_labels(self) -> list[str]:
        return [_SCHEMA.sub("", label) for label in self.labels]


def _matches(patterns: Iterable[str], names: Iterable[str]) -> bool:
    expressions = [".*".join(map(re.escape, pattern.split("*"))) for pattern in patterns]
    return any(re.fullmatch(expression, name, re.DOTALL) for name in names for expression in expressions)


def store_of(request: SentRequest) -> str | None:
    """Return the reason if a session store or a cache has sent a request, and not code that it calls."""
    stack = without_query_wrappers(request.stack)
    inner = takewhile(lambda location: location.owner not in (Owner.PROJECT, Owner.TESTS), stack)
    paths = [location.frame.path for location in inner]
    return next(
        (reason for reason, prefixes in _STORES.items() if any(path.startswith(prefixes) for path in paths)),
        None,
    )


def entry_for(write: Write) -> str | None:
    """Return the entry for a write's whole table, route or prefix. The keys of findings contain it."""
    protocol, command = write.request.record.protocol, write.command
    if protocol is WireProtocol.HTTP:
        return f"route {command.label}"
    if (
        protocol in KEY_PROTOCOLS
        and command.arguments
        and (prefix := _KEY_PREFIX.match(command.arguments[0]))
    ):
        return f"key {prefix[0].decode()}*"
    return f"table {write.table}" if write.table else None


def narrowest_entry(write: Write, missing: Effect) -> str | None:
    """Return the entries that exempt what is missing of a write, and as little else as possible."""
    if write.request.record.protocol in KEY_PROTOCOLS and write.command.arguments:
        pattern = _key_pattern(write)
        return f"key {pattern}" if pattern.strip("*:") else None
    columns = {change.column.lower() for change in missing if write.table and change.table == write.table}
    if columns and all(columns):  # A missing row has no column.
        return ", ".join(f"table {write.table}.{column}" for column in sorted(columns))
    return entry_for(write)


def _key_pattern(write: Write) -> str:
    """Keep a key's prefix and the words that the code spells out. The rest is data, and may be a secret."""
    files = {caller.filename for caller in project_callers(write.request.stack)}
    words = {word for file in files for word in _LITERAL_WORD.findall("".join(linecache.getlines(file)))}
    key = write.command.arguments[0]
    if prefix := _KEY_PREFIX.match(key):
        words.add(prefix[0].decode().removesuffix(":"))
    return ":".join(part if part in words else "*" for part in key.decode(errors="replace").split(":"))
