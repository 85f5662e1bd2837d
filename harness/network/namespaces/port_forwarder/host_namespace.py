"""Gives the port forwarder access to a host's network namespace, which it creates or a container owns.

A socket stays in the namespace in which it was created. So the port forwarder needs only a way to create
sockets there, and its main thread can stay in the test's namespace.
"""

import json
import os
import socket
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

from cutheal.harness.machine.kernel import namespaces
from cutheal.harness.machine.sockets.sockets import SocketTable
from cutheal.harness.network.namespaces.tun_device import make_network

SocketFactory = Callable[[int, int, int], socket.socket]
"""Creates a socket in some network namespace, given its family, type and protocol."""


class HostNamespace(NamedTuple):
    """The network namespace of a host. The receiver must close `tun_fd`."""

    name: str
    addresses: Sequence[str]
    tun_fd: int
    socket_table: SocketTable
    new_socket: SocketFactory


class NamespaceThread:
    """A worker thread that creates network namespaces, and moves between them with `setns`."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "networks")
        self._has_capabilities = False

    def create(self, name: str, addresses: Sequence[str], loopback_on: str) -> tuple[HostNamespace, int]:
        """Create the namespace of a host. Return it, and a file descriptor that keeps it alive."""
        if not self._has_capabilities:  # this must happen before the first task starts the thread
            namespaces.gain_capabilities()
            self._has_capabilities = True
        namespace_fd, tun_fd = self._thread.submit(_unshare_network, addresses, loopback_on).result()
        socket_table = self._call_in(namespace_fd, SocketTable)

        def new_socket(family: int, kind: int, protocol: int) -> socket.socket:
            return self._call_in(namespace_fd, partial(socket.socket, family, kind, protocol))

        return HostNamespace(name, addresses, tun_fd, socket_table, new_socket), namespace_fd

    def _call_in[T](self, namespace_fd: int, function: Callable[[], T]) -> T:
        def enter_and_call() -> T:
            namespaces.enter(namespace_fd, "the network namespace of a host")
            return function()

        return self._thread.submit(enter_and_call).result()


def receive_from_holder(holder: socket.socket) -> HostNamespace:
    """Return the namespace of a holder container that has just connected. See `holder.py`."""
    message, (tun_fd, sock_diag_fd), _, _ = socket.recv_fds(holder, 4096, 2)
    description = json.loads(message)
    name = description["host"]

    def new_socket(family: int, kind: int, protocol: int) -> socket.socket:
        holder.sendall(f"{family} {kind} {protocol}".encode())
        _, fds, _, _ = socket.recv_fds(holder, 1, 1)
        if not fds:
            raise ConnectionError(f"the container that owns the network namespace of {name} has exited")
        return socket.socket(fileno=fds[0])

    socket_table = SocketTable(kernel=socket.socket(fileno=sock_diag_fd))
    return HostNamespace(name, description["addresses"], tun_fd, socket_table, new_socket)


def _unshare_network(addresses: Sequence[str], loopback_on: str) -> tuple[int, int]:
    tun_fd = make_network(addresses, loopback_on)
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY), tun_fd
