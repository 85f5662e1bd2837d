"""How an external program reads a node's state through `node.api`, and when it creates that client."""

import json
import socket
import sys
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import pytest

from cutheal import Command, ExternalProgram, TcpOpen, Wsgi
from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.http.client import ApiError, HttpClient
from cutheal.harness.programs.protocol import close_api

PATHS = ["/notes", "/notes?of=ann", "/größe", "/all notes"]


class EchoHandler(BaseHTTPRequestHandler):
    """Echoes the requested path, but only to clients that have logged in."""

    def do_POST(self) -> None:
        self.send_response(200)
        self.send_header("Set-Cookie", "who=ann")
        self.end_headers()

    def do_GET(self) -> None:
        body = json.dumps({"path": self.path}).encode()
        self.send_response(200 if self.headers["Cookie"] == "who=ann" else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""


@pytest.fixture
def api() -> Iterator[HttpClient]:
    with ThreadingHTTPServer(("127.0.0.1", 0), EchoHandler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        client = HttpClient(f"http://127.0.0.1:{server.server_port}")
        yield client
        client.close()
        server.shutdown()


@pytest.mark.parametrize("path", PATHS)
def test_data_paths_are_quoted_and_sent_with_the_cookies_of_the_test(api: HttpClient, path: str) -> None:
    program = ExternalProgram(Wsgi(print), data=path, ready=lambda _: True)
    node = SimpleNamespace(api=api)
    with pytest.raises(ApiError):
        program.view(node)
    api.post("/login")
    assert program.view(node).data == {"path": (quote(path, safe="/?="),)}


def test_paths_work_with_an_asynchronous_client() -> None:
    """httpx's client returns coroutines, and is closed with `aclose`."""
    done: list[str] = []

    class Client:
        async def get(self, path: str) -> Any:
            return SimpleNamespace(json=lambda: {"path": path}, text=path)

        async def post(self, path: str) -> None:
            done.append(path)

        async def aclose(self) -> None:
            done.append("closed")

    paths = {"data": "/all", "digest": "/sum", "reset": "/reset"}
    program, node = ExternalProgram(Wsgi(print), ready=bool, **paths), SimpleNamespace(api=Client())
    view = program.view(node)
    assert (view.data, view.digest) == ({"path": ("/all",)}, "/sum")
    program.begin_again(node)
    close_api(node.api)
    assert done == ["/reset", "closed"]


# `connect=` may connect immediately, as `psycopg.connect` does.

PAGE = Command([sys.executable, "-m", "http.server", "{port}", "--bind", "{host}"])


class StartingUp(Exception):
    """A library's exception, such as that for a database that listens but is not ready yet."""


@pytest.mark.parametrize("ready", [TcpOpen(), lambda api: api.fileno() > 0])
def test_connect_may_open_a_connection_immediately(cluster_factory: ClusterFactory, ready: Any) -> None:
    """It is called once the node is up, retried if the node refuses, and called again after a restart."""
    refusals = iter([StartingUp()])

    def connect(node: Any) -> socket.socket:
        connected = socket.create_connection((node.host, node.port))
        for refusal in refusals:
            connected.close()
            raise refusal
        return connected

    s1 = cluster_factory(program=ExternalProgram(PAGE, connect=connect, ready=ready), nodes=1).nodes[0]
    first = s1.api
    assert first.getpeername() == (s1.host, s1.port)
    s1.restart()
    assert (first.fileno(), s1.api.getpeername()) == (-1, (s1.host, s1.port))


def test_a_bug_in_connect_propagates_immediately(cluster_factory: ClusterFactory) -> None:
    program = ExternalProgram(PAGE, connect=lambda node: node.no_such_thing)
    with pytest.raises(AttributeError, match="no_such_thing"):
        cluster_factory(program=program, nodes=1)
