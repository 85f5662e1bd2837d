"""Reads the tables of an SQL database, with nothing but SELECT statements.

Small tables are read whole. Of a large table, only the newest rows are read, which shows what an operation
inserts. If the operation may also change older rows, the server sums up each column instead. That
shows most repeated writes, but not every change, so the checks rely on statements for the rest.
"""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass

from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.effects.changes import Action, Change, Effect, Store
from cutheal.harness.sweep.effects.tables import Row, Table, changes_between, parse_number

Query = Callable[[str], Awaitable[Sequence[Row]]]
"""Runs a statement without parameters, and returns its rows."""

SMALL_ROWS_MAX = 1000
GROWN_ROWS_MAX = 100_000
"""How many rows are read of a table that was small when the operation began."""
TABLES_PER_STATEMENT = 500

_COLUMNS = {
    WireProtocol.SQLITE: """
        SELECT '', t.name, c.name, lower(c.type), c.pk > 0,
            (t.name, c.name) IN (SELECT m.name, f."from" FROM sqlite_master m,
                pragma_foreign_key_list(m.name) f WHERE m.type = 'table' AND m.rootpage > 0)
        FROM sqlite_master t, pragma_table_info(t.name) c
        WHERE t.type = 'table' AND t.rootpage > 0 AND substr(t.name, 1, 7) <> 'sqlite_' AND NOT EXISTS (
            SELECT 1 FROM sqlite_master v
            WHERE v.type = 'table' AND v.rootpage = 0 AND instr(t.name, v.name || '_') = 1)
    """,
    WireProtocol.POSTGRESQL: """
        SELECT n.nspname::text, t.relname::text, c.attname::text, c.atttypid::regtype::text,
            EXISTS (SELECT FROM pg_index i
                WHERE i.indrelid = t.oid AND i.indisprimary AND c.attnum = ANY (i.indkey))::int,
            ((t.oid, c.attnum) IN (SELECT conrelid, unnest(conkey) FROM pg_constraint
                WHERE contype = 'f'))::int
        FROM pg_class t JOIN pg_namespace n ON n.oid = t.relnamespace
            JOIN pg_attribute c ON c.attrelid = t.oid
        WHERE t.relkind IN ('r', 'p') AND NOT t.relispartition AND t.relpersistence <> 't'
            AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND c.attnum > 0 AND NOT c.attisdropped
            AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(t.oid, 'SELECT')
        ORDER BY t.oid, c.attnum
    """,
    WireProtocol.MYSQL: """
        SELECT '', table_name, column_name, data_type, column_key = 'PRI',
            (table_name, column_name) IN (SELECT table_name, column_name
                FROM information_schema.key_column_usage
                WHERE table_schema = DATABASE() AND referenced_table_name IS NOT NULL)
        FROM information_schema.columns
        WHERE table_schema = DATABASE() AND table_name IN (SELECT table_name FROM information_schema.tables
            WHERE table_schema = DATABASE() AND table_type = 'BASE TABLE')
        ORDER BY table_name, ordinal_position
    """,
}
"""The schema, the table, the name and the type of each column, and whether it is a primary or a foreign key.

SQLite's full-text indexes are tables too, whose size depends on when the index is merged.
"""

_SCHEMA_VERSIONS = {
    WireProtocol.SQLITE: "SELECT schema_version FROM pragma_schema_version",
    WireProtocol.POSTGRESQL: "SELECT count(*), sum(xmin::text::bigint) FROM pg_attribute",
}
"""The result changes with the tables and their columns, and takes a fraction of the time to get."""

_INTEGER_TYPES = frozenset(("integer", "int", "bigint", "smallint", "mediumint", "tinyint"))
_NUMBER_TYPES = _INTEGER_TYPES | {"numeric", "decimal", "real", "float", "double"}
_TEXT_TYPES = frozenset(("text", "varchar", "char", "character", "longtext", "mediumtext"))


@dataclass(frozen=True)
class _Column:
    name: str
    type: str
    """The first word of its type, or `array`."""
    is_key: bool
    is_reference: bool


@dataclass(frozen=True)
class _Definition:
    name: str
    sql_name: str
    columns: tuple[_Column, ...]


