"""The label and the effect of SQL statements."""

import pytest

from cutheal.harness.network.protocols.commands import CommandEffect
from cutheal.harness.network.protocols.sql import SQL_BYTES_KEPT, sql_commands

POSTGRESQL = {
    'SELECT "a"."id" FROM "public"."a" WHERE x = 1 FOR UPDATE': "SELECT public.a: read",
    "/* INSERT */ -- DELETE\n (select count(*) from a)": "SELECT a: read",
    "SELECT EXTRACT(year FROM created), trim(both FROM name) FROM a": "SELECT a: read",
    "SELECT nextval('ids')": "SELECT nextval(): unknown",
    "SELECT 'from secret'": "SELECT: read",
    "SELECT $x$ from secret; $x$, E'\\' from secret'": "SELECT: read",
    "INSERT INTO a VALUES ('on conflict')": "INSERT a: write",
    "INSERT INTO a VALUES (1) ON CONFLICT DO NOTHING": "INSERT a: write",
    "INSERT INTO a VALUES (1) ON CONFLICT (k) DO UPDATE SET n = excluded.n + 1": "INSERT a: write",
    "INSERT INTO a VALUES (1) ON CONFLICT (id) DO UPDATE SET n = a.n + 1": "INSERT a: write",
    "UPDATE a SET n = $1 WHERE id = $2": "UPDATE a: write",
    'UPDATE "a" SET "n" = ("a"."n" - 1) WHERE id = 1 AND n > 0': "UPDATE a: write",
    "UPDATE a SET n = 1 + n": "UPDATE a: write",
    "UPDATE a SET version = version + 1 WHERE id = 1 AND version = 4": "UPDATE a: write",
    "WITH old AS (SELECT 1 FROM b FOR UPDATE) DELETE FROM a": "DELETE a: write",
    "WITH new AS (INSERT INTO a VALUES (1) RETURNING id) SELECT 1": "INSERT a: write",
    "START TRANSACTION; END;": "BEGIN: control, COMMIT: control",
    "ROLLBACK TO SAVEPOINT a": "ROLLBACK TO: control",
    "CALL pay(1)": "CALL: unknown",
    " ; ": "EMPTY: control",
}
MYSQL = {
    'SELECT "from secret" # from secret': "SELECT: read",
    "INSERT `a` VALUES ('\\'; DROP TABLE a')": "INSERT a: write",
    "INSERT IGNORE INTO a VALUES (1)": "INSERT a: write",
    "INSERT INTO a SET n = 1 ON DUPLICATE KEY UPDATE n = n + 1": "INSERT a: write",
}


@pytest.mark.parametrize(("sql", "expected"), [*POSTGRESQL.items(), *MYSQL.items()])
def test_statement_is_classified(sql, expected):
    commands = sql_commands(sql.encode(), b"", is_mysql=sql in MYSQL)
    assert ", ".join(f"{command.label}: {command.effect.name.lower()}" for command in commands) == expected


@pytest.mark.parametrize(
    ("start", "label", "effect"),
    [
        (b"INSERT INTO a VALUES ('", "INSERT a", CommandEffect.WRITE),
        (b"SELECT n FROM a WHERE n IN ('", "SELECT a", CommandEffect.UNKNOWN),
    ],
)
def test_statement_whose_end_was_not_kept_may_write(start, label, effect):
    sql = start + b"from secret; " * SQL_BYTES_KEPT
    (command,) = sql_commands(sql[:SQL_BYTES_KEPT], b"", is_mysql=False)
    assert (command.label, command.effect) == (label, effect)
