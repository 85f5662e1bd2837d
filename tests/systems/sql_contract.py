"""The further promise of the SQL systems: they run an ordinary application's schema, as its own user."""

from contextlib import closing, contextmanager
from datetime import datetime
from typing import ClassVar

import pytest
import sqlalchemy

from tests.systems.contract import within_s

NAME = "École Łódź 東京 🙂"
NOON_UTC_IN_WARSAW = datetime.fromisoformat("2024-07-01 14:00")


class SqlSchema:
    """A mixin for `Contract`. In the statements, `{n}` is the number of the migration."""

    driver: ClassVar[str]
    migration: ClassVar[tuple[str, ...]]
    report: ClassVar[str]

    @contextmanager
    def session(self, cluster, node):
        url = sqlalchemy.make_url(cluster.primary_url).set(self.driver, host=node.host, port=node.port)
        with closing(sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool).connect()) as connection:
            try:
                yield lambda statement: connection.execute(sqlalchemy.text(statement))
            finally:
                connection.invalidate()  # A rollback would fail if the server is gone.

    def migrate(self, execute, number):
        for statement in self.migration:
            execute(statement.format(n=number))
        execute("COMMIT")

    def insert_and_report(self, execute, number, row):
        execute(f"INSERT INTO users{number} VALUES ({row}, '  {NAME}  ')")
        execute(f"INSERT INTO orders{number} VALUES ({row}, '{NAME}')")
        found = execute(f"{self.report.format(n=number)} AND u.id = {row} AND o.id = {row}").all()
        assert found == [(f"Hello, {NAME}", NOON_UTC_IN_WARSAW)]

    def test_an_ordinary_schema_works_before_and_after_a_failover(self, cluster):
        old = self.target(cluster)
        with self.session(cluster, old) as execute, self.session(cluster, old) as left_open:
            self.migrate(execute, 1)
            self.insert_and_report(left_open, 1, row=1)  # The first use of a table locks its schema in MySQL.
            self.insert_and_report(execute, 1, row=2)
            execute("COMMIT")
            self.system.write(old, [], None)
            assert left_open("SELECT id FROM users1 WHERE id = 1").all() == [(1,)]
            old, new = self.fail_over(cluster)
        with self.session(cluster, new) as execute, self.session(cluster, new) as left_open:
            assert execute("SELECT * FROM users1").all() == [(2, NAME)]
            self.insert_and_report(execute, 1, row=3)
            self.migrate(execute, 2)
            self.insert_and_report(left_open, 2, row=1)
            old.restart()
            cluster.wait_ready(within_s=within_s(cluster))
            left_open("COMMIT")
        assert old.api.value("SELECT name FROM users1 WHERE id = 3") == NAME
        if self.has_leader:
            with (
                self.session(cluster, old) as execute,
                pytest.raises(sqlalchemy.exc.DBAPIError, match=r"read.only"),
            ):
                execute("DELETE FROM users1")


class MySqlSchema(SqlSchema):
    driver = "mysql+pymysql"
    migration = (
        "CREATE TABLE users{n} (id int PRIMARY KEY, name varchar(50))",
        "CREATE TABLE orders{n} (id int PRIMARY KEY, name varchar(50)) DEFAULT CHARSET=utf8mb4",
        "CREATE TRIGGER tidy{n} BEFORE INSERT ON users{n} FOR EACH ROW SET NEW.name = trim(NEW.name)",
        "CREATE FUNCTION greet{n}(name text) RETURNS text RETURN concat('Hello, ', name)",
    )
    report = (
        "SELECT greet{n}(name), CONVERT_TZ('2024-07-01 12:00', 'UTC', 'Europe/Warsaw') "
        "FROM users{n} u JOIN orders{n} o USING (name) WHERE name LIKE 'école%'"
    )


class PostgresSchema(SqlSchema):
    driver = "postgresql+psycopg"
    migration = (
        "CREATE TABLE users{n} (id int PRIMARY KEY, name varchar(50))",
        "CREATE TABLE orders{n} (id int PRIMARY KEY, name varchar(50))",
        "CREATE FUNCTION tidy{n}() RETURNS trigger AS 'BEGIN NEW.name = trim(NEW.name); RETURN NEW; END' "
        "LANGUAGE plpgsql",
        "CREATE TRIGGER tidy BEFORE INSERT ON users{n} FOR EACH ROW EXECUTE FUNCTION tidy{n}()",
        "CREATE FUNCTION greet{n}(name text) RETURNS text AS $$ SELECT 'Hello, ' || name $$ LANGUAGE sql",
    )
    report = (
        "SELECT greet{n}(name), timestamptz '2024-07-01 12:00Z' AT TIME ZONE 'Europe/Warsaw' "
        "FROM users{n} u JOIN orders{n} o USING (name) WHERE name ILIKE 'école%'"
    )
