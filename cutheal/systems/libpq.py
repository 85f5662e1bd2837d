"""Connects with psycopg, whatever the PG* variables of this process say.

The application in the same process relies on those variables, so they are overridden instead of removed.
"""

import os
import re
import socket
from contextlib import suppress
from threading import Lock, Timer
from typing import Any

from cutheal import NodePlan

IMPLICIT_DEFAULTS = {
    "sslcertmode": "allow",
    "min_protocol_version": "3.0",
    "max_protocol_version": "3.0",
    "keepalives": "1",
    "keepalives_idle": "7200",
    "keepalives_interval": "75",
    "keepalives_count": "9",
    "tcp_user_timeout": "0",
}
"""The options for which libpq lists no default, but does not take an empty value either."""

WITHOUT_OPTION = ("PGSERVICE", "PGTZ", "PGDATESTYLE", "PGGEQO")
"""No option switches these off. They do no harm unless they are invalid."""
INVALID = re.compile(r"service|TimeZone|DateStyle|geqo")

RESPONSE_WITHIN_REAL_S = 2.0

_HIDING = Lock()


def connect(psycopg: Any, node: NodePlan, password: str | None, database: str) -> Any:
    """Return a connection to one node."""
    options = _defaults(psycopg) | {
        "host": node.host,
        "hostaddr": node.host,
        "port": node.port,
        "user": "postgres",
        "password": password,
        "dbname": database,
        "connect_timeout": 2,
        "sslmode": "disable",
        "gssencmode": "disable",
    }
    try:
        return psycopg.connect(**options)
    except psycopg.OperationalError as error:
        if not INVALID.search(str(error)):
            raise
    with _HIDING:  # The application cannot connect with these either, so it does not miss them.
        try:
            for name in WITHOUT_OPTION:
                os.unsetenv(name)
            return psycopg.connect(**options)
        finally:
            for name in os.environ.keys() & WITHOUT_OPTION:
                os.putenv(name, os.environ[name])


def connect_with_timeout(psycopg: Any, node: NodePlan, password: str | None, database: str) -> Any:
    """Like `connect`, but the connection breaks if the server leaves a request unanswered.

    No setting of the server does that. A paused server runs no timer, and a commit that is canceled while it
    waits for a standby reports success.
    """
    connection = connect(psycopg, node, password, database)
    wait = connection.wait

    def wait_with_timeout(*arguments: Any, **keywords: Any) -> Any:
        with socket.socket(fileno=os.dup(connection.fileno())) as duplicate:
            timer = Timer(RESPONSE_WITHIN_REAL_S, _hang_up, [duplicate])
            timer.start()
            try:
                return wait(*arguments, **keywords)
            finally:
                timer.cancel()

    connection.wait = wait_with_timeout
    return connection


def _hang_up(connection: socket.socket) -> None:
    with suppress(OSError):  # The response may just have come.
        connection.shutdown(socket.SHUT_RDWR)


def _defaults(psycopg: Any) -> dict[str, Any]:
    """Return libpq's own default for each option that a variable or a service file has changed."""
    changed = {
        option.keyword.decode(): (option.compiled or b"").decode()
        for option in psycopg.pq.Conninfo.get_defaults()
        if option.val != option.compiled and not option.keyword.startswith(b"service")
    }
    return {name: default or IMPLICIT_DEFAULTS.get(name, "") for name, default in changed.items()}
