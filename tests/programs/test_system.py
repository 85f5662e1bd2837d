"""A cluster of different programs: two instances of an application, and their Redis."""

import json
import os
import shutil
from dataclasses import replace

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from cutheal import ApiError, Command, ExternalProgram, HttpOk, Wsgi

pytestmark = pytest.mark.skipif(
    shutil.which("redis-server") is None, reason="no redis-server on PATH (apt install redis-server)"
)

WITHIN_S = 10


def client_for(host, port):
    no_retry = Retry(NoBackoff(), 0)
    return redis.Redis(host, port, socket_timeout=2, retry=no_retry, decode_responses=True)


def make_app(_node):
    """Count POST requests in the Redis that an environment variable names."""
    host, port = os.environ["REDIS"].split(":")
    database = client_for(host, int(port))

    def app(environ, start_response):
        try:
            count = database.incr("orders") if environ["REQUEST_METHOD"] == "POST" else database.get("orders")
        except redis.RedisError:
            start_response("503 Service Unavailable", [])
            return [b"no database"]
        start_response("200 OK", [])
        return [str(count).encode()]

    return app


REDIS = ExternalProgram(
    Command(["redis-server", "--port", "{port}", "--bind", "{host}", "--dir", "{data_dir}", "--save", ""]),
    connect=lambda node: client_for(node.host, node.port),
    no_answer=(redis.RedisError,),
    probe=lambda address: client_for(*address).ping(),
)
APP = ExternalProgram(Wsgi(make_app, env={"REDIS": "{links[redis]}"}), ready=HttpOk("/"), boot_real_s=60)


@pytest.mark.cluster(nodes={"redis": REDIS, "app1": APP, "app2": APP})
def test_one_instance_can_be_cut_off_from_the_database(cluster):
    """The other instance is unaffected, and the first recovers when the partition heals."""
    database, app1, app2 = cluster.nodes
    assert [node.name for node in cluster.nodes] == ["redis", "app1", "app2"]
    with cluster.partition([database, app2], [app1]):
        assert app2.api.post("/").text == "1"
        with pytest.raises(ApiError):
            app1.api.post("/")
    cluster.wait_until(lambda: app1.api.post("/").text, "2", within_s=WITHIN_S)
    assert database.api.get("orders") == "2"


def make_notebook(_node):
    notes = []

    def app(environ, start_response):
        if environ["PATH_INFO"] == "/forget":
            notes.clear()
        elif environ["REQUEST_METHOD"] == "POST":
            notes.append("tea")
        start_response("200 OK", [])
        return [json.dumps({"notes": notes} if notes else {}).encode()]

    return app


def test_a_reset_reaches_the_program_of_each_node(cluster_factory):
    notebook = ExternalProgram(Wsgi(make_notebook), data="/", reset="/forget", boot_real_s=60)
    cluster = cluster_factory(nodes={"left": notebook, "right": replace(notebook, name="another")})
    for node in cluster.nodes:
        node.api.post("/")
        assert node.program.view(node).data
        assert node.program.begin_again(node) == ""
        assert not node.program.view(node).data
