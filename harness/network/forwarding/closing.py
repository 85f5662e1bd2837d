"""The two ways in which the proxy gets rid of a socket: with a reset, or with a FIN that loses no data."""

import socket
from collections.abc import Callable
from contextlib import suppress

from cutheal.harness.machine.event_loop import READ, RESET_ON_CLOSE, EventLoop
from cutheal.harness.machine.sockets.socket_state import find_socket


def reset(loop: EventLoop, sock: socket.socket) -> None:
    """Close a socket so that its peer sees a reset. The peer of a Unix socket sees an ordinary close."""
    with suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    loop.drop(sock)


class LingeringClose:
    """Sends a FIN, and reads from the socket until its peer closes too.

    A plain close() turns into a reset if the peer is still sending, and a reset can destroy a response that
    the peer has not read yet. HTTP servers close in the same way (RFC 9112, section 9.6).

    Args:
        loop: the proxy's event loop.
        sock: the socket to close.
        lingering: the set of such sockets, from which this one removes itself.
        on_data: if given, data from the peer is answered with a reset, as by a closed socket, and reported
            by calling this.
    """

    def __init__(
        self,
        loop: EventLoop,
        sock: socket.socket,
        lingering: set[LingeringClose],
        on_data: Callable[[], None] | None = None,
    ) -> None:
        self._loop = loop
        self._socket = sock
        self._lingering = lingering
        self._on_data = on_data
        lingering.add(self)
        with suppress(OSError):
            sock.shutdown(socket.SHUT_WR)
        loop.watch(sock, READ, lambda _events: self.read())

    @property
    def is_finished(self) -> bool:
        """Whether the socket is closed, because the peer has closed or used its own."""
        return self not in self._lingering

    def has_peer_read_end(self) -> bool:
        """Return whether a peer on this machine has read the FIN, but has not closed its socket."""
        if self.is_finished or self._socket.family == socket.AF_UNIX:
            return False
        try:
            peer = find_socket(
                self._socket.family, self._socket.getpeername()[:2], self._socket.getsockname()[:2]
            )
        except OSError:
            return False
        return peer is not None and peer.has_read_end

    def read(self) -> None:
        """Discard what has arrived, and finish if the peer has closed."""
        if self.is_finished:
            return
        try:
            size_bytes = self._socket.recv_into(self._loop.chunk)
        except BlockingIOError:
            return
        except OSError:
            size_bytes = 0
        if not size_bytes:
            self.finish()
        elif self._on_data is not None:
            self._on_data()
            self._lingering.discard(self)
            reset(self._loop, self._socket)

    def finish(self) -> None:
        """Close the socket now."""
        self._lingering.discard(self)
        self._loop.drop(self._socket)
