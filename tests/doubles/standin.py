"""A minimal single-threaded node that responds to probes (`POST` and `GET /cutheal/probe?id=`) on one port.

`/stream` sends up to 32 MB/s from a separate thread for as long as the connection lasts.
"""

import json
import selectors
import socket
import threading
import time
from contextlib import suppress
from typing import Self
from urllib.parse import parse_qs, urlsplit

CHUNK, PAUSE_REAL_S = bytes(65536), 0.002
"""A stream sends one chunk and then pauses."""


class StandIn:
    """Listens on `address`, and can be paused, killed and restarted on the same port.

    Probes are recorded in `seen`, which the ports of one node share. Every response has the given `status`.
    """

    def __init__(self, address: str, seen: dict[str, float] | None = None, status: str = "200 OK") -> None:
        self.address = address
        self.seen: dict[str, float] = {} if seen is None else seen
        self._status = status
        self._running = threading.Event()
        self.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        if self._thread.is_alive():
            self.kill()

    def start(self) -> None:
        host, port = self.address.rsplit(":", 1)
        self._listener = socket.create_server((host, int(port)), backlog=128)
        self._listener.setblocking(False)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._listener, selectors.EVENT_READ)
        self._wake, self._woken = socket.socketpair()
        self._selector.register(self._woken, selectors.EVENT_READ)
        self._running.set()
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def kill(self) -> None:
        self._wake.send(b"x")
        self._running.set()
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()  # type: ignore[union-attr]
        self._selector.close()
        self._wake.close()

    def pause(self) -> None:
        """Stop responding, but keep all connections open."""
        self._running.clear()

    def resume(self) -> None:
        """Respond to the queued requests and continue."""
        self._running.set()

    def _serve(self) -> None:
        buffers: dict[socket.socket, bytes] = {}
        while True:
            for key, _ in self._selector.select():
                self._running.wait()
                sock = key.fileobj
                if sock is self._woken:
                    return
                if sock is self._listener:
                    connection, _ = sock.accept()
                    buffers[connection] = self._take(connection, b"")
                    self._selector.register(connection, selectors.EVENT_READ)
                else:
                    self._read(sock, buffers)

    def _read(self, sock: socket.socket, buffers: dict[socket.socket, bytes]) -> None:
        """Handle incoming data. The client may disconnect before it gets its response."""
        try:
            data = sock.recv(65536)
            buffers[sock] = self._take(sock, buffers[sock] + data)
        except ConnectionResetError, BrokenPipeError:
            data = b""
        if not data:
            del buffers[sock]
            self._selector.unregister(sock)
            sock.close()

    def _take(self, sock: socket.socket, received: bytes) -> bytes:
        """Respond to all complete requests, and return the remaining bytes."""
        while b"\r\n\r\n" in received:
            head, _, received = received.partition(b"\r\n\r\n")
            if head.startswith(b"GET /stream "):
                threading.Thread(target=_stream, args=[sock.dup()], daemon=True).start()
                continue
            sock.sendall(self._response_to(head))
        return received

    def _response_to(self, head: bytes) -> bytes:
        method, target = head.decode().split("\r\n")[0].split(" ")[:2]
        body = json.dumps(self._probe_body(method, parse_qs(urlsplit(target).query)["id"][0])).encode()
        return b"HTTP/1.1 %b\r\nContent-Length: %d\r\n\r\n" % (self._status.encode(), len(body)) + body

    def _probe_body(self, method: str, probe_id: str) -> dict[str, object]:
        if method == "POST":
            self.seen[probe_id] = time.monotonic()
            return {"id": probe_id}
        return {"seen": {name: self.seen.get(name) for name in probe_id.split(",")}}


def _stream(connection: socket.socket) -> None:
    never = threading.Event()
    with connection, suppress(OSError):
        connection.setblocking(True)
        while True:
            connection.sendall(CHUNK)
            never.wait(PAUSE_REAL_S)
