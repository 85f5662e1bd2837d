"""A replication check uses the clients that a test or a subclass has prepared for it."""

from dataclasses import replace

import pytest

from cutheal import SQL, NotInstalled
from cutheal.systems import Galera, Postgres, Redis
from tests.systems.contract import require

pytestmark = pytest.mark.timeout(300)

DURABLE = {"appendonly": True}
HASH = {
    "write": lambda client, key, value: client.hset("settings", key, value),
    "delete": lambda client, key: client.hdel("settings", key),
    "read": lambda client, key: client.hget("settings", key),
}


def check(cluster, *store, **arguments):
    briefly = {"nodes": cluster.nodes[:1], "for_s": 0.5, "stories": ["create", "delete"]}
    assert cluster.check_replication("no_fault", *store, **briefly, **arguments).verdict == "passed"


def answers_to(query, cluster):
    """Return the rows that a query gives on the connections of the test's own `read`."""
    rows = set()

    def read(connection, key):
        with connection.cursor() as cursor:
            cursor.execute(query)
            rows.add(cursor.fetchone())
        return SQL["eventual"]["read"](connection, key)

    check(cluster, SQL, read=read)
    return rows


class PostgresWithOwnSession(Postgres):
    def clients(self):
        inherited = super().clients()

        def connect(node):
            connection = inherited.connect(node)
            connection.execute("SET application_name = 'shop'")
            connection.commit()
            return connection

        return replace(inherited, connect=connect)


@pytest.mark.slow
def test_own_functions_get_the_connection_of_a_subclass(cluster_factory):
    cluster = cluster_factory(program=require(PostgresWithOwnSession(nodes=3)))
    assert answers_to("SHOW application_name", cluster) == {("shop",)}


class PostgresWithOwnSchema(Postgres):
    def clients(self):
        inherited = super().clients()

        def connect(node):
            connection = inherited.connect(node)
            connection.execute("SET search_path = shop")
            connection.commit()
            return connection

        return replace(inherited, connect=connect, store=SQL)


@pytest.mark.slow
def test_the_usual_store_of_a_subclass_gets_its_connection(cluster_factory):
    cluster = cluster_factory(program=require(PostgresWithOwnSchema(nodes=3)))
    cluster["pg1"].api.query("CREATE SCHEMA shop")
    check(cluster)
    assert int(cluster["pg1"].api.value("SELECT count(*) FROM pg_tables WHERE schemaname = 'shop'")) > 0


@pytest.mark.slow
def test_own_functions_on_galera_get_reads_that_wait(cluster_factory):
    cluster = cluster_factory(program=require(Galera()))
    assert answers_to("SELECT @@wsrep_sync_wait, @@wsrep_dirty_reads", cluster) == {(1, 0)}


@pytest.mark.slow
def test_a_setup_on_postgres_may_take_longer_than_a_write(cluster_factory):
    def migrate(connection, keys):
        connection.execute("SELECT pg_sleep(3)")
        SQL["eventual"]["setup"](connection, keys)

    check(cluster_factory(program=require(Postgres(nodes=3))), SQL, setup=migrate)


class RedisWithHash(Redis):
    def clients(self):
        return replace(super().clients(), store={"eventual": HASH})


def test_a_check_uses_the_store_of_a_subclass(cluster_factory):
    cluster = cluster_factory(program=require(RedisWithHash(nodes=3, settings=DURABLE)))
    check(cluster)
    assert int(cluster["redis3"].api.call("HLEN", "settings")) > 0


class RedisWithoutClients(Redis):
    def clients(self):
        raise NotInstalled("redis is missing")


def test_a_test_with_its_own_clients_does_not_need_the_library_of_the_system(cluster_factory):
    cluster = cluster_factory(program=require(RedisWithoutClients(nodes=3, settings=DURABLE)))
    check(cluster, connect=Redis().clients().connect, **HASH)
