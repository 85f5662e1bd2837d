"""A verdict is decided by what the server holds, whatever the request looks like."""

import pytest

from tests.sweep.sample_project import PytestRun, SampleProject

pytestmark = pytest.mark.takes_long

SQL = """
import os, psycopg2

def connect():
    connection = psycopg2.connect(host="127.0.0.1", port=os.environ["SHOP_POSTGRESQL_PORT"], user="postgres")
    connection.autocommit = True
    return connection

def retried(*statements):
    for _ in range(2):
        connection = connect()
        try:
            for statement in statements:
                connection.cursor().execute(statement)
            return
        except psycopg2.Error:
            continue
        finally:
            connection.close()

def buggy_coalesce(): retried("UPDATE own.stock SET n = coalesce(n, 0) + 1")
def buggy_upsert(): retried("INSERT INTO own.events (body) VALUES ('x') ON CONFLICT DO NOTHING")
def buggy_pop(): retried("DELETE FROM own.jobs WHERE id = (SELECT min(id) FROM own.jobs)")
def buggy_function(): retried("SELECT n, own.charge() FROM own.stock")
def correct_merge(): retried("UPDATE own.stock SET tags = tags || jsonb_build_object('a', 1)")
def correct_rebuild():
    retried("DROP TABLE IF EXISTS own.sums", "CREATE TABLE own.sums (n int)",
        "INSERT INTO own.sums VALUES (1)")

def prepare():
    connection = connect()
    connection.cursor().execute('''
        DROP SCHEMA IF EXISTS own CASCADE; CREATE SCHEMA own;
        CREATE TABLE own.stock AS SELECT 10 AS n, '{}'::jsonb AS tags;
        CREATE TABLE own.jobs AS SELECT generate_series(1, 5) AS id;
        CREATE TABLE own.events (id serial PRIMARY KEY, body text);
        CREATE FUNCTION own.charge() RETURNS int LANGUAGE sql
            AS 'INSERT INTO own.events (body) VALUES (NULL) RETURNING id';
    ''')
    connection.close()
"""

REDIS = """
from shop.clients import retrying, store

def buggy_trim(): retrying(lambda: store.ltrim("jobs", 2, -1))
def buggy_group_read(): retrying(lambda: store.xreadgroup("group", "worker", {"stream": ">"}, count=1))
def buggy_script(): retrying(lambda: store.eval("return redis.call('incr', 'made' .. 'up')", 0))
def buggy_consumed():
    retrying(lambda: store.rpush("mail", "hello"))
def correct_recent(): retrying(lambda: store.pipeline().lrem("seen", 0, "a").lpush("seen", "a").execute())
def correct_window(): retrying(lambda: store.pipeline().setex("window", 60, 0).incr("window").execute())

def prepare():
    for _ in range(6):
        store.rpush("jobs", "job")
        store.xadd("stream", {"a": 1})
    store.xgroup_create("stream", "group", 0)
"""

TESTS = """
import pytest
from shop import own
from shop.clients import store

@pytest.fixture(autouse=True)
def data(_empty_store): own.prepare()

@pytest.mark.parametrize("name", [name for name in vars(own) if name.startswith(("buggy_", "correct_"))])
def test_call(name):
    getattr(own, name)()
    store.delete("mail")
"""


def sweep(shop: SampleProject, source: str) -> PytestRun:
    shop.write("shop/own.py", source)
    shop.write("checks/own_checks.py", TESTS)
    return shop.sweep("checks/own_checks.py")


def kinds_by_function(run: PytestRun) -> dict[str, str]:
    return {finding["test"].partition("[")[2].rstrip("]"): finding["kind"] for finding in run.findings}


@pytest.mark.slow
def test_sql_retries_are_reported_only_if_the_tables_differ(sql_shop: SampleProject) -> None:
    pytest.importorskip("psycopg2")
    run = sweep(sql_shop, SQL)
    buggy = ("buggy_coalesce", "buggy_upsert", "buggy_pop", "buggy_function")
    assert kinds_by_function(run) == dict.fromkeys(buggy, "duplicate_write")
    assert set(run.statuses) == {"tried"}


def test_a_query_whose_function_writes_can_be_a_lost_write(sql_shop: SampleProject) -> None:
    pytest.importorskip("psycopg2")
    source = SQL.replace("range(2)", "range(1)").replace("def buggy_", "def ").replace("def correct_", "def ")
    run = sweep(sql_shop, source + "def buggy_quiet(): function()")
    assert kinds_by_function(run) == {"buggy_quiet": "lost_write"}


def test_redis_retries_are_reported_only_if_the_keys_differ(shop: SampleProject) -> None:
    run = sweep(shop, REDIS)
    buggy = ("buggy_trim", "buggy_group_read", "buggy_script", "buggy_consumed")
    assert kinds_by_function(run) == dict.fromkeys(buggy, "duplicate_write")
    assert set(run.statuses) == {"tried"}


@pytest.mark.slow
def test_an_update_that_only_a_failed_deletion_leaves_behind_is_a_partial_write(
    sql_shop: SampleProject,
) -> None:
    pytest.importorskip("flask")
    sql_shop.write(
        "shop/own.py",
        """
        from flask import Flask
        from shop.clients import connect_database

        def remove(autocommit):
            with connect_database(autocommit=autocommit) as connection:
                connection.execute("UPDATE accounts SET name = 'leaving'")
                connection.execute("DELETE FROM accounts")
            return ""

        app = Flask(__name__)
        app.add_url_rule("/buggy", "buggy", lambda: remove(autocommit=True), methods=["POST"])
        app.add_url_rule("/correct", "correct", lambda: remove(autocommit=False), methods=["POST"])
        """,
    )
    sql_shop.write(
        "checks/own_checks.py",
        """
        import pytest
        from shop import clients, own

        @pytest.fixture(autouse=True)
        def account():
            with clients.connect_database(autocommit=True) as connection:
                connection.execute("CREATE TABLE accounts AS SELECT 'ann' AS name")
                yield
                connection.execute("DROP TABLE accounts")

        @pytest.mark.parametrize("name", ["buggy", "correct"])
        def test_remove(name): assert own.app.test_client().post(f"/{name}").status_code == 200
        """,
    )
    run = sql_shop.sweep("checks/own_checks.py")
    ((note,),) = [group["findings"] for group in run.report["notes"]]
    assert (note["kind"], note["site"]["endpoint"], note["second_attempt"]) == (
        "partial_write",
        "POST /buggy",
        "completes",
    )
    assert run.findings == []
    assert set(run.statuses) == {"tried"}
