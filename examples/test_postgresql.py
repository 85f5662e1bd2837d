"""PostgreSQL with a synchronous standby: a commit blocks for as long as the two are partitioned.

Copy this file as it is. It needs PostgreSQL and `pip install "psycopg[binary]"`. PostgreSQL refuses to run as
root, so under root the servers run as `postgres`.
"""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from cutheal import SQL, Command, ExternalProgram

psycopg = pytest.importorskip("psycopg", reason='no psycopg (pip install "psycopg[binary]")')

# Debian and Ubuntu do not put the servers on PATH.
DIRECTORIES = [*map(str, Path("/usr/lib/postgresql").glob("*/bin")), *os.environ["PATH"].split(":")]
if not any(Path(directory, "initdb").exists() for directory in DIRECTORIES):
    pytest.skip("no PostgreSQL (apt install postgresql)", allow_module_level=True)

SERVE = "exec postgres -D data -h {host} -p {port} -c unix_socket_directories= -c fsync=off"
PRIMARY = f"""
[ -e data ] || initdb -D data -U postgres --auth trust --no-sync
{SERVE} -c synchronous_standby_names='*' -c synchronous_commit=remote_apply -c wal_sender_timeout=2s
"""
STANDBY = f"""
until [ -e data ] || pg_basebackup -D data -R -N -c fast -d '
    host={{links[primary].host}} port={{links[primary].port}} user=postgres'; do sleep 0.1; done
{SERVE} -c wal_receiver_timeout=2s -c wal_retrieve_retry_interval=100ms
"""


class Client:
    def __init__(self, host, port):
        self._server = f"host={host} port={port} user=postgres connect_timeout=2"

    def query(self, statement):
        with psycopg.connect(self._server, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def close(self):
        """Do nothing, because each query has its own connection."""


def postgresql(script, ready):
    return ExternalProgram(
        Command(["sh", "-c", script], env={"PATH": ":".join(DIRECTORIES)}, user="postgres"),
        ready=lambda api: bool(api.query(ready)),
        connect=lambda node: Client(node.host, node.port),
        probe=lambda address: Client(*address).query("SELECT 1"),
        no_answer=(psycopg.OperationalError,),
        boot_real_s=60,
    )


NODES = {
    "primary": postgresql(PRIMARY, ready="SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"),
    "standby": postgresql(STANDBY, ready="SELECT 1"),
}


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    """Start the primary and the standby once for all tests, each of which uses its own tables.

    The servers are shut down gracefully, because a killed PostgreSQL leaks shared memory.
    """
    started = cluster_factory_module(nodes=NODES)
    yield started
    for server in started.nodes:
        server.terminate()


def test_a_commit_blocks_until_the_standby_is_reachable(cluster):
    """The commit is neither lost nor acknowledged early: the standby has it when the client returns."""
    primary, standby = cluster.nodes
    primary.api.query("CREATE TABLE items (id int)")
    with ThreadPoolExecutor() as client:
        with cluster.partition([primary], [standby]):
            commit = client.submit(primary.api.query, "INSERT INTO items VALUES (1)")
            waiting = "SELECT query FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
            cluster.wait_until(
                lambda: primary.api.query(waiting), [("INSERT INTO items VALUES (1)",)], within_s=10
            )
            assert standby.api.query("SELECT id FROM items") == []
            assert not commit.done()
        commit.result(timeout=30)
    assert standby.api.query("SELECT id FROM items") == [(1,)]


@pytest.mark.parametrize("model", ["bank", "strict-serializable"])
def test_transactions_stay_serializable_during_a_partition(cluster, model):
    """The clients request the isolation level SERIALIZABLE."""
    primary, standby = cluster.nodes

    def connect(node):
        connection = psycopg.connect(host=node.host, port=node.port, user="postgres", connect_timeout=2)
        connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        return connection

    with cluster.check(model, SQL, nodes=[primary], connect=connect) as clients:
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count > 100, within_s=600)
        with cluster.partition([primary], [standby]):
            cluster.run_for(5)
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count > 200, within_s=600)


def test_a_killed_primary_recovers_its_commits_and_resumes_replication(cluster):
    """PostgreSQL refuses to start if any of its old processes has survived the kill."""
    primary, standby = cluster.nodes
    primary.api.query("CREATE TABLE invoices AS SELECT 1 AS id")
    primary.kill()
    assert standby.api.query("SELECT id FROM invoices") == [(1,)]
    primary.restart()
    primary.api.query("INSERT INTO invoices VALUES (2)")
    assert standby.api.query("SELECT id FROM invoices") == [(1,), (2,)]
