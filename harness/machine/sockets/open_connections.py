"""Finds the TCP connections that this process has open, whichever library or thread has opened them."""

import gc
import os
import socket
import stat
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from cutheal.harness.machine.sockets.socket_state import received_bytes_of

DESCRIPTORS = Path("/dev/fd")

_KEEPS_BLOCKING_MODE = socket.SOCK_STREAM | getattr(socket, "SOCK_NONBLOCK", 0)
"""With any other type, Python applies its default timeout to a duplicate, and so to the original."""


class OwnConnection(NamedTuple):
    """A connection of this process. Its peer is given as "HOST:PORT"."""

    local_port: int
    peer: str
    received_bytes: int


def connected_to(addresses: Collection[str]) -> list[str]:
    """Return the peer address of each of this process's TCP sockets that is connected to one of `addresses`.

    A half-closed connection counts, but a reset one does not. Neither does a socket that only awaits garbage
    collection, as that of an aborted response does in its exception's traceback.
    """
    found = _connected_peers(addresses) if addresses else []
    if found:
        gc.collect()
        found = _connected_peers(addresses)
    return found


def leads_to(addresses: Collection[str]) -> bool:
    """Return whether this process has a TCP connection to one of these "HOST:PORT" addresses."""
    return bool(_connected_peers(addresses))


def connections_to(addresses: Collection[str]) -> set[OwnConnection]:
    """Return the present state of this process's TCP connections to these "HOST:PORT" addresses."""
    found = (_connection(int(entry.name)) for entry in DESCRIPTORS.iterdir())
    return {connection for connection in found if connection and connection.peer in addresses}


def _connected_peers(addresses: Collection[str]) -> list[str]:
    return sorted(connection.peer for connection in connections_to(addresses))


def _connection(descriptor: int) -> OwnConnection | None:
    """Return None if the descriptor is not a connected IPv4 socket."""
    try:
        if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            return None
        with socket.socket(type=_KEEPS_BLOCKING_MODE, fileno=os.dup(descriptor)) as duplicate:
            if duplicate.family is not socket.AF_INET:
                return None
            ip, port = duplicate.getpeername()
            return OwnConnection(
                duplicate.getsockname()[1], f"{ip}:{port}", received_bytes_of(duplicate) or 0
            )
    except OSError:
        return None
