"""The proxy's listening sockets, to which the sockets of the filtered processes are connected."""

import errno
import os
import socket
import struct
import sys
from typing import Any

from cutheal.harness.machine.kernel.seccomp import syscall
from cutheal.harness.sweep.interception.destinations import Destination, TcpDestination

ACCEPT_TIMEOUT_S = 5.0
_UCRED = struct.Struct("iII")


class Entrances:
    """Has one listener for each address family. It accepts only connections that it has made itself."""

    def __init__(self) -> None:
        self._listeners: dict[tuple[socket.AddressFamily, str], socket.socket] = {}

    def connect(self, caller_socket: socket.socket, destination: Destination) -> tuple[socket.socket, int]:
        """Connect another process's socket to the proxy.

        Returns:
            The proxy's end, and the errno that the caller is owed: EINPROGRESS if its socket does not block.
        """
        listener = self._listener_for(destination)
        sockaddr = _sockaddr(listener.family, listener.getsockname())
        result = 0
        try:
            syscall("connect", caller_socket.fileno(), sockaddr, len(sockaddr))
        except BlockingIOError as error:
            if error.errno != errno.EINPROGRESS:
                raise
            result = errno.EINPROGRESS
        while True:
            accepted, peer = listener.accept()
            if listener.family == socket.AF_UNIX:
                credentials = accepted.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)  # type: ignore[attr-defined, unused-ignore]
                is_ours = _UCRED.unpack(credentials)[0] == os.getpid()
            else:
                is_ours = peer[:2] == caller_socket.getsockname()[:2]
            if is_ours:
                return accepted, result
            accepted.close()

    def close(self) -> None:
        """Close the listeners."""
        for listener in self._listeners.values():
            listener.close()

    def _listener_for(self, destination: Destination) -> socket.socket:
        host = _loopback_host(destination) if isinstance(destination, TcpDestination) else ""
        key = (destination.family, host)
        if key not in self._listeners:
            listener = socket.socket(destination.family)
            try:
                listener.bind((host, 0) if host else "")  # An empty name picks an unused abstract one.
                listener.listen(socket.SOMAXCONN)
            except OSError:
                listener.close()
                raise
            listener.settimeout(ACCEPT_TIMEOUT_S)
            self._listeners[key] = listener
        return self._listeners[key]


def _loopback_host(destination: TcpDestination) -> str:
    if destination.family == socket.AF_INET:
        return "127.0.0.1"
    # A container often has no ::1, but its IPv6 sockets can still reach IPv4 addresses.
    return "::1" if destination.plain_host.version == 6 else "::ffff:127.0.0.1"


def _sockaddr(family: socket.AddressFamily, address: Any) -> bytes:
    start = family.to_bytes(2, sys.byteorder)
    if family == socket.AF_UNIX:
        return start + bytes(address)
    port, host = int(address[1]).to_bytes(2), socket.inet_pton(family, address[0])
    return start + port + (host + bytes(8) if family == socket.AF_INET else bytes(4) + host + bytes(4))
