"""Edge cases of the node's HTTP servers that tests of a whole node rarely reach."""

import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from fcntl import F_DUPFD_CLOEXEC, fcntl

import pytest
from waitress import wasyncore
from waitress.trigger import trigger

from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.config import Limits
from cutheal.nodecore.core.model.answers import Done
from cutheal.nodecore.core.model.events import ClientRequest, NodeEffect, NodeEvent, Reply
from cutheal.nodecore.runtime.wire.nacos_constants import NAMING_PREFIX
from cutheal.nodecore.web import waitress_servers
from cutheal.nodecore.web.socket_map import SocketMap
from cutheal.nodecore.web.waitress_servers import Servers, bind
from tests.doubles.descriptors import HIGH_DESCRIPTOR, high_descriptors
from tests.nodecore.runtime.application import A1, wsgi_client
from tests.nodecore.runtime.scripted import ScriptedCore, looping, served

BEAT = f"{NAMING_PREFIX}/instance/beat"
TIMEOUT_REAL_S = 60.0


def test_server_handles_descriptors_above_the_select_limit() -> None:
    """The listener uses descriptor 1100."""
    with (
        high_descriptors(),
        wsgi_client() as client,
        bind("127.0.0.1", 0) as low,
        bind("127.0.0.1", 0) as peer,
    ):
        listener = socket.socket(fileno=fcntl(low.fileno(), F_DUPFD_CLOEXEC, HIGH_DESCRIPTOR))
        assert listener.fileno() >= HIGH_DESCRIPTOR
        addresses = listener.getsockname(), peer.getsockname()
        servers = Servers(client.application, listener, peer, Limits())
        with looping(servers, addresses[1]):
            assert [_request_status(address) for address in addresses] == [b"HTTP/1.1 200 OK"] * 2


def test_an_idle_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waitress_servers, "_POLL_TIMEOUT_S", 0.05)
    with (
        wsgi_client() as client,
        served(client.application, Limits(channel_idle_real_s=1)) as (_, address, _),
        socket.create_connection(address, TIMEOUT_REAL_S) as idle,
    ):
        idle.sendall(b"GET")
        assert idle.recv(1) == b""


def test_probe_is_served_while_the_core_is_busy() -> None:
    """Requests that need the core wait in worker threads, so the shared loop never blocks."""
    busy, release = threading.Event(), threading.Event()

    def script(event: NodeEvent) -> list[NodeEffect]:
        # The first tick must not be the one to block, because the setup may still need the core.
        if isinstance(event, ClientRequest) and not busy.is_set():
            busy.set()
            assert release.wait(3 * TIMEOUT_REAL_S)  # The clients time out sooner.
        return [Reply(event.request_id, Done())] if isinstance(event, ClientRequest) else []

    with (
        wsgi_client(ScriptedCore(script)) as client,
        served(client.application) as (_, address, _),
        ExitStack() as stack,
    ):
        pool = stack.enter_context(ThreadPoolExecutor(1))
        stack.callback(release.set)
        blocking = pool.submit(client, "PUT", BEAT, A1)
        assert busy.wait(TIMEOUT_REAL_S)
        beat = f"PUT {BEAT}?serviceName=a&ip=10.0.0.1&port=1".encode()
        waiting = [stack.enter_context(_connected(address, beat)) for _ in range(3)]
        for _ in range(3):
            assert _request_status(address, b"POST /cutheal/probe?id=p1") == b"HTTP/1.1 200 OK"
        release.set()
        assert blocking.result(TIMEOUT_REAL_S).status == 200
        assert [_status(connection) for connection in waiting] == [b"HTTP/1.1 200 OK"] * 3


def test_peers_can_connect_when_clients_reach_the_connection_limit() -> None:
    """Both ports share a loop and a limit. A member that could not connect would mark this node as down."""
    limits = Limits(connections_max=30)
    with (
        wsgi_client() as client,
        served(client.application, limits) as (_, clients, members),
        ExitStack() as stack,
    ):
        for _ in range(limits.connections_max):
            stack.enter_context(socket.create_connection(clients, TIMEOUT_REAL_S))
        assert _request_status(members) == b"HTTP/1.1 200 OK"