class TableReader:
    """Follows the tables of one database during one operation.

    Args:
        protocol: The kind of database.
        usual_writes: The labels of the operation's writes, such as `UPDATE orders`, or None if they are not
            known. They only decide how large tables are read.

    """

    def __init__(self, protocol: WireProtocol, usual_writes: Collection[str] | None) -> None:
        self._protocol = protocol
        self._usual_writes = usual_writes
        self._tables: dict[_Definition, Table] | None = None
        self._schema: tuple[object, list[_Definition]] | None = None
        self._large_tables: dict[_Definition, str | None] = {}
        """The condition that selects the newest rows of each, or None if it is summed up."""

    @property
    def large_tables(self) -> set[str]:
        """The tables of which not every change can be seen, as the labels of statements name them."""
        return {definition.name.lower() for definition in self._large_tables}

    async def read(self, query: Query) -> Effect:
        """Read all tables, and return how they have changed since the last call."""
        definitions = await self._definitions(query)
        tables = {
            definition: await self._read_table(query, definition)
            for definition in await self._with_rows(query, definitions)
        }
        earlier, self._tables = self._tables, tables
        effect: Effect = Counter()
        if earlier is None:
            return effect
        for definition in earlier.keys() | tables.keys():
            before, after = earlier.get(definition, Table()), tables.get(definition, Table())
            effect += changes_between(before, after, Change(Store.SQL, definition.name, Action.INSERT))
        return effect

    async def _definitions(self, query: Query) -> list[_Definition]:
        statement = _SCHEMA_VERSIONS.get(self._protocol)
        version = [*map(tuple, await query(statement))] if statement else object()
        if self._schema is None or self._schema[0] != version:
            self._schema = version, await self._read_definitions(query)
        return self._schema[1]

    async def _read_definitions(self, query: Query) -> list[_Definition]:
        columns = defaultdict(list)
        for row in await query(_COLUMNS[self._protocol]):
            schema, table, name, type_name, is_key, is_reference = map(_text, row)
            kind = "array" if type_name.endswith("[]") else type_name.partition("(")[0].partition(" ")[0]
            columns[schema, table].append(_Column(name, kind, is_key == "1", is_reference == "1"))
        return [
            _Definition(table, ".".join(map(self._quote, filter(None, (schema, table)))), tuple(its_columns))
            for (schema, table), its_columns in columns.items()
        ]

    async def _with_rows(self, query: Query, definitions: list[_Definition]) -> list[_Definition]:
        """Most tables of a test database are empty, and one statement can skip them all."""
        found = []
        for start in range(0, len(definitions), TABLES_PER_STATEMENT):
            batch = definitions[start : start + TABLES_PER_STATEMENT]
            probes = ", ".join(f"(SELECT 1 FROM {definition.sql_name} LIMIT 1)" for definition in batch)
            (row,) = await query(f"SELECT {probes}")
            found += [definition for definition, has_rows in zip(batch, row, strict=True) if has_rows]
        return found

    async def _read_table(self, query: Query, definition: _Definition) -> Table:
        if self._tables is None and await query(
            f"SELECT 1 FROM {definition.sql_name} LIMIT 1 OFFSET {SMALL_ROWS_MAX}"
        ):
            self._large_tables[definition] = await self._newest_rows_condition(query, definition)
        condition = self._large_tables.get(definition, "1 = 1")
        if condition is None:
            return await self._sum_up(query, definition)
        columns = definition.columns
        selected = ", ".join(map(self._raw_value, columns))
        rows = await query(
            f"SELECT {selected} FROM {definition.sql_name} WHERE {condition} LIMIT {GROWN_ROWS_MAX}"
        )
        if self._protocol is WireProtocol.POSTGRESQL:
            rows = [tuple(map(_typed, row, columns, strict=False)) for row in rows]
        key = tuple(position for position, column in enumerate(columns) if column.is_key)
        references = tuple(position for position, column in enumerate(columns) if column.is_reference)
        names = tuple(column.name for column in columns)
        return Table(names, key, list(map(tuple, rows)), references=references)

    async def _newest_rows_condition(self, query: Query, definition: _Definition) -> str | None:
        if self._usual_writes is None:
            return None
        verbs = {
            verb
            for verb, _, table in (label.partition(" ") for label in self._usual_writes)
            if table == definition.name.lower()
        }
        key = [column for column in definition.columns if column.is_key]
        if len(key) != 1 or key[0].type not in _INTEGER_TYPES:
            return None if verbs else "1 = 0"
        if verbs - {"INSERT"}:
            return None
        name = self._quote(key[0].name)
        ((highest,),) = await query(f"SELECT max({name}) FROM {definition.sql_name}")
        return f"{name} > {int(_text(highest)) - SMALL_ROWS_MAX}"

    async def _sum_up(self, query: Query, definition: _Definition) -> Table:
        sums = {
            column.name: f"sum({expression})"
            for column in definition.columns
            if not column.is_key and (expression := self._summand(column))
        }
        ((size, *totals),) = await query(
            f"SELECT {', '.join(['count(*)', *sums.values()])} FROM {definition.sql_name}"
        )
        return Table(
            tuple(sums), (), [tuple(parse_number(_text(total)) for total in totals)], int(_text(size))
        )

    def _summand(self, column: _Column) -> str | None:
        name = self._quote(column.name)
        if column.type in _NUMBER_TYPES:
            return f"{name} * 1.0" if self._protocol is WireProtocol.SQLITE else name  # Integers overflow.
        if column.type in ("bool", "boolean"):
            return f"CAST({name} AS integer)"
        return f"length({name})" if column.type in _TEXT_TYPES else None

    def _raw_value(self, column: _Column) -> str:
        """Return an expression that bypasses the application's converters, which may fail or be slow."""
        name = self._quote(column.name)
        if self._protocol is WireProtocol.SQLITE:
            return f"+{name}"
        return f"{name}::text" if self._protocol is WireProtocol.POSTGRESQL else name

    def _quote(self, name: str) -> str:
        mark = "`" if self._protocol is WireProtocol.MYSQL else '"'
        return mark + name.replace(mark, mark * 2) + mark


def _text(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def _typed(value: object, column: _Column) -> object:
    return parse_number(value) if isinstance(value, str) and column.type in _NUMBER_TYPES else value
