"""What a failover promises, and what a test is told if its failover has shown nothing."""

import re
from contextlib import closing
from dataclasses import dataclass

import psycopg
import pytest
import redis
import sqlalchemy

from cutheal import BadLoad
from cutheal.systems import Postgres, Redis, RedisSentinel
from tests.observations import take_failover_doubts
from tests.systems.contract import require, wait_for_writes, within_s
from tests.systems.test_in_a_cluster import Files

pytestmark = pytest.mark.takes_long


def formed_afterwards(cluster):
    yield cluster
    cluster.heal()
    for node in cluster.nodes:
        if not node.is_running:
            node.restart()
    cluster.wait_ready(within_s=within_s(cluster))


def only_doubt(cluster):
    (doubt,) = take_failover_doubts(cluster)
    return doubt


class TestPostgres:
    @pytest.fixture(scope="class")
    @classmethod
    def shared(cls, cluster_factory_class):
        return cluster_factory_class(program=Postgres(nodes=3), speed=3)

    @pytest.fixture
    def cluster(self, shared):
        yield from formed_afterwards(shared)

    def test_a_row_survives_a_second_failover_over_a_slow_link(self, cluster):
        second = cluster.fail_over()
        with cluster.isolate(second, "slow(300)"):
            second.api.query("CREATE TABLE orders AS SELECT 1")
            third = cluster.fail_over()
        assert cluster.leader() is third
        assert third.api.value("SELECT count(*) FROM orders") == "1"

    def test_a_check_notices_a_loss_on_the_successor(self, cluster):
        with pytest.raises(AssertionError, match="lost"), cluster.check("set", within_s=10) as clients:  # noqa: PT012
            new = cluster.fail_over().api
            new.query("CREATE TABLE earlier AS TABLE cutheal_elements")
            wait_for_writes(cluster, clients)
            clients.stop()
            new.query("DELETE FROM cutheal_elements WHERE (k, v) NOT IN (TABLE earlier)")

    def test_a_check_without_a_write_on_the_successor_says_so(self, cluster):
        with cluster.check("set", within_s=within_s(cluster)) as clients:
            wait_for_writes(cluster, clients)
            clients.stop()
            cluster.fail_over()
        assert take_failover_doubts(cluster)[0].startswith("check('set')")

    def test_a_c_client_that_uses_the_isolated_primary_is_named(self, cluster):
        old = cluster.leader()
        cluster.fail_over(by="partition")
        with psycopg.connect(f"postgresql://postgres@{old.address}/postgres") as connection:
            assert connection.execute("SHOW transaction_read_only").fetchone() == ("on",)
            assert connection.execute("SELECT pg_is_in_recovery()").fetchone() == (False,)
        assert f"isolated {old.name}" in only_doubt(cluster)

    def test_a_client_that_moves_on_from_the_isolated_primary_is_no_cause_for_doubt(self, cluster):
        old = cluster.leader()
        hosts = ",".join(node.address for node in sorted(cluster.nodes, key=lambda node: node is not old))
        url = f"postgresql://postgres@{hosts}/postgres?target_session_attrs=read-write"
        with closing(psycopg.connect(url, autocommit=True)) as connection:
            cluster.fail_over(by="partition")
            with pytest.raises(psycopg.errors.AdminShutdown):
                connection.execute("SELECT 1")
        psycopg.connect(url).close()
        assert not old.api.is_primary()
        assert take_failover_doubts(cluster) == []

    def test_a_wait_and_a_load_go_on_after_an_error_that_an_orm_has_wrapped(self, cluster, load):
        engine = sqlalchemy.create_engine(
            cluster.url.replace("://", "+psycopg://"), poolclass=sqlalchemy.NullPool
        )
        statements = iter(["SELECT pg_terminate_backend(pg_backend_pid())", "SELECT 1"] * 2)

        def query(*_):
            with engine.connect() as connection:
                return connection.exec_driver_sql(next(statements, "SELECT 1")).scalar()

        cluster.wait_until(query, 1, within_s=within_s(cluster))
        with load.run(query, clients=1) as running:
            running.wait_done(1, within_s=within_s(cluster))
        assert load.result.errors == {"OperationalError": 1}
        with pytest.raises(sqlalchemy.exc.ArgumentError):
            cluster.wait_until(lambda: sqlalchemy.create_engine("no URL"), 1, within_s=within_s(cluster))

    def test_a_load_goes_only_to_its_nodes(self, cluster, load):
        seen = set()
        with load.run(lambda client: seen.add((client.number, client.node)), nodes=["pg3", "pg2"], clients=3):
            cluster.wait_until(lambda: len(seen), 3, within_s=within_s(cluster))
        assert seen == {(0, "pg3"), (1, "pg2"), (2, "pg3")}
        for nodes in ("pg1", [], ["pg4"]):
            with pytest.raises(BadLoad, match="nodes"):
                load.run(print, nodes=nodes)