def test_response_is_sent_in_one_write() -> None:
    with wsgi_client() as client, served(client.application) as (_, address, _):
        with _connected(address, b"POST /cutheal/probe?id=p1") as connection:
            assert connection.recv(65536).endswith(b'\r\n\r\n{"id":"p1"}')
        with _connected(address, b"HEAD /cutheal/probe?id=p1") as connection:
            assert connection.recv(65536).endswith(b"\r\n\r\n")


def test_stop_is_idempotent() -> None:
    with wsgi_client() as client:
        with served(client.application) as (servers, address, _):
            assert _request_status(address) == b"HTTP/1.1 200 OK"
        servers.stop()


@contextmanager
def _connected(address: tuple[str, int], request_line: bytes) -> Iterator[socket.socket]:
    with socket.create_connection(address, TIMEOUT_REAL_S) as connection:
        connection.sendall(request_line + b" HTTP/1.1\r\nHost: n\r\n\r\n")
        yield connection


def _request_status(address: tuple[str, int], request_line: bytes = b"GET /cutheal/state") -> bytes:
    with _connected(address, request_line) as connection:
        return _status(connection)


def _status(connection: socket.socket) -> bytes:
    return connection.recv(65536).partition(b"\r\n")[0]


# The socket map must notice when a connection becomes writable.


class IdleConnection(wasyncore.dispatcher):
    """An idle connection that writes `ok` once `wants_to_write` is set."""

    def __init__(self, connection: socket.socket, connections: SocketMap) -> None:
        super().__init__(connection, map=connections)
        self.wants_to_write = False

    def handle_read(self) -> None:
        self.recv(10)

    def writable(self) -> bool:
        return self.wants_to_write

    def handle_write(self) -> None:
        self.wants_to_write = False
        self.send(b"ok")


@pytest.fixture
def socket_pair() -> Iterator[tuple[socket.socket, socket.socket]]:
    ours, theirs = socket.socketpair()
    theirs.setblocking(False)
    with ours, theirs:
        yield ours, theirs


def test_connection_made_writable_by_another_thread_writes_after_a_wakeup(
    socket_pair: tuple[socket.socket, socket.socket],
) -> None:
    """This happens when a worker thread finishes a response."""
    connections = SocketMap()
    with closing(trigger(connections)) as waking:  # type: ignore[arg-type]  # the stubs know another waitress
        idle = IdleConnection(socket_pair[0], connections)
        connections.poll(0)
        idle.wants_to_write = True
        waking.pull_trigger()
        connections.poll(TIMEOUT_REAL_S)
        connections.poll(TIMEOUT_REAL_S)
        assert socket_pair[1].recv(10) == b"ok"


def test_connection_that_becomes_writable_without_a_wakeup_is_noticed(
    socket_pair: tuple[socket.socket, socket.socket],
) -> None:
    """This happens when a connection has been idle for too long."""
    connections = SocketMap()
    idle = IdleConnection(socket_pair[0], connections)
    connections.poll(0)
    idle.wants_to_write = True

    def has_written() -> bool:
        connections.poll(0.01)
        return not idle.wants_to_write

    wait_for("the pending write", has_written, bool, TIMEOUT_REAL_S)
    assert socket_pair[1].recv(10) == b"ok"


def test_closed_connection_is_removed_from_the_map(socket_pair: tuple[socket.socket, socket.socket]) -> None:
    """The next connection may reuse its descriptor."""
    connections = SocketMap()
    IdleConnection(socket_pair[0], connections)
    connections.poll(0)
    socket_pair[1].close()
    connections.poll(TIMEOUT_REAL_S)
    assert not connections
    connections.poll(0)
