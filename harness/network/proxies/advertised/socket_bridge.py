"""Stands in for the TCP port of a server that listens on a Unix socket, where other users cannot reach it."""

import errno
import os
import socket

from cutheal.harness.machine.control_channel import BACKLOG
from cutheal.harness.machine.event_loop import EventLoop, Listener
from cutheal.harness.machine.sockets.sockets import SocketAddress
from cutheal.harness.network.forwarding.tcp_forwarder import TcpForwarder


class SocketBridge:
    """Listens at a node's address for as long as its server listens at a path. Links and probes pass it."""

    def __init__(self, loop: EventLoop, address: SocketAddress, path: str) -> None:
        self._loop = loop
        self._address = address
        self._path = path
        self._listener: Listener | None = None
        self._descriptor = os.open(os.devnull, os.O_RDONLY)
        self.server = f"/proc/self/fd/{self._descriptor}"
        """Leads to the server's socket. Unlike the path, it is short, and never follows a symbolic link."""

    def follow_server(self) -> None:
        """Accept or refuse connections, as the server does."""
        is_listening = self._find_server()
        if is_listening and self._listener is None:
            sock = socket.create_server(self._address, backlog=BACKLOG)
            self._listener = Listener(self._loop, sock, self._accept)
        elif self._listener and not is_listening:
            self._listener.close()
            self._listener = None

    def _find_server(self) -> bool:
        try:
            found = os.open(self._path, os.O_PATH | os.O_NOFOLLOW)  # type: ignore[attr-defined, unused-ignore]
        except FileNotFoundError:
            return False
        os.dup2(found, self._descriptor)
        os.close(found)
        # The file outlives a killed server. The wrong type of socket shows that, and no server notices it.
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
            return probe.connect_ex(self.server) == errno.EPROTOTYPE

    def _accept(self, client: socket.socket, _address: object) -> None:
        TcpForwarder(self._loop, client, socket.socket(socket.AF_UNIX)).connect(self.server)
