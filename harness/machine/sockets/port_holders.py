"""Keeps a TCP port for a server that does not listen at present, so that nothing else takes the port.

On Linux, the holder is a socket that is bound with SO_REUSEADDR and never listens. The kernel then assigns
the port to no other program, but a server that also sets SO_REUSEADDR (as waitress and Go do) can listen on
it, and can do so again after a kill -9.

On macOS, such a socket would keep the server out too, and would drop the connection attempts that the port of
a dead server has to refuse. So ports come from a range that the kernel never assigns. Each has a companion
UDP port, and the process that has bound the companion owns the port. That excludes other workers, other runs
and other users, and ends when the owner dies.
"""

import errno
import os
import socket
from collections.abc import Iterator

from cutheal.harness.machine.kernel import linux

_MACOS_PORTS = range(20_000, 26_000)
"""These and their companions are below the ephemeral ports of macOS and of Linux."""

_COMPANION_OFFSET = len(_MACOS_PORTS)


def hold_port(host: str, port: int = 0) -> tuple[int, socket.socket]:
    """Return this port or any free one, and a socket that holds it. macOS cannot hold a given port.

    Raises:
        OSError: The address does not exist, or the port is in use, or all are.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    if linux.LINUX:
        holder = bind_reusable(socket.socket(family), (host, port))
        return holder.getsockname()[1], holder
    if port:
        return port, socket.socket(family)
    for candidate in _from_a_random_start(_MACOS_PORTS):
        holder = socket.socket(type=socket.SOCK_DGRAM)
        try:
            holder.bind(("127.0.0.1", candidate + _COMPANION_OFFSET))
            with socket.socket(family) as probe:
                probe.bind((host, candidate))  # Without SO_REUSEADDR, any other user of the port is noticed.
        except OSError as error:
            holder.close()
            if error.errno != errno.EADDRINUSE:
                raise
        else:
            return candidate, holder
    raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))


def bind_reusable(sock: socket.socket, address: tuple[str, int] | str, backlog: int = 0) -> socket.socket:
    """Bind `sock` with SO_REUSEADDR, make it listen if `backlog` is not 0, and return it.

    Raises:
        OSError: Binding or listening failed. The socket has been closed.
    """
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(address)
        if backlog:
            sock.listen(backlog)
    except OSError:
        sock.close()
        raise
    return sock


def _from_a_random_start(ports: range) -> Iterator[int]:
    start = int.from_bytes(os.urandom(4)) % len(ports)
    yield from ports[start:]
    yield from ports[:start]
