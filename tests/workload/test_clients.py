"""The built-in Redis clients of `cluster.check`, against a real server."""

import shutil

import pytest

from cutheal import REDIS, Command, ExternalProgram, Inconclusive, Refused, WorkloadPlan
from cutheal.fixtures.reporting.failures import is_of_checker

redis = pytest.importorskip("redis", reason="no Python package redis (pip install redis)")
pytestmark = pytest.mark.skipif(
    not shutil.which("redis-server"), reason="no redis-server on PATH (apt install redis-server)"
)

SERVER = ExternalProgram(
    Command(["redis-server", "--bind", "{host}", "--port", "{port}", "--save", ""]),
    connect=lambda node: redis.Redis(node.host, node.port, socket_timeout=1),
    no_answer=(redis.RedisError,),
)


@pytest.fixture(scope="module")
def started(cluster_factory_module):
    return cluster_factory_module(program=SERVER, nodes=1, time_scale=0.05)


@pytest.fixture
def server(started):
    started["s1"].api.flushall()
    return started


@pytest.mark.parametrize("model", REDIS)
def test_a_correct_redis_passes_every_model_despite_a_pause(server, model):
    with server.check(model, REDIS) as clients:
        server.wait_until(lambda: clients.acknowledged, lambda done: done > 30, within_s=600)
        server["s1"].pause()
        server["s1"].resume()
        server.wait_until(lambda: clients.acknowledged, lambda done: done > 60, within_s=600)


class AwkwardClient(redis.Redis):
    """Like pika, it contacts the server in `close`. Like pymongo, it has attributes that are not methods."""

    def __getattr__(self, name):
        if name != "aclose":
            raise AttributeError(name)
        return lambda: pytest.fail("that is a database")

    def close(self):
        try:
            self.ping()
        finally:
            super().close()

    def __del__(self):
        super().close()


def test_a_client_that_fails_to_close_does_not_fail_a_kill(cluster_factory):
    def connect(node):
        client = AwkwardClient(node.host, node.port, retry=None)
        client.set("connected", "at once")
        return client

    [s1] = cluster_factory(program=ExternalProgram(SERVER.runs, connect=connect), nodes=1).nodes
    first = s1.api
    s1.kill()
    s1.restart()
    assert s1.api is not first
    assert s1.api.get("connected") == b"at once"


def test_a_lost_element_is_named(server):
    def lose_one():
        plan = WorkloadPlan(clients=1, keys=["orders"])
        with server.check("set", REDIS, plan=plan, within_s=10) as clients:
            server.wait_until(lambda: clients.acknowledged, lambda done: done > 5, within_s=600)
            assert server["s1"].api.spop("orders")

    with pytest.raises(AssertionError, match=r'key "orders": acknowledged and lost: \d+') as failed:
        lose_one()
    assert is_of_checker(failed)  # so the report leads with it, and with the faults active at the time


@pytest.mark.parametrize(("model", "change"), [("set", "add"), ("register", "write")])
def test_a_check_without_acknowledged_writes_is_inconclusive_and_quotes_the_error(server, model, change):
    def refuse(client, key, value):
        raise Refused("closed on Sundays")

    clients = server.check(model, REDIS, **{change: refuse})
    with pytest.raises(Inconclusive, match="closed on Sundays"), clients:
        server.run_for(10)


def test_data_from_an_earlier_check_causes_no_false_alarm(server):
    """Each check generates new keys. Explicit keys that are still in use are refused."""
    plan = WorkloadPlan(clients=1, keys=["orders"], mix={"write": 1})
    for named in (None, None, plan):
        with server.check("register", REDIS, plan=named, nodes=["s1"]) as clients:
            server.wait_until(lambda clients=clients: clients.acknowledged, bool, within_s=600)
    with pytest.raises(ValueError, match="orders"), server.check("register", REDIS, plan=plan):
        pytest.fail("it has begun")
    server["s1"].api.flushall()
    with server.check("register", REDIS, plan=plan) as clients:
        server.wait_until(lambda: clients.acknowledged, bool, within_s=600)


def test_a_refused_setup_is_inconclusive(server):
    """The block does not run. A bug in the setup function propagates instead."""

    def refuse(client, keys):
        raise Refused(f"no room for {len(keys)}")

    def mistake(client, keys):
        return client["no such thing"] + 1

    with (
        pytest.raises(Inconclusive, match="no room for 10"),
        server.check("set", REDIS, setup=refuse, within_s=1),
    ):
        pytest.fail("it has begun")
    with pytest.raises(KeyError), server.check("set", REDIS, setup=mistake):
        pytest.fail("it has begun")


def test_an_unknown_model_or_operation_is_refused(server):
    with pytest.raises(ValueError, match="'sets'"):
        server.check("sets", REDIS)
    with pytest.raises(ValueError, match="add, read, got setup"):
        server.check("set", setup=print)
    with pytest.raises(ValueError, match="'ad'"):
        server.check("set", REDIS, ad=print)


def test_a_final_read_that_times_out_is_inconclusive(server):
    """The message quotes the client's error."""

    def stay_silent():
        plan = WorkloadPlan(clients=2, keys=[f"k{number}" for number in range(100)], mix={"write_many": 1})
        with server.check("register", REDIS, plan=plan, within_s=10) as clients:
            server.wait_until(lambda: clients.acknowledged, lambda done: done > 5, within_s=600)
            server["s1"].pause()

    with pytest.raises(Inconclusive, match=r"the final read.*Timeout"):
        stay_silent()
    server["s1"].resume()
