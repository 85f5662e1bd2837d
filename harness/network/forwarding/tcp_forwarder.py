"""Forwards one TCP connection between two non-blocking sockets, with backpressure.

Bytes pass unchanged and in order. A half-close is forwarded as a half-close, and a reset as a reset.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from errno import EINPROGRESS
from functools import partial

from cutheal.harness.machine.event_loop import READ, RESET_ON_CLOSE, WRITE, EventLoop, OnReady
from cutheal.harness.machine.processes.sockets import SocketAddress

OnData = Callable[[bool, memoryview], None]
"""A callback that sees all traffic. Its arguments are whether the client sent the bytes, and the bytes."""


def ignore_data(_from_client: bool, _chunk: memoryview) -> None:
    """Do nothing. This is the default `OnData`."""


@dataclass(slots=True, eq=False)
class _Side:
    """One of the two sockets of a forwarded connection."""

    socket: socket.socket
    other: "_Side" = field(init=False, repr=False)
    unsent: bytes = b""
    watched_events: int = 0
    received_eof: bool = False
    sent_eof: bool = False


class TcpForwarder:
    """An accepted client connection, joined to a connection to the upstream.

    Call `connect` to open the upstream connection, or `start` if `upstream` is already connected.
    """

    def __init__(
        self,
        loop: EventLoop,
        client: socket.socket,
        upstream: socket.socket | None = None,
        on_data: OnData = ignore_data,
        on_closed: Callable[[], None] = lambda: None,
    ) -> None:
        self._loop = loop
        self._on_data = on_data
        self._on_closed = on_closed
        client.setblocking(False)
        if upstream is None:
            upstream = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._client = _Side(client)
        self._upstream = _Side(upstream)
        self._client.other = self._upstream
        self._upstream.other = self._client
        self._is_closed = False

    def connect(self, address: SocketAddress) -> None:
        """Connect to the upstream and start forwarding. If that fails, reset the client."""
        if self._upstream.socket.connect_ex(address) not in (0, EINPROGRESS):
            self.reset()
            return
        self._upstream.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            # On loopback the handshake is usually complete by now, which saves an iteration of the loop.
            self._upstream.socket.getpeername()
        except OSError:
            self._watch(self._upstream, WRITE, self._on_connect_finished)
        else:
            self.start()

    def start(self) -> None:
        """Start forwarding, beginning with what the client has already sent."""
        self._on_ready(self._client, READ)

    def reset(self) -> None:
        """Close both sockets with an RST."""
        for side in (self._client, self._upstream):
            with suppress(OSError):
                side.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        self.close()

    def close(self) -> None:
        """Close both sockets, and discard unsent data."""
        if self._is_closed:
            return
        self._is_closed = True
        for side in (self._client, self._upstream):
            if side.watched_events:
                self._loop.forget(side.socket)
            side.socket.close()
        self._on_closed()

    def _on_connect_finished(self, _events: int) -> None:
        if self._upstream.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self.reset()  # the client was already accepted, so a refusal can only be passed on as a reset
            return
        self.start()

    def _on_ready(self, side: _Side, events: int) -> None:
        try:
            if events & WRITE:
                self._flush(side)
            if events & READ and not self._is_closed:
                self._forward_from(side)
        except BlockingIOError:
            pass
        except OSError:
            self.reset()
        if not self._is_closed:
            self._update_watch(side.other)
            self._update_watch(side)

    def _forward_from(self, source: _Side) -> None:
        buffer = self._loop.chunk
        received_bytes = source.socket.recv_into(buffer)
        target = source.other
        if not received_bytes:
            source.received_eof = True
            self._send_eof(target)
            return
        try:
            sent_bytes = target.socket.send(buffer[:received_bytes])
        except BlockingIOError:
            sent_bytes = 0
        if sent_bytes < received_bytes:
            target.unsent = bytes(buffer[sent_bytes:received_bytes])
        self._on_data(source is self._client, buffer[:received_bytes])

    def _flush(self, target: _Side) -> None:
        sent_bytes = target.socket.send(target.unsent)
        target.unsent = target.unsent[sent_bytes:]
        if target.other.received_eof:
            self._send_eof(target)

    def _send_eof(self, target: _Side) -> None:
        """Forward an EOF, unless data that precedes it is still unsent."""
        if target.unsent or target.sent_eof:
            return
        target.sent_eof = True
        if target.received_eof:
            self.close()
        else:
            target.socket.shutdown(socket.SHUT_WR)

    def _update_watch(self, side: _Side) -> None:
        """Apply backpressure: a side is read only while the other side has no unsent data."""
        events = 0 if side.received_eof or side.other.unsent else READ
        if side.unsent:
            events |= WRITE
        if events != side.watched_events:
            self._watch(side, events, partial(self._on_ready, side))

    def _watch(self, side: _Side, events: int, on_ready: OnReady) -> None:
        self._loop.watch(side.socket, events, on_ready)
        side.watched_events = events
