"""PostgreSQL 12.2 allows write skew at the serializable level. These tests pass with PostgreSQL 15."""

import pytest

from cutheal import SQL, WorkloadPlan
from cutheal.systems import Postgres

psycopg = pytest.importorskip("psycopg")

# The bug needs many transactions, and no disk.
OLD_POSTGRES = Postgres(nodes=1, settings={"fsync": False}, bin_dir="/opt/postgresql-12.2/bin")

pytestmark = pytest.mark.cluster(program=OLD_POSTGRES)


def connect(node):
    connection = psycopg.connect(f"host={node.host} port={node.port} user=postgres")
    connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
    return connection


def test_serializable_under_load(cluster):
    plan = WorkloadPlan(clients=10, keys=["a", "b", "c", "d"], key_appends=4)
    clients = cluster.check("serializable", SQL, plan=plan, connect=connect)
    with clients, cluster.nemesis(for_s=20, dwell_s=1, faults=["pause"]):
        pass


def test_write_skew_is_rejected(cluster):
    """The order of events that PostgreSQL's developers described when they fixed the bug in 12.4."""
    server = cluster["pg1"]
    server.api.query("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY, n int)")
    with connect(server) as first, connect(server) as second, connect(server) as third:
        first.execute("SELECT * FROM a WHERE id = 1")
        second.execute("INSERT INTO a VALUES (1)")
        first.execute("INSERT INTO b VALUES (1, 0)")
        first.commit()
        third.execute("UPDATE b SET n = 1 WHERE id = 1")

        def read_and_commit():
            second.execute("SELECT * FROM b WHERE id = 1")
            second.commit()

        with pytest.raises(psycopg.errors.SerializationFailure):
            read_and_commit()
