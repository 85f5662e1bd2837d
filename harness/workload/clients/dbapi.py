"""Runs SQL transactions on a connection of any DB-API 2.0 driver (PEP 249).

A transaction that fails before its commit is sent has definitely had no effect, so it raises `Refused`.
"""

import re
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from typing import Any, NamedTuple

from cutheal.harness.workload.workload import Refused

Connection = Any
"""The DB-API defines no common base class or protocol for connections."""

Row = tuple[Any, ...]

Statement = tuple[Any, ...]
"""An SQL string with a `?` for each parameter, followed by the parameters."""


class StatementResult(NamedTuple):
    """The rows that a statement returned, and the number of rows that it changed."""

    rows: list[Row]
    changed: int


Execute = Callable[..., StatementResult]
"""Executes a statement, given its SQL string and its parameters as separate arguments."""

_PLACEHOLDERS = {"qmark": "?", "format": "%s", "numeric": ":{}", "named": ":v{}", "pyformat": "%(v{})s"}
"""The placeholder of each `paramstyle`, with `{}` in place of the parameter's number."""


@contextmanager
def transaction(connection: Connection) -> Iterator[Execute]:
    """Yield a function that executes statements in one transaction, which is committed when the block ends.

    Raises:
        Refused: The transaction failed before its commit was sent.

    """
    driver = _driver_module(connection)
    try:
        _disable_autocommit(connection)
        cursor = connection.cursor()
        if driver.__name__ == "sqlite3":
            cursor.execute("BEGIN")  # Otherwise sqlite3 would only start the transaction at the first write.

        def execute(sql: str, *parameters: object) -> StatementResult:
            cursor.execute(*_to_paramstyle(driver.paramstyle, sql, parameters))
            rows = [tuple(row) for row in cursor.fetchall()] if cursor.description else []
            return StatementResult(rows, cursor.rowcount)

        yield execute
    except driver.Error as error:
        # `FunctionClient` replaces the connection only if the refusal has a cause.
        try:
            connection.rollback()
        except driver.Error:
            raise Refused(repr(error)) from error
        raise Refused(repr(error)) from None
    connection.commit()


def query(connection: Connection, sql: str, *parameters: object) -> list[Row]:
    """Return the rows of one statement, which runs in its own transaction."""
    with transaction(connection) as execute:
        return execute(sql, *parameters).rows


def execute_all(connection: Connection, *statements: Statement, if_unchanged: str | None = None) -> None:
    """Execute statements in one transaction.

    If `if_unchanged` is given, each statement must change exactly one row. Otherwise the transaction is
    rolled back, and `Refused` is raised with that message.
    """
    with transaction(connection) as execute:
        for statement in statements:
            changed = execute(*statement).changed
            if if_unchanged is not None and changed != 1:
                connection.rollback()
                raise Refused(if_unchanged)


def _driver_module(connection: Connection) -> Any:
    """Return the DB-API module of a connection, whose class may be a subclass or live in a submodule."""
    for connection_class in type(connection).__mro__:
        module_name = connection_class.__module__
        while module_name:
            module = sys.modules.get(module_name)
            if hasattr(module, "paramstyle"):
                return module
            module_name = module_name.rpartition(".")[0]
    raise TypeError(f"SQL: expected a connection of a DB-API module, got {connection!r}")


def _to_paramstyle(
    paramstyle: str, sql: str, parameters: Sequence[object]
) -> tuple[str, tuple[object, ...] | dict[str, object]]:
    """Convert a statement with `?` placeholders, and its parameters, to a driver's `paramstyle`."""
    numbers = count(1)
    converted = re.sub(r"\?", lambda _: _PLACEHOLDERS[paramstyle].format(next(numbers)), sql)
    if paramstyle in ("named", "pyformat"):
        return converted, {f"v{number}": value for number, value in enumerate(parameters, start=1)}
    return converted, tuple(parameters)


def _disable_autocommit(connection: Connection) -> None:
    """Turn autocommit off. Depending on the driver, it is an attribute, a method or absent."""
    autocommit = getattr(connection, "autocommit", None)
    if autocommit is True:
        connection.autocommit = False
    elif callable(autocommit):
        autocommit(False)