class TestSentinel:
    @pytest.fixture(scope="class")
    @classmethod
    def shared(cls, cluster_factory_class):
        return cluster_factory_class(program=RedisSentinel(), speed=5)

    @pytest.fixture
    def cluster(self, shared):
        yield from formed_afterwards(shared)

    @pytest.fixture
    def client(self, cluster):
        sentinels = redis.Sentinel(cluster.addresses)
        with sentinels.master_for("mymaster") as client:
            yield client
        for sentinel in sentinels.sentinels:
            sentinel.close()

    @pytest.mark.parametrize("by", ["kill", "partition"])
    def test_a_failover_that_an_idle_client_host_has_missed_is_named(self, cluster, client, by):
        with cluster.host("app").enter():
            client.set("color", "red")
            client.connection_pool.disconnect()
            new = cluster.fail_over(by=by)
            client.set("color", "blue")
        assert cluster.leader() is new
        assert "no client met" in only_doubt(cluster)

    def test_a_client_whose_connection_was_broken_has_met_the_failover(self, cluster, client):
        client.set("color", "red")
        cluster.fail_over()
        cluster.wait_until(lambda: client.get("color"), b"red", within_s=within_s(cluster))
        assert take_failover_doubts(cluster) == []

    def test_a_client_that_stays_on_the_isolated_primary_is_named_after_the_heal_too(self, cluster, client):
        client.set("color", "red")
        new = cluster.fail_over(by="partition")
        client.set("color", "blue")
        cluster.heal()
        assert cluster.leader() is new
        assert "isolated" in only_doubt(cluster)

    def test_a_check_counts_writes_after_the_test_itself_has_killed_the_primary(self, cluster):
        with pytest.raises(AssertionError, match="lost"), cluster.check("set", within_s=10) as clients:  # noqa: PT012
            cluster.leader().kill()
            new = cluster.wait_leader(within_s=within_s(cluster))
            wait_for_writes(cluster, clients)
            clients.stop()
            last = [add for add in clients.history().operations if (add.f, add.outcome) == ("add", "ok")][-1]
            new.api.call("SREM", last.key, last.value)


@pytest.mark.cluster(program=Redis())
def test_a_request_through_the_api_tests_a_failover_only_if_there_is_no_other_client(cluster):
    cluster.fail_over().api.call("GET", "color")
    assert take_failover_doubts(cluster) == []
    cluster.restore()
    new = cluster.fail_over()
    with redis.Redis(new.host, new.port) as client:
        client.set("color", "red")
    assert new.api.call("GET", "color") == "red"
    assert "no client met" in only_doubt(cluster)


SHARED_CLUSTER = """
import pytest
from cutheal.systems import Postgres

@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    return cluster_factory_module(program=Postgres())

def test_first(cluster):
    with cluster.check("set") as clients:
        cluster.fail_over(by="partition")
        goal = clients.acknowledged + 10
        cluster.wait_until(lambda: clients.acknowledged >= goal, True, within_s=120)
    cluster.heal()
    cluster.wait_ready(within_s=120)
    assert [fault.kind for fault in cluster.nemesis.done().faults] == ["partition"]

@pytest.mark.cutheal_accept("idle-fault")
def test_second(cluster):
    cluster.fail_over()

def test_third(cluster):
    pass

def test_fourth(cluster):
    cluster.restore()
    cluster.fail_over()

def test_the_clients_of_the_first_do_not_count_here(cluster):
    cluster.restore()
    cluster.fail_over().api.query("SELECT 1")
"""


@pytest.mark.slow
def test_a_summary_has_only_what_its_own_test_did_and_a_failover_needs_a_client(inner, monkeypatch):
    require(Postgres())
    monkeypatch.delenv("TMPDIR")  # Under root, the servers' user could not reach the directory of this test.
    result = inner("-rPf", "--cutheal-report-passed", test=SHARED_CLUSTER)
    result.assert_outcomes(passed=4, failed=1)
    output = result.stdout.str()
    first, second, third, _ = re.findall(r"^  (passed .*)", output, re.MULTILINE)
    assert re.fullmatch(r"passed with 1 fault; the leader changed once; .* succeeded", first)
    assert re.fullmatch(r"passed with 1 fault; the leader changed once; no client[^;]*", second)
    assert third == "passed without any fault"
    assert re.search(r"isolate pg1 .* s without a success", output)
    assert re.search(r"^FAILED .*test_fourth", output, re.MULTILINE)


@dataclass(frozen=True)
class AsyncFiles(Files):
    async def programs(self, prefix):
        return super().programs(prefix)

    async def url(self, addresses):
        return super().url(addresses)

    async def form(self, nodes):
        super().form(nodes)

    async def promote(self, old, others):
        super().promote(old, others)

    async def write(self, leader, others, key):
        (leader.data_dir / "written").touch()

    async def default_key(self, nodes):
        return None

    async def failover_problem(self, old, others, key):
        return None


@pytest.mark.cluster(program=AsyncFiles())
def test_the_methods_of_a_system_may_be_coroutines(cluster):
    new = cluster.fail_over()
    assert (new.data_dir / "written").exists()
    assert cluster.url == f"http://{new.address}/"
    assert "no client met" in only_doubt(cluster)
