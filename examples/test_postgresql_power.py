"""PostgreSQL after a power loss: `synchronous_commit=off` loses committed rows, and `on` loses none.

Copy this file as it is. It needs PostgreSQL and `pip install "psycopg[binary]"`. PostgreSQL refuses to run as
root, so under root the server runs as `postgres`.
"""

import os
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram

psycopg = pytest.importorskip("psycopg", reason='no psycopg (pip install "psycopg[binary]")')

# Debian and Ubuntu do not put the servers on PATH.
DIRECTORIES = [*map(str, Path("/usr/lib/postgresql").glob("*/bin")), *os.environ["PATH"].split(":")]
if not any(Path(directory, "initdb").exists() for directory in DIRECTORIES):
    pytest.skip("no PostgreSQL (apt install postgresql)", allow_module_level=True)

SERVE = """
if [ ! -e data/PG_VERSION ]; then
    initdb -D data -U postgres --auth trust
    echo 'host all all all trust' >> data/pg_hba.conf
    sync data/pg_hba.conf
fi
exec postgres -D data -h '*' -c unix_socket_directories=
"""

POSTGRESQL = ExternalProgram(
    # A killed PostgreSQL leaks its shared memory, unless it has a namespace of its own.
    Command(["sh", "-c", SERVE], netns=True, port=5432, env={"PATH": ":".join(DIRECTORIES)}, user="postgres"),
    ready=lambda query: bool(query("SELECT 1")),
    connect=lambda node: lambda statement: execute(node, statement),
    no_answer=(psycopg.OperationalError,),
    boot_real_s=60,
)


def execute(node, statement):
    server = f"host={node.host} port={node.port} user=postgres connect_timeout=2"
    with psycopg.connect(server, autocommit=True) as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else []


def rows_lost(server, synchronous_commit):
    """Insert rows, cause a power loss, and return how many of the committed rows are gone."""
    server.api("CREATE TABLE IF NOT EXISTS items (id serial)")
    ((before,),) = server.api("SELECT count(*) FROM items")
    for _ in range(20):
        server.api(f"SET synchronous_commit = {synchronous_commit}; INSERT INTO items DEFAULT VALUES")
    server.lose_power()
    server.restart()
    ((after,),) = server.api("SELECT count(*) FROM items")
    return before + 20 - after


@pytest.mark.cluster(program=POSTGRESQL, nodes=1, disk=True)
def test_only_synchronous_commits_survive_a_power_loss(cluster):
    """An asynchronous commit is flushed soon afterwards, so the test repeats until it loses one."""
    assert rows_lost(cluster["s1"], "on") == 0
    cluster.wait_until(lambda: rows_lost(cluster["s1"], "off"), bool, within_s=60)
