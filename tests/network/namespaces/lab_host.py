"""A network namespace for tests of the switch. A child process owns it, and creates sockets there on request.

The child is `python -m tests.network.namespaces.lab_host UID ADDRESS...`, and its stdin is a Unix socket. It
first sends its TUN device, and then one socket for each request.
"""

import os
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from cutheal.harness.machine.kernel import namespaces
from cutheal.harness.network.namespaces.tun_device import make_network
from tests.doubles.forked import Forked, become_user

ROOT = Path(__file__).parents[3]
TIMEOUT_REAL_S = 60.0


class LabHost:
    """The test's handle on such a host. `address` is in 127.0.0.0/8; `private` and `ipv6` are the others."""

    def __init__(self, name: str, addresses: Sequence[str], channel: socket.socket) -> None:
        self.name = name
        self.addresses = addresses
        self.address, self.private, self.ipv6 = addresses
        self._channel = channel
        self._sockets: list[socket.socket] = []

    def new_socket(
        self, kind: int = socket.SOCK_STREAM, protocol: int = 0, family: int = socket.AF_INET
    ) -> socket.socket:
        """Return a socket on this host, which stays open until `close_all`."""
        self._channel.sendall(bytes([family, kind, protocol]))
        _, (fd,), _, _ = socket.recv_fds(self._channel, 1, 1)
        return self._keep(socket.socket(fileno=fd))

    def socket_for(self, address: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
        """Return a socket of the family that this address belongs to."""
        return self.new_socket(kind, family=socket.AF_INET6 if ":" in address else socket.AF_INET)

    def listen_on(self, port: int) -> socket.socket:
        listener = self.new_socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("", port))
        listener.listen()
        return listener

    def accept(self, listener: socket.socket) -> socket.socket:
        connection, _ = listener.accept()
        return self._keep(connection)

    def connect_to(self, target: LabHost, port: int) -> socket.socket:
        client = self.new_socket()
        client.connect((target.address, port))
        return client

    def close_all(self) -> None:
        while self._sockets:
            self._sockets.pop().close()

    def _keep(self, new_socket: socket.socket) -> socket.socket:
        new_socket.settimeout(TIMEOUT_REAL_S)
        self._sockets.append(new_socket)
        return new_socket


@contextmanager
def start_host(name: str, addresses: Sequence[str], uid: int) -> Iterator[tuple[LabHost, int]]:
    """Yield a new host and its TUN device. Raises PermissionError if this machine does not allow that."""
    channel, child_end = socket.socketpair()
    with channel, Forked([__name__, uid, *addresses], cwd=ROOT, stdin=child_end):
        child_end.close()
        message, fds, _, _ = socket.recv_fds(channel, 1000, 1)
        if not fds:
            raise PermissionError(message.decode())
        try:
            yield LabHost(name, addresses, channel), fds[0]
        finally:
            channel.shutdown(socket.SHUT_RDWR)


def main(channel: socket.socket, uid: int, addresses: Sequence[str]) -> None:
    """Own the namespace until the test closes the channel."""
    try:
        if uid:
            become_user(uid)
            namespaces.gain_capabilities()
        tun_fd = make_network(addresses)
    except OSError as error:
        channel.sendall(str(error).encode())
        return
    socket.send_fds(channel, [b"+"], [tun_fd])
    os.close(tun_fd)
    while request := channel.recv(3):
        family, kind, protocol = request
        with socket.socket(family, kind, protocol) as new_socket:
            socket.send_fds(channel, [b"+"], [new_socket.fileno()])


if __name__ == "__main__":
    main(socket.socket(fileno=0), int(sys.argv[1]), sys.argv[2:])
