"""A scripted TCP peer that sends canned responses, or runs a handler that the test supplies."""

import select
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from socketserver import BaseServer
from typing import Self

Behavior = Callable[[socket.socket], None]


@contextmanager
def serving[Server: BaseServer](server: Server) -> Iterator[Server]:
    """Run a standard-library server in a thread until the block ends, and close it."""
    with server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


@contextmanager
def peer(*behaviors: Behavior) -> Iterator[str]:
    """Listen on a free port, handle the nth connection with the nth behavior, and yield `ip:port`.

    Connections that are still open at the end are closed.
    """
    listener = socket.create_server(("127.0.0.1", 0))
    opened: list[socket.socket] = []

    def serve() -> None:
        for behave in behaviors:
            try:
                connection, _ = listener.accept()
            except OSError:
                return
            opened.append(connection)
            try:
                behave(connection)
            except OSError:
                continue

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield "{}:{}".format(*listener.getsockname())
    finally:
        listener.shutdown(socket.SHUT_RDWR)
        listener.close()
        for connection in opened:
            try:
                connection.shutdown(socket.SHUT_RDWR)
            except OSError:
                continue  # The behavior has already closed it.
        thread.join(5)
        for connection in opened:
            connection.close()
        assert not thread.is_alive(), "a scripted peer did not end"


def read_request(connection: socket.socket) -> bytes:
    """Read one request with its body, or return no bytes if the other end has closed."""
    data = b""
    while b"\r\n\r\n" not in data:
        part = connection.recv(65536)
        if not part:
            return b""
        data += part
    head, _, body = data.partition(b"\r\n\r\n")
    lengths = (
        int(line.partition(b":")[2])
        for line in head.split(b"\r\n")
        if line.lower().startswith(b"content-length")
    )
    length = next(lengths, 0)
    while len(body) < length:
        body += connection.recv(65536)
    return head + b"\r\n\r\n" + body


def whole(body: bytes, status: bytes = b"200 OK") -> bytes:
    """Return a complete HTTP response with this body."""
    return b"HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def answering(*responses: bytes) -> Behavior:
    """Return a behavior that sends one of these responses per request, and then closes."""

    def behave(connection: socket.socket) -> None:
        for response in responses:
            read_request(connection)
            connection.sendall(response)
        connection.close()

    return behave


# A raw client for the fake nodes, which shares no code with the harness's probes.

SILENCE_REAL_S = 0.15
ANSWER_REAL_S = 60.0


class Caller:
    """One connection to "127.0.0.1:PORT", opened immediately.

    Raises:
        ConnectionRefusedError: Nothing is listening there.
    """

    def __init__(self, address: str) -> None:
        host, port = address.rsplit(":", 1)
        self._socket = socket.create_connection((host, int(port)), ANSWER_REAL_S)
        self.received = b""
        self.took_s = 0.0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def ask(self, call_id: str) -> None:
        """Send a probe with this ID. `outcome` waits for the response."""
        self._send_request(f"POST /?id={call_id}")

    def ask_for(self, count: int) -> None:
        """Request a response of about `10 * count` bytes."""
        self._send_request("GET /?id=" + ",".join(f"{number:04}" for number in range(count)))

    def send(self, data: bytes) -> None:
        """Send raw bytes until all are sent or the receiver stops reading."""
        self._socket.setblocking(False)
        sent = 0
        writable = select.poll()
        writable.register(self._socket, select.POLLOUT)
        while sent < len(data) and writable.poll(SILENCE_REAL_S * 1000):
            sent += self._socket.send(data[sent:])

    def read_stream(self, real_s: float) -> None:
        """Request an endless stream and read it for this long."""
        self._send_request("GET /stream")
        until = time.monotonic() + real_s
        while (left := until - time.monotonic()) > 0:
            self._socket.settimeout(left)
            if not self._socket.recv(65536):
                return

    def outcome(self, *, within_real_s: float = ANSWER_REAL_S) -> str:
        """Return `answered`, `closed` or `reset`, or `silent` on a timeout."""
        self._socket.settimeout(within_real_s)
        try:
            while not self._is_complete():
                data = self._socket.recv(65536)
                if not data:
                    return "closed"
                self.received += data
        except TimeoutError:
            return "silent"
        except ConnectionResetError:
            return "reset"
        finally:
            self.took_s = time.monotonic() - self._started_at
        return "answered"

    def end(self) -> str:
        """Wait until the connection ends, and return how: `closed` or `reset`."""
        self._started_at, self.received = time.monotonic(), b""
        return self.outcome()

    def _send_request(self, line: str) -> None:
        self.received = b""
        self._started_at = time.monotonic()
        try:
            self._socket.sendall(f"{line} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        except BrokenPipeError, ConnectionResetError:
            self.received = b""  # `outcome` reports how the connection ended.

    def _is_complete(self) -> bool:
        head, blank, body = self.received.partition(b"\r\n\r\n")
        return bool(blank) and len(body) >= int(head.rpartition(b" ")[2])
