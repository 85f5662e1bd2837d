"""Patroni with etcd: a failover loses acknowledged commits, unless `synchronous_mode` is on.

Copy this file as it is. It needs `apt install patroni python3-etcd etcd-server postgresql` and
`pip install "psycopg[binary]"`.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal.systems import Patroni

psycopg = pytest.importorskip("psycopg", reason='no psycopg (pip install "psycopg[binary]")')


@pytest.mark.parametrize("synchronous_mode", [False, True], ids=["asynchronous", "synchronous"])
def test_a_failover_loses_a_commit_unless_replication_is_synchronous(cluster_factory, synchronous_mode):
    cluster = cluster_factory(program=Patroni(settings={"synchronous_mode": synchronous_mode}))
    primary = cluster.leader()
    standby = cluster["pg2" if primary.name == "pg1" else "pg1"]
    with psycopg.connect(cluster.url, autocommit=True) as connection:
        connection.execute("CREATE TABLE orders AS SELECT 1 AS id")
        cluster.wait_ready(within_s=180)  # The standby has the table.
        with ThreadPoolExecutor() as client, cluster.isolate(primary):
            commit = client.submit(connection.execute, "INSERT INTO orders VALUES (2)")
            cluster.wait_leader(within_s=180, among=[standby])
            error = commit.exception(timeout=120)  # A waiting commit ends when Patroni demotes the primary.
    standby.api.query("INSERT INTO orders VALUES (3)")

    # The old primary is rewound, so no member has order 2. What differs is what its client was told.
    orders = "SELECT id FROM orders ORDER BY id"
    cluster.wait_until(lambda: primary.api.query(orders), [("1",), ("3",)], within_s=180)
    if synchronous_mode:
        assert isinstance(error, psycopg.OperationalError)
    else:
        assert error is None
