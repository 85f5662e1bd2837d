"""Records the request that a user's `probe=` function sends, so that it can be replayed through the links.

The function, such as `lambda address: redis.Redis(*address).ping()`, is called once per node, through a
recording proxy that bypasses the links. Any reply to the replayed bytes proves a round trip to the node. If
the function hangs, the proxy closes its connection, and no thread is left behind.
"""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Self

from cutheal.execution.clock import monotonic
from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.event_loop import EventLoop, Listener
from cutheal.harness.machine.sockets.ports import HOST
from cutheal.harness.network.forwarding.tcp_forwarder import TcpForwarder, ignore_data
from cutheal.harness.network.proxies.verification.probe_protocols import RecordedProbe
from cutheal.harness.network.proxies.verification.probe_rounds import PROBE_TIMEOUT_S, RECEIVE_BYTES
from cutheal.outcomes.errors import CuthealError

GREETING_DELAY_MAX_S = 0.03
"""A server that speaks first, as in HTTP/2 and MySQL, normally starts within this time."""

GREETING_TIMEOUT_S = 1.0
"""The longest that a greeting may last, and the time allowed for one that seems to have been missed."""


class ProbeFailed(CuthealError):
    """The user's `probe=` function failed, or sent nothing to the address that it was given."""


def record_probe(
    function: Callable[[tuple[str, int]], object], address: str, greeting_bytes: int | None = None
) -> RecordedProbe:
    """Call the user's function against a server, and return what it sent before the first reply.

    If `greeting_bytes` is None, the length of the server's greeting is measured.

    Raises:
        ProbeFailed: the function raised, returned False, or sent nothing.
    """
    with _RecordingProxy(address, greeting_bytes) as proxy:
        try:
            result = function(proxy.address)
        except Exception as error:
            raise ProbeFailed(f"probe= raised {type(error).__name__}: {error}") from error
    if result is False:
        raise ProbeFailed("probe= returned False")
    if not proxy.request:
        raise ProbeFailed("probe= sent nothing: it must send a request to the address that it is given")
    return RecordedProbe(bytes(proxy.request), proxy.greeting_bytes or 0)


def sends_greeting(address: str, min_bytes: int) -> bool:
    """Return whether a server sends at least this many bytes to a client that sends nothing."""
    received_bytes = 0
    deadline = monotonic() + GREETING_TIMEOUT_S
    with suppress(OSError), socket.create_connection(socket_address(address), GREETING_TIMEOUT_S) as client:
        while received_bytes < min_bytes and (remaining_s := deadline - monotonic()) > 0:
            client.settimeout(remaining_s)
            data = client.recv(RECEIVE_BYTES)
            if not data:
                break
            received_bytes += len(data)
    return received_bytes >= min_bytes


class _RecordingProxy:
    """Forwards connections to a server in a thread, and records the first request on the first of them."""

    def __init__(self, server_address: str, greeting_bytes: int | None) -> None:
        self.request = bytearray()
        self.greeting_bytes = greeting_bytes
        self._bytes_from_server = 0
        self._server_address = socket_address(server_address)
        self._listener = socket.create_server((HOST, 0))
        self.address: tuple[str, int] = self._listener.getsockname()
        self._connections: list[TcpForwarder] = []
        self._loop = EventLoop()
        self._thread = threading.Thread(target=self._run, name="cutheal-probe-recorder", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self._loop.stop()
        with suppress(OSError):  # a connection wakes the loop, unless that has already timed out
            socket.create_connection(self.address, PROBE_TIMEOUT_S).close()
        self._thread.join()

    def _run(self) -> None:
        Listener(self._loop, self._listener, self._accept)
        self._loop.call_at(self._loop.now() + PROBE_TIMEOUT_S, self._loop.stop)
        with self._listener:
            self._loop.run()
        for connection in self._connections:
            connection.close()  # unblocks a function that still waits for a reply
        self._loop.close()

    def _accept(self, client: socket.socket, _address: object) -> None:
        try:
            server = socket.create_connection(self._server_address, PROBE_TIMEOUT_S)
        except OSError:
            client.close()
            return
        if self.greeting_bytes is None:
            self.greeting_bytes = self._forward_greeting(client, server)
        server.setblocking(False)
        on_data = ignore_data if self._connections else self._record
        connection = TcpForwarder(self._loop, client, server, on_data)
        self._connections.append(connection)
        connection.start()

    def _forward_greeting(self, client: socket.socket, server: socket.socket) -> int:
        """Forward what the server sends before it has received anything, and return its length."""
        deadline = monotonic() + GREETING_TIMEOUT_S
        server.settimeout(GREETING_DELAY_MAX_S)
        with suppress(OSError):  # a timeout ends the greeting
            while monotonic() < deadline and (data := server.recv(RECEIVE_BYTES)):
                self._bytes_from_server += len(data)
                client.sendall(data)
        return self._bytes_from_server

    def _record(self, from_client: bool, chunk: memoryview) -> None:
        if not from_client:
            self._bytes_from_server += len(chunk)
        elif self._bytes_from_server <= (self.greeting_bytes or 0):  # no reply yet
            self.request += chunk
