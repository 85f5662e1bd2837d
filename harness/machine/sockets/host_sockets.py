"""Obtains a socket in the network namespace of a host, from any process.

A socket stays in the namespace in which it was created. The host's port forwarder creates
one on request and passes it back over a Unix socket (SCM_RIGHTS), so the caller needs no privileges.
"""

import socket
from pathlib import Path

from cutheal.harness.machine.sockets.socket_paths import short_socket_path

SOCKET_REQUESTS = "sockets"
"""The name of that Unix socket in the cluster's directory."""


def socket_on(cluster_directory: Path, host: str, family: int, kind: int, protocol: int) -> int:
    """Return the file descriptor of a new socket on a host. Raises OSError if the port forwarder is gone."""
    with (
        socket.socket(socket.AF_UNIX) as connection,
        short_socket_path(cluster_directory / SOCKET_REQUESTS) as path,
    ):
        connection.connect(path)
        connection.sendall(f"{host} {family} {kind} {protocol}".encode())
        _, descriptors, _, _ = socket.recv_fds(connection, 1, 1)
    if not descriptors:
        raise ConnectionError(f"the port forwarder could not create a socket on {host}")
    return descriptors[0]
