"""Private Redis and PostgreSQL servers for the sample project."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import START_REAL_S, wait_for
from tests.doubles.bound import bound

NOBODY = 65534
TABLES = ("orders (id int)", "order_lines (id int)", "visits (id int)", "payments (id text PRIMARY KEY)")


@contextmanager
def running_redis() -> Iterator[int]:
    """Yield the port of an empty Redis server."""
    redis = pytest.importorskip("redis")
    if shutil.which("redis-server") is None:
        pytest.skip("Redis is not installed: apt-get install redis-server")
    with Reservations() as ports:
        port = int(ports.reserve(1)[0].rpartition(":")[2])
        command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
        with subprocess.Popen(bound(command), stdout=subprocess.DEVNULL) as server:
            try:
                with redis.Redis(port=port) as client:
                    wait_for("Redis", client.ping, bool, START_REAL_S, tolerate=(redis.ConnectionError,))
                yield port
            finally:
                server.kill()


@contextmanager
def running_postgresql() -> Iterator[int]:
    """Yield the port of a PostgreSQL server that has the project's tables."""
    psycopg = pytest.importorskip("psycopg")
    directories = [*map(str, Path("/usr/lib/postgresql").glob("*/bin")), os.environ["PATH"]]
    initdb = shutil.which("initdb", path=os.pathsep.join(directories))
    if initdb is None:
        pytest.skip("PostgreSQL is not installed: apt-get install postgresql")
    user = {"user": NOBODY, "group": NOBODY} if os.getuid() == 0 else {}  # It refuses to run as root.
    with tempfile.TemporaryDirectory(dir="/tmp") as directory, Reservations() as ports:
        if user:
            os.chown(directory, NOBODY, NOBODY)
        port = int(ports.reserve(1)[0].rpartition(":")[2])
        quietly = {"cwd": directory, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, **user}
        subprocess.run([initdb, "-D", "data", "-U", "postgres", "-A", "trust", "-N"], check=True, **quietly)
        command = [str(Path(initdb).with_name("postgres")), "-D", "data", "-F", "-k", "", "-h", "127.0.0.1"]
        with subprocess.Popen(bound([*command, "-p", str(port)]), **quietly) as server:
            try:
                with wait_for(
                    "PostgreSQL",
                    lambda: psycopg.connect(host="127.0.0.1", port=port, user="postgres"),
                    bool,
                    START_REAL_S,
                    tolerate=(psycopg.OperationalError,),
                ) as connection:
                    for table in TABLES:
                        connection.execute(f"CREATE TABLE {table}")
                yield port
            finally:
                server.send_signal(signal.SIGQUIT)  # A killed server would leak its shared memory.
