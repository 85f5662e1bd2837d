"""Client functions for SQL databases, in statements that all common dialects accept.

Every operation, even a read, runs in its own transaction, because an older one could see a stale snapshot.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import groupby
from typing import Any
from zlib import crc32

from cutheal.harness.checkers.history import Json
from cutheal.harness.checkers.transactions import ISOLATIONS
from cutheal.harness.workload.clients import REGISTER_MODELS, Functions, Store
from cutheal.harness.workload.clients.dbapi import Connection, Execute, execute_all, query, transaction

INITIAL_BALANCE = 100

REINSERT_ONE_IN = 4
"""One in this many updates in a transaction also deletes and reinserts its row."""

_LIST_TABLES = ("cutheal_lists_0", "cutheal_lists_1", "cutheal_lists_2")
"""Transactions use several tables. In a single small table, all of them would lock the same index page, and
that alone would let the database detect their conflicts."""

_TEXT_COLUMNS = "k VARCHAR(99) PRIMARY KEY, v {text}"

_COLUMNS_BY_TABLE = {
    "cutheal_texts": _TEXT_COLUMNS,
    **dict.fromkeys(_LIST_TABLES, _TEXT_COLUMNS),
    "cutheal_numbers": "k VARCHAR(99) PRIMARY KEY, v BIGINT NOT NULL",
    "cutheal_elements": "k VARCHAR(99), v BIGINT",
}

_DELETE_TEXT = "DELETE FROM cutheal_texts WHERE k = ?"
_UPDATE_TEXT = "UPDATE cutheal_texts SET v = ? WHERE k = ?"
_INCREMENT = "UPDATE cutheal_numbers SET v = v + ? WHERE k = ?"


def _create_tables(connection: Connection, _keys: Sequence[str]) -> None:
    text_type = "MEDIUMTEXT" if _is_mysql(connection) else "TEXT"  # MySQL's TEXT ends at 64 KB.
    with transaction(connection) as execute:
        for table, columns in _COLUMNS_BY_TABLE.items():
            execute(f"CREATE TABLE IF NOT EXISTS {table} ({columns.format(text=text_type)})")


def _is_mysql(connection: Connection) -> bool:
    driver = type(connection).__module__.lower()
    return "mysql" in driver or "mariadb" in driver


def _create_rows(connection: Connection, keys: Sequence[str]) -> None:
    _create_tables(connection, keys)
    for table, initial_value in (("cutheal_texts", None), ("cutheal_numbers", 0)):
        existing = {key for (key,) in query(connection, f"SELECT k FROM {table}")}
        insert = f"INSERT INTO {table} VALUES (?, ?)"
        execute_all(connection, *[(insert, key, initial_value) for key in keys if key not in existing])


def _create_accounts(connection: Connection, keys: Sequence[str]) -> None:
    _create_rows(connection, keys)
    execute_all(connection, ("UPDATE cutheal_numbers SET v = ?", INITIAL_BALANCE))


def _read_all(connection: Connection, key: str, table: str = "cutheal_elements") -> list[Json]:
    return [value for (value,) in query(connection, f"SELECT v FROM {table} WHERE k = ?", key)]


def _read(connection: Connection, key: str, table: str = "cutheal_texts") -> Json:
    values = _read_all(connection, key, table)
    return values[0] if values else None


def _write(connection: Connection, key: str, value: str | None) -> None:
    execute_all(connection, (_UPDATE_TEXT, value, key), if_unchanged=f"no row for {key}")


def _replace_row(connection: Connection, key: str, value: str) -> None:
    """Write a key whether or not it has a row. Each database has its own syntax for an upsert."""
    execute_all(connection, (_DELETE_TEXT, key), ("INSERT INTO cutheal_texts VALUES (?, ?)", key, value))


def _delete_row(connection: Connection, key: str) -> None:
    execute_all(connection, (_DELETE_TEXT, key))


def _write_many(connection: Connection, _key: str, values: Mapping[str, str]) -> None:
    updates = [(_UPDATE_TEXT, value, key) for key, value in values.items()]
    execute_all(connection, *updates, if_unchanged="a key has no row")


def _compare_and_set(connection: Connection, key: str, value: Sequence[str | None]) -> None:
    old, new = value
    mismatch = f"{key} is not {old!r}"
    if old is None:
        execute_all(connection, (f"{_UPDATE_TEXT} AND v IS NULL", new, key), if_unchanged=mismatch)
    else:
        execute_all(connection, (f"{_UPDATE_TEXT} AND v = ?", new, key, old), if_unchanged=mismatch)


def _add_element(connection: Connection, key: str, value: int) -> None:
    insert = ("INSERT INTO cutheal_elements VALUES (?, ?)", key, value)
    execute_all(connection, insert, if_unchanged="nothing inserted")


def _increment(connection: Connection, key: str, value: int) -> None:
    execute_all(connection, (_INCREMENT, value, key), if_unchanged=f"no row for {key}")


def _transfer(connection: Connection, _key: str, value: Mapping[str, Any]) -> None:
    amount = value["amount"]
    debit = ("UPDATE cutheal_numbers SET v = v - ? WHERE k = ? AND v >= ?", amount, value["from"], amount)
    credit = (_INCREMENT, amount, value["to"])
    execute_all(connection, debit, credit, if_unchanged=f"{value['from']} has less than {amount}")


def _read_accounts(connection: Connection, _key: str) -> Json:
    return dict(query(connection, "SELECT k, v FROM cutheal_numbers"))


def sql_transaction(connection: Connection, _key: str, steps: Sequence[Any]) -> Json:
    """Run the steps of a transaction. A list is stored as text, with a space after each element."""
    concatenation = "CONCAT(COALESCE(v, ''), ?)" if _is_mysql(connection) else "COALESCE(v, '') || ?"
    results: list[Json] = []
    with transaction(connection) as execute:
        for (f, table), group in groupby(steps, lambda step: (step[0], _table_for(step[1]))):
            if f == "r":
                results += _read_range(execute, table, [key for _, key, _ in group])
                continue
            for _, key, value in group:
                if f == "append":
                    _upsert(execute, table, key, concatenation, f"{value} ")
                else:
                    _upsert(execute, table, key, "?", f"{value}")
                results.append([f, key, value])
    return results


def _table_for(key: str) -> str:
    return _LIST_TABLES[crc32(key.encode()) % len(_LIST_TABLES)]


def _read_range(execute: Execute, table: str, keys: Sequence[str]) -> list[Json]:
    """Read several keys with one range scan, which also covers rows that do not exist yet."""
    if len(keys) == 1:
        rows = execute(f"SELECT k, v FROM {table} WHERE k = ?", *keys).rows
    else:
        # The database's collation may sort differently than Python, so the keys are also listed explicitly.
        placeholders = ", ".join("?" * len(keys))
        condition = f"k BETWEEN ? AND ? OR k IN ({placeholders})"
        rows = execute(f"SELECT k, v FROM {table} WHERE {condition}", min(keys), max(keys), *keys).rows
    values: dict[str, str | None] = dict(rows)
    return [["r", key, _decode(values.get(key))] for key in keys]


def _upsert(execute: Execute, table: str, key: str, expression: str, text: str) -> None:
    """Update a row, or insert it if it is missing. Some updated rows are also deleted and reinserted.

    The update comes first because it locks the row at every isolation level.
    """
    if execute(f"UPDATE {table} SET v = {expression} WHERE k = ?", text, key).changed != 1:
        execute(f"INSERT INTO {table} VALUES (?, ?)", key, text)
    elif crc32(f"{key} {text}".encode()) % REINSERT_ONE_IN == 0:
        [(value,)] = execute(f"SELECT v FROM {table} WHERE k = ?", key).rows
        execute(f"DELETE FROM {table} WHERE k = ?", key)
        execute(f"INSERT INTO {table} VALUES (?, ?)", key, value)


def _decode(text: str | None) -> Json:
    """Return a list if the text ends with a space, and otherwise the text itself."""
    return text.split() if text and text.endswith(" ") else text


_REGISTER: Functions = {
    "setup": _create_rows,
    "read": _read,
    "write": _write,
    "write_many": _write_many,
    "cas": _compare_and_set,
    "delete": partial(_write, value=None),
}

SQL: Store = {
    **dict.fromkeys(REGISTER_MODELS, _REGISTER),
    "eventual": {"setup": _create_tables, "read": _read, "write": _replace_row, "delete": _delete_row},
    **{isolation: {"setup": _create_tables, "txn": sql_transaction} for isolation in ISOLATIONS},
    "set": {"setup": _create_rows, "add": _add_element, "read": _read_all},
    "counter": {"setup": _create_rows, "add": _increment, "read": partial(_read, table="cutheal_numbers")},
    "bank": {"setup": _create_accounts, "transfer": _transfer, "read": _read_accounts},
}
"""The store for connections of any DB-API driver, such as psycopg. Its table names start with `cutheal_`.

Example:
    with cluster.check("serializable", SQL):
        ...
"""
