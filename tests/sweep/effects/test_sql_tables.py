"""What the reader of SQL tables learns from real databases."""

import sqlite3
from contextlib import closing

import pytest

from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.effects.comparison import compare
from cutheal.harness.sweep.effects.phrases import describe, describe_excess
from cutheal.harness.sweep.effects.sql_tables import SMALL_ROWS_MAX, TableReader
from cutheal.harness.sweep.in_process.calling import run_blocking
from cutheal.harness.sweep.in_process.side_connections import fetch_all

MILLION_ROWS = """
    INSERT INTO stock
    WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 1000000)
    SELECT n, 0, NULL FROM numbers
"""


class Database:
    def __init__(self, protocol, connection):
        self.protocol, self.connection, self.fetched_rows = protocol, connection, 0

    def execute(self, *statements):
        for statement in statements:
            fetch_all(self.connection, statement)

    def effect_of(self, *statements, usual_writes=None):
        reader = TableReader(self.protocol, usual_writes)
        run_blocking(reader.read(self._query))
        self.execute(*statements)
        return run_blocking(reader.read(self._query))

    async def _query(self, sql):
        assert sql.lstrip().startswith("SELECT")
        rows = fetch_all(self.connection, sql)
        self.fetched_rows += len(rows)
        return rows


@pytest.fixture(params=[WireProtocol.SQLITE, WireProtocol.POSTGRESQL])
def database(request):
    if request.param is WireProtocol.SQLITE:
        connection = sqlite3.connect(":memory:")
    else:
        port = request.getfixturevalue("shop_postgresql_port")
        connection = pytest.importorskip("psycopg").connect(host="127.0.0.1", port=port, user="postgres")
    with closing(connection):  # Nothing is committed.
        database = Database(request.param, connection)
        database.execute("CREATE TABLE stock (id integer PRIMARY KEY, n integer, seen timestamp)")
        yield database


def test_rows_are_matched_by_their_primary_key(database):
    database.execute("INSERT INTO stock VALUES (1, 0, NULL), (2, 0, NULL)")
    effect = database.effect_of("DELETE FROM stock WHERE id = 1", "INSERT INTO stock VALUES (3, 0, NULL)")
    assert {change.label: count for change, count in effect.items() if change.is_countable} == {
        "DELETE stock": 1,
        "INSERT stock": 1,
    }


@pytest.mark.parametrize(
    ("statement", "is_duplicate"),
    [("UPDATE stock SET n = coalesce(n, 0) + 1", True), ("UPDATE stock SET n = 1", False)],
)
def test_a_repeated_update_is_excess_only_if_it_changes_the_result(database, statement, is_duplicate):
    database.execute("INSERT INTO stock VALUES (1, 0, NULL)")
    once = database.effect_of(statement)
    database.execute("UPDATE stock SET n = 0")
    comparison = compare(database.effect_of(statement, statement), [once])
    assert bool(comparison.excess) is is_duplicate
    assert [change for change in comparison.missing if change.is_countable] == []


def test_a_timestamp_is_a_value_like_any_other(database):
    database.execute("INSERT INTO stock VALUES (1, 0, '2020-01-01 10:00:00')")
    assert "seen" in describe(database.effect_of("UPDATE stock SET seen = '2020-01-01 10:00:01'"))


def test_only_a_declared_foreign_key_has_values_that_do_not_count(database):
    database.execute(
        "CREATE TABLE moves (stock integer REFERENCES stock, other_id integer)",
        "INSERT INTO stock VALUES (1, 0, NULL), (2, 0, NULL)",
    )
    first, second = (database.effect_of(f"INSERT INTO moves VALUES ({n}, {n})") for n in (1, 2))
    assert {change.column for change in compare(second, [first]).missing} == {"other_id"}


@pytest.mark.slow
def test_changes_to_a_million_rows_are_seen_without_fetching_them(database):
    database.execute(MILLION_ROWS)
    increment = "UPDATE stock SET n = n + 1 WHERE id = 5"
    once = database.effect_of(increment, usual_writes=["UPDATE stock"])
    twice = database.effect_of(increment, increment, usual_writes=["UPDATE stock"])
    assert "stock.n" in describe_excess(compare(twice, [once]))
    inserted = database.effect_of(
        "INSERT INTO stock VALUES (1000001, 0, NULL)", usual_writes=["INSERT stock"]
    )
    assert [change.label for change in inserted if change.is_countable] == ["INSERT stock"]
    assert database.fetched_rows < 3 * SMALL_ROWS_MAX
