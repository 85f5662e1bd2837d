"""A socket that is registered with the event loop only for the events that its owner currently needs."""

import socket
from collections.abc import Callable
from contextlib import suppress

from cutheal.harness.machine.event_loop import READ, RESET_ON_CLOSE, WRITE, EventLoop

Callback = Callable[[], object]


def _do_nothing() -> None:
    """Serve as the callback of a socket that has none."""


class WatchedSocket:
    """A non-blocking socket with callbacks for being readable, writable, and closed by us."""

    __slots__ = ("_loop", "_mask", "is_closed", "on_closed", "on_readable", "on_writable", "socket")

    def __init__(self, loop: EventLoop, sock: socket.socket) -> None:
        sock.setblocking(False)
        self.socket = sock
        self.is_closed = False
        self.on_readable: Callback = _do_nothing
        self.on_writable: Callback = _do_nothing
        self.on_closed: Callback = _do_nothing
        self._loop = loop
        self._mask = 0

    def set_watched(self, events: int, *, wanted: bool) -> None:
        """Start or stop watching for READ or WRITE."""
        mask = self._mask | events if wanted else self._mask & ~events
        if mask == self._mask or self.is_closed:
            return
        self._loop.watch(self.socket, mask, self._ready)
        self._mask = mask

    def apply_go_defaults(self) -> None:
        """Enable TCP_NODELAY and keep-alive, as Go does for every connection."""
        self._set_option(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._set_option(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    def receive(self, bytes_max: int) -> bytes | None:
        """Return the received bytes, b"" after an EOF or an error, or None if nothing has arrived."""
        try:
            return self.socket.recv(bytes_max)
        except BlockingIOError:
            return None
        except OSError:
            return b""

    def send(self, data: bytes | bytearray | memoryview) -> int | None:
        """Return the number of bytes sent, or None if the peer has gone."""
        try:
            return self.socket.send(data)
        except BlockingIOError:
            return 0
        except OSError:
            return None

    def reset_on_close(self) -> None:
        """Make `close` send an RST. This cannot be undone."""
        self._set_option(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)

    def close(self) -> None:
        """Close the socket if it is open. The peer sees a FIN, or an RST if there is unread data."""
        if self.is_closed:
            return
        self.set_watched(READ | WRITE, wanted=False)
        self.is_closed = True
        self.socket.close()
        on_closed = self.on_closed
        self.on_readable = self.on_writable = self.on_closed = _do_nothing
        on_closed()

    def _ready(self, mask: int) -> None:
        if mask & WRITE and self._mask & WRITE:
            self.on_writable()
        if mask & READ and self._mask & READ:
            self.on_readable()

    def _set_option(self, level: int, option: int, value: int | bytes) -> None:
        with suppress(OSError):  # macOS refuses options on a socket that has been reset.
            self.socket.setsockopt(level, option, value)
