"""PostgreSQL with a synchronous standby: a commit blocks for as long as the two are partitioned.

Copy this file as it is. It needs `apt install postgresql` and `pip install "psycopg[binary]"`.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal import SQL
from cutheal.systems import Postgres

psycopg = pytest.importorskip("psycopg", reason='no psycopg (pip install "psycopg[binary]")')

SETTINGS = {
    "synchronous_standby_names": "*",
    "synchronous_commit": "remote_apply",
    "wal_retrieve_retry_interval": "100ms",
}


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    """Start the primary and the standby once for all tests, each of which uses its own tables."""
    return cluster_factory_module(program=Postgres(settings=SETTINGS))


def execute(cluster, statement):
    with psycopg.connect(cluster.url, autocommit=True) as connection:
        connection.execute(statement)


def test_a_commit_blocks_until_the_standby_is_reachable(cluster):
    """The commit is neither lost nor acknowledged early: the standby has it when the client returns."""
    primary, standby = cluster.nodes
    execute(cluster, "CREATE TABLE items (id int)")
    with ThreadPoolExecutor() as client:
        with cluster.partition([primary], [standby]):
            commit = client.submit(execute, cluster, "INSERT INTO items VALUES (1)")
            waiting = "SELECT query FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
            cluster.wait_until(
                lambda: primary.api.value(waiting), "INSERT INTO items VALUES (1)", within_s=10
            )
            assert standby.api.query("SELECT id FROM items") == []
            assert not commit.done()
        commit.result(timeout=30)
    assert standby.api.query("SELECT id FROM items") == [("1",)]


@pytest.mark.parametrize("model", ["bank", "strict-serializable"])
def test_transactions_stay_serializable_during_a_partition(cluster, model):
    primary, standby = cluster.nodes

    def connect(node):
        connection = psycopg.connect(host=node.host, port=node.port, user="postgres", connect_timeout=2)
        connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        return connection

    with cluster.check(model, SQL, nodes=[primary], connect=connect) as clients:
        with cluster.partition([primary], [standby]):
            cluster.run_for(1)
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count > 200, within_s=600)


def test_a_killed_primary_recovers_its_commits_and_resumes_replication(cluster):
    primary, standby = cluster.nodes
    execute(cluster, "CREATE TABLE invoices AS SELECT 1 AS id")
    primary.kill()
    assert standby.api.query("SELECT id FROM invoices") == [("1",)]
    primary.restart()
    execute(cluster, "INSERT INTO invoices VALUES (2)")
    assert standby.api.query("SELECT id FROM invoices") == [("1",), ("2",)]
