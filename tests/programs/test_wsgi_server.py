"""The server behind `Wsgi`: many concurrent connections, and graceful shutdown."""

import socket
import struct
import threading
from contextlib import ExitStack

import psutil
import pytest

from cutheal import ExternalProgram, Nodecore, NodeDied, ProgramError, Wsgi
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.programs.waitress_members import require_waitress_members
from cutheal.harness.programs.wsgi_server import THREADS, ProbeMiddleware

CONNECTIONS = 990
"""This leaves room for cutheal's own connections."""

RESET_CONNECTIONS = 20
REAL_S = 10
PAUSE = threading.Event()


def make_app(node):
    """Respond immediately, except to `/late`, which waits until SIGTERM has closed the listener."""

    def app(environ, start_response):
        while environ["PATH_INFO"] == "/late" and is_open(node):
            PAUSE.wait(0.01)
        start_response("200 OK", [("Content-Length", "6")])
        return [b"answer"]

    return app


def is_open(node):
    try:
        connect(node).close()
    except ConnectionError:  # a closing listener resets pending connections
        return False
    return True


def connect(node):
    return socket.create_connection((node.host, node.port), REAL_S)


def send_request(connection, path):
    connection.sendall(f"GET {path} HTTP/1.1\r\nHost: node\r\n\r\n".encode())


def read_body(connection):
    received = b""
    while not received.endswith(b"answer") and (more := connection.recv(4096)):
        received += more
    return received[-6:]


APP = ExternalProgram(Wsgi(make_app))


def test_a_thousand_connections_are_served_concurrently(cluster_factory):
    (node,) = cluster_factory(program=APP, nodes=1).nodes
    with ExitStack() as stack:
        connections = [stack.enter_context(connect(node.plan)) for _ in range(CONNECTIONS)]
        for connection in connections:
            send_request(connection, "/")
        assert {read_body(connection) for connection in connections} == {b"answer"}


def test_a_request_received_before_sigterm_gets_its_response(cluster_factory):
    (node,) = cluster_factory(program=APP, nodes=1).nodes
    with connect(node.plan) as connection:
        send_request(connection, "/")
        assert read_body(connection) == b"answer"
        send_request(connection, "/late")
        assert node.terminate().status == 0
        assert read_body(connection) == b"answer"


@pytest.mark.parametrize("program", [APP, Nodecore()], ids=["Wsgi", "nodecore"])
def test_a_connection_that_was_reset_before_it_was_accepted_is_closed(cluster_factory, program):
    cluster = cluster_factory(program=program, nodes=1)
    (node,) = cluster.nodes
    process = psutil.Process(node.process.pid)
    open_before = process.num_fds()
    node.pause()
    for _ in range(RESET_CONNECTIONS):
        with connect(node.plan) as connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            send_request(connection, "/")
    node.resume()
    with connect(node.plan) as connection:  # The response shows that the earlier ones have been accepted.
        send_request(connection, "/")
        assert connection.recv(4) == b"HTTP"
    open_max = open_before + RESET_CONNECTIONS // 2  # cutheal's own connections come and go
    wait_for("the reset connections to be closed", process.num_fds, lambda count: count <= open_max, REAL_S)


def make_inspector(_node: OnlyForTypeCheckers):  # noqa: F821 - cutheal must not evaluate an annotation
    """Report a request's headers and size. `/stuck` never returns."""

    def app(environ, start_response):
        if environ["PATH_INFO"] == "/stuck":
            print("stuck")
            PAUSE.wait()
        start_response("200 OK", [])
        return [f"{environ.get('HTTP_X_FORWARDED_FOR')} {len(environ['wsgi.input'].read())}".encode()]

    return app


INSPECTOR = ExternalProgram(Wsgi(make_inspector))


@pytest.mark.cluster(program=INSPECTOR, nodes=1)
def test_forwarded_headers_and_whole_bodies_reach_the_application(cluster):
    api = cluster["s1"].api
    response = api.put("/", "é€", headers={"X-Forwarded-For": "127.0.0.9"})
    assert (response.text, response.request.body) == ("127.0.0.9 5", "é€".encode())
    assert api.call("PUT", "/", {}, bytes(65 << 20), timeout_real_s=60).text == f"None {65 << 20}"


@pytest.mark.cluster(program=INSPECTOR, nodes=1)
def test_a_bad_header_is_a_mistake_of_the_test(cluster):
    for value in (5, "a\nb"):
        with pytest.raises(ValueError, match="sent"):
            cluster["s1"].api.get("/", headers={"X-Term": value})
    with pytest.raises(ValueError, match="sent"):
        cluster["s1"].api.ask("GET", "/", {}, {"X-Term": "a\nb"})


@pytest.mark.cluster(program=INSPECTOR, nodes=2)
def test_faults_are_verified_while_every_thread_is_stuck(cluster):
    s1 = cluster["s1"]
    with ExitStack() as stack:
        for _ in range(THREADS + 1):
            send_request(stack.enter_context(connect(s1.plan)), "/stuck")
        cluster.wait_until(lambda: "".join(s1.log.lines()).count("stuck"), THREADS, within_s=REAL_S)
        with cluster.isolate(s1, "refuse") as fault:
            pass
    assert fault.ended


def test_a_release_of_waitress_that_lacks_a_member_is_refused(cluster_factory, monkeypatch):
    monkeypatch.delattr("waitress.server.BaseWSGIServer.add_task")
    require_waitress_members.cache_clear()
    for program in (APP, Nodecore()):
        with pytest.raises(ProgramError, match=r"add_task.*waitress=="):
            cluster_factory(program=program, nodes=1)


APPLICATION = make_app(None)


def test_an_application_in_place_of_its_factory_is_refused(cluster_factory):
    for application in (APPLICATION, ProbeMiddleware(APPLICATION)):
        with pytest.raises(ProgramError, match="make_app"):
            Wsgi(application)
    with pytest.raises(NodeDied, match="make_app"):
        cluster_factory(program=ExternalProgram(Wsgi(f"{__file__}:APPLICATION")), nodes=1)
