"""Other users of the machine are kept out of whatever cutheal listens on for a cluster or a link."""

import os
import shutil
import signal
import socket
import sys
from contextlib import closing, contextmanager

import psutil
import pytest

from cutheal import Command, ExternalProgram
from cutheal.harness.link.registry import ServerLinks
from cutheal.harness.machine.sockets.sock_diag import Owner
from cutheal.harness.machine.sockets.sockets import SocketTable
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.resolver.clusters import resolve
from tests.doubles.other_user import STRANGER, needs_root, response_to

pytestmark = pytest.mark.needs_linux

REQUEST = b"GET /version HTTP/1.0\r\n\r\n"
NOBODY = 65534


def web_server(*extra, **options):
    argv = [
        shutil.which("python3", path=os.defpath) or sys.executable,
        "-m",
        "http.server",
        "--bind={host}",
        "{port}",
    ]
    return ExternalProgram(Command(argv, env=dict(extra), **options))


def listeners_of_helpers(session, cluster):
    """Return all TCP addresses of the launcher's processes that are no nodes."""
    helpers = {process.pid for process in session._launcher.processes} - {node.pid for node in cluster.nodes}
    return [
        found.laddr
        for pid in helpers - {node.process.root_pid for node in cluster.nodes}
        for found in psutil.Process(pid).net_connections("tcp")
        if found.status == psutil.CONN_LISTEN
    ]


@needs_root
@pytest.mark.parametrize("session", ["embedded"], indirect=True)
@pytest.mark.parametrize("netns", [False, True], ids=["proxy mode", "namespace mode"])
def test_every_listener_of_a_cluster_refuses_another_user_and_reports_that_once(session, netns):
    program = web_server(("ADVERTISED", "{advertise}"), netns=netns)
    with closing(session.cluster(resolve(nodes=2, program=program), owner="test")) as cluster:
        node = cluster["s1"]
        entrances = [node.address, *([("127.0.0.1", node.port_of(node.port))] if netns else [])]
        addresses = listeners_of_helpers(session, cluster)
        assert len(addresses) >= 5
        assert {response_to(STRANGER, address, REQUEST) for address in (*addresses, *entrances)} == {b""}
        assert all(response_to(0, address, REQUEST).startswith(b"HTTP") for address in entrances)
        refusals = [seen.text for seen in cluster.parts.take_observations() if str(STRANGER) in seen.text]
        assert len(refusals) == 1
        assert cluster.parts.take_observations() == []


@needs_root
def test_the_user_of_a_node_may_connect_for_as_long_as_that_node_runs(cluster_factory, link):
    address = link(cluster_factory(program=web_server(), nodes=1)["s1"].address).address
    assert response_to(NOBODY, address, REQUEST) == b""
    cluster = cluster_factory(program=web_server(user="nobody"), nodes=1)
    assert response_to(NOBODY, address, REQUEST).startswith(b"HTTP")
    assert response_to(STRANGER, address, REQUEST) == b""
    cluster.close()
    assert response_to(NOBODY, address, REQUEST) == b""


@contextmanager
def stopped(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        wait_for("the stop", psutil.Process(pid).status, psutil.STATUS_STOPPED.__eq__, 60)
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def send_during_a_stall(links, address):
    """Send a message and close, and let the proxy go on only when the kernel has forgotten the client."""
    with stopped(links.pid), SocketTable() as table:
        with socket.create_connection(address) as client:
            client.sendall(b"message")
            local = client.getsockname()
        wait_for("TIME_WAIT", lambda: table.owner(local, address), Owner(0, 0).__eq__, 60)


def test_a_stalled_link_delivers_the_message_of_a_vanished_client_to_an_open_server():
    with closing(ServerLinks()) as links, socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        server.listen()
        server.settimeout(60)
        with links.open(server.getsockname()) as link:
            send_during_a_stall(links, (link.host, link.port))
            received = b""
            while not received:  # `open` has connected once, to see that the server is there.
                with server.accept()[0] as accepted:
                    received = accepted.recv(100)
        assert (received, links.take_refusals()) == (b"message", [])


def test_a_stalled_link_keeps_a_vanished_client_from_a_closed_port(cluster_factory):
    node = cluster_factory(program=web_server(netns=True), nodes=1)["s1"]
    with closing(ServerLinks()) as links, links.open(("127.0.0.1", node.port_of(node.port))) as link:
        send_during_a_stall(links, (link.host, link.port))
        wait_for("the refusal", links.take_refusals, bool, 60)


NAMED_USER_TEST = """
import socket

def get(user, host, port):
    with socket.socket() as client:
        os.fchown(client.fileno(), user, -1)
        client.connect((host, port))
        client.sendall(b"GET /version HTTP/1.0\\r\\n\\r\\n")
        return client.recv(4)

def test_it(cluster, link):
    host, port = cluster.links.server.api_address.split(":")
    linked = link(cluster["s1"].address)
    for address in ((host, int(port)), (linked.host, linked.port)) * 2:
        assert get(61235, *address) == b"HTTP"
        with pytest.raises(ConnectionError):
            get(61234, *address)
"""


@needs_root
@pytest.mark.parametrize(
    ("arguments", "ini"),
    [(["--cutheal-allow-users=daemon,61235"], ""), ([], "cutheal_allow_users = 61235")],
    ids=["option", "ini setting"],
)
def test_a_named_account_may_connect_and_the_refusal_of_another_is_shown_once(inner, arguments, ini):
    result = inner("-v", "--links=embedded", "--nodes=1", *arguments, test=NAMED_USER_TEST, ini=ini)
    result.assert_outcomes(passed=1)
    assert result.stdout.str().count("--cutheal-allow-users=61234") == 1


def test_an_unknown_account_is_a_usage_error(inner):
    result = inner("--cutheal-allow-users=no-such-user", test="def test_it(cluster): pass")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    assert "no-such-user" in result.stderr.str()
