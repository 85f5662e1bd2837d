"""`node.api` stays outside an entered host, whatever kind of client it is, and the test's clients do not."""

import asyncio
import http.client
import shutil
import subprocess
from types import SimpleNamespace

import pytest
import redis
import requests

from cutheal import REDIS, Command, ExternalProgram, WorkloadPlan
from tests.programs.test_start_order import server

pytestmark = pytest.mark.skipif(not shutil.which("redis-server"), reason="no redis-server on PATH")

SERVER = Command(["redis-server", "--protected-mode", "no", "--save", ""], port=6379, netns=True)
TIMEOUT_S = 20


def connect(node):
    return redis.Redis(node.host, node.port, socket_timeout=TIMEOUT_S, retry=None)


async def ping_asynchronously(client):
    async with client:
        return await client.ping()


CLIENTS = {
    "a client": (connect, lambda api: api.ping()),
    "an object that it creates": (connect, lambda api: api.pipeline().ping().execute()),
    "a wrapper": (
        lambda node: SimpleNamespace(db=connect(node)),
        lambda api: api.db.pipeline().ping().execute(),
    ),
    "a function": (lambda node: lambda: connect(node).ping(), lambda api: api()),
    "an asynchronous client": (
        lambda node: redis.asyncio.Redis(host=node.host, port=node.port, retry=None),
        lambda api: asyncio.run(ping_asynchronously(api)),
    ),
}


@pytest.mark.parametrize(("make_api", "ping"), CLIENTS.values(), ids=CLIENTS.keys())
def test_only_the_tests_own_client_goes_through_a_cut(cluster_factory, make_api, ping):
    cluster = cluster_factory(program=ExternalProgram(SERVER, connect=make_api), nodes=1)
    api = cluster["s1"].api
    with cluster.host("app").enter(), cluster.isolate("s1", "refuse"):
        assert ping(api)
        with connect(cluster["s1"]) as own, pytest.raises(redis.ConnectionError):
            own.ping()


@pytest.mark.parametrize("make_api", [None, lambda _: requests.Session()], ids=["default", "requests"])
def test_a_connection_that_was_opened_inside_a_host_is_not_cut_later(cluster_factory, make_api):
    script = server().runs.argv[-1].replace("http.server", "http.server --protocol HTTP/1.1")
    cluster = cluster_factory(program=server(script, **({"connect": make_api} if make_api else {})), nodes=1)
    node = cluster["s1"]
    url = f"http://{node.plan.address}/" if make_api else "/"
    if make_api:
        node.api.trust_env = False
    with cluster.host("app").enter():
        assert node.api.get(url).ok
        own = http.client.HTTPConnection(node.host, node.port, timeout=60)
        own.connect()
        own.sock.settimeout(0.3)
    with cluster.isolate(node):
        assert node.api.get(url).ok
        own.request("GET", "/")
        with pytest.raises(TimeoutError):
            own.getresponse()
    own.close()


def test_a_check_by_a_subprocess_is_not_taken_for_a_client_that_escapes(cluster_factory):
    def is_primary(node):
        command = ["redis-cli", "-h", node.host, "role"]
        return subprocess.check_output(command, text=True).startswith("master")

    cluster = cluster_factory(
        program=ExternalProgram(SERVER, connect=lambda node: node, leader=is_primary), nodes=1
    )
    with cluster.host("app").enter(), cluster.isolate("s1"):
        assert cluster.leader() is cluster["s1"]


def test_the_final_read_of_a_checked_workload_bypasses_cuts(cluster_factory):
    program = ExternalProgram(SERVER, connect=connect, no_answer=(redis.RedisError,))
    cluster = cluster_factory(program=program, nodes=1)
    checked = cluster.check("set", REDIS, plan=WorkloadPlan(clients=1), within_s=5)
    with cluster.host("app").enter(), cluster.isolate("s1", "refuse"), checked as clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=60)
