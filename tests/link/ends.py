"""A server without any behavior, so that a test can drive both ends of a connection through a link."""

import socket
import struct
from contextlib import ExitStack

import pytest

from cutheal.harness.link.address import connect

DEADLINE_S = 60.0
"""For what must happen."""

SILENCE_S = 0.1
"""For what must not happen."""


class Ends:
    """A listener, a link to it, and the connections that a test has opened."""

    def __init__(self, listener, link, stack: ExitStack):
        listener.settimeout(DEADLINE_S)
        self.listener = listener
        self.link = link
        self._stack = stack

    def connect(self, timeout_s=DEADLINE_S):
        """Return the client's end of a new connection."""
        is_unix = self.link.address.startswith("/")
        address = self.link.address if is_unix else (self.link.host, self.link.port)
        return self._stack.enter_context(connect(address, timeout_s))

    def accept(self):
        """Return the server's end of the next connection."""
        server = self._stack.enter_context(self.listener.accept()[0])
        server.settimeout(DEADLINE_S)
        return server

    def pair(self):
        """Return both ends of a new connection that has carried one request and its reply."""
        client, server = self.connect(), self.accept()
        exchange(client, server)
        return client, server


def accept_and_close(listener):
    """Remove the connection with which `link` has checked that the server is there."""
    listener.accept()[0].close()


def receive(sock, size_bytes):
    data = bytearray()
    while len(data) < size_bytes and (piece := sock.recv(size_bytes - len(data))):
        data += piece
    return bytes(data)


def passes(sender, receiver, data):
    sender.sendall(data)
    assert receive(receiver, len(data)) == data


def exchange(client, server, request=b"PING\r\n", reply=b"+PONG\r\n"):
    passes(client, server, request)
    passes(server, client, reply)


def assert_silent(*socks):
    for sock in socks:
        sock.settimeout(SILENCE_S)
        with pytest.raises(TimeoutError):
            sock.accept() if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN) else sock.recv(1)
        sock.settimeout(DEADLINE_S)


def assert_reset(sock):
    with pytest.raises(ConnectionResetError):
        sock.recv(1)


def abort(sock):
    """Close a socket with a reset."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


def enable_keepalive(sock):
    """Probe after one idle second, and give up one second later."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT):
        sock.setsockopt(socket.IPPROTO_TCP, option, 1)
