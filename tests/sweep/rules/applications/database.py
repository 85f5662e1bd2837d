"""An SQLite database in memory, in which each statement is a transaction."""

from sqlalchemy import create_engine, text
from sqlalchemy.exc import OperationalError
from sqlalchemy.pool import StaticPool

engine = create_engine("sqlite://", poolclass=StaticPool, connect_args={"check_same_thread": False})


def execute(sql):
    with engine.begin() as connection:
        result = connection.execute(text(sql))
        return result.fetchall() if result.returns_rows else result.rowcount


def add(table, value="'a'"):
    execute(f"INSERT INTO {table} (name) VALUES ({value})")


def try_to_add(table):
    try:
        add(table)
    except OperationalError:
        return False
    return True


def reset(*tables):
    with engine.begin() as connection:
        for table in tables:
            connection.exec_driver_sql(f"DROP TABLE IF EXISTS {table}")
            connection.exec_driver_sql(f"CREATE TABLE {table} (id INTEGER PRIMARY KEY, name TEXT)")
