"""Finds the TCP connections that this process has open, to detect clients that a test did not close."""

import gc
import os
import socket
import stat
from collections.abc import Collection
from pathlib import Path

DESCRIPTORS = Path("/dev/fd")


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


def _connected_peers(addresses: Collection[str]) -> list[str]:
    peers = [_peer(int(entry.name)) for entry in DESCRIPTORS.iterdir()]
    return sorted(peer for peer in peers if peer is not None and peer in addresses)


def _peer(descriptor: int) -> str | None:
    """Return the peer as "HOST:PORT", or None if the descriptor is not a connected IPv4 socket."""
    try:
        if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            return None
        with socket.socket(fileno=os.dup(descriptor)) as duplicate:
            if duplicate.family is not socket.AF_INET:
                return None
            ip, port = duplicate.getpeername()
    except OSError:
        return None
    return f"{ip}:{port}"
