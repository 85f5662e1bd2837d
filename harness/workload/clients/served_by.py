"""Finds out which node served an operation, when a client library chooses the node itself.

A client that is given the address of a Redis Sentinel, for example, sends its writes to the primary. An audit
hook (PEP 578) reports the sockets that the client connects, and the kernel counts the bytes that each has
received. The hook does not see a library that connects from C code, or from threads of its own. Only the
slower `nodes_answering` does.
"""

import socket
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache
from typing import Any
from weakref import ref

from cutheal.harness.machine.sockets.open_connections import connections_to
from cutheal.harness.machine.sockets.socket_state import received_bytes_of


@dataclass(slots=True)
class _Connection:
    node: str
    socket: ref[socket.socket]
    received_bytes: int = 0


class ServingNodeTracker:
    """Follows the connections of one client.

    Args:
        names_by_address: The name of the node at each `ip:port`.
    """

    def __init__(self, names_by_address: Mapping[str, str]) -> None:
        _install_audit_hook()
        self._names_by_address = names_by_address
        self._connections: list[_Connection] = []
        self._connect_counts = Counter[str]()
        self.node: str | None = None
        """The node that served the last operation, or None if that is unknown."""

    @property
    def nodes_used(self) -> set[str]:
        """All nodes to which the client was seen to connect."""
        return set(self._connect_counts)

    @contextmanager
    def operation(self) -> Iterator[None]:
        """Set `node` to the node that the client uses inside the block.

        If it uses several, the newest connection counts, because discovery and redirects come first.
        """
        known_count = len(self._connections)
        token = _CURRENT.set(self)
        try:
            yield
        finally:
            _CURRENT.reset(token)
            new_connections = self._connections[known_count:]
            newly_connected_node = new_connections[-1].node if new_connections else None
            responding_node = self._newest_responding_node()
            # Without a response, the request most likely went where the previous one did.
            self.node = newly_connected_node or responding_node or self.node

    def on_connect(self, connecting: object, address: object) -> None:
        """Follow a socket if it connects to a node."""
        if not isinstance(connecting, socket.socket) or not isinstance(address, tuple):
            return
        node = self._names_by_address.get(":".join(map(str, address[:2])))
        if node is not None:
            self._connections.append(_Connection(node, ref(connecting)))
            self._connect_counts[node] += 1

    def nodes_answering(self, request: Callable[[], object]) -> set[str]:
        """Make a request, and return the nodes whose data has arrived on any open connection.

        The nodes to which the client connects meanwhile count too, because it may close those connections.
        """
        earlier_counts = self._connect_counts.copy()
        before = connections_to(self._names_by_address)
        request()
        changed = connections_to(self._names_by_address) - before
        newly_connected = set(self._connect_counts - earlier_counts)
        return newly_connected | {self._names_by_address[connection.peer] for connection in changed}

    def _newest_responding_node(self) -> str | None:
        """Return the node of the newest connection that has received data since the last call."""
        node = None
        still_open = []
        for connection in self._connections:
            sock = connection.socket()
            received_bytes = received_bytes_of(sock) if sock else None
            if received_bytes is None:
                continue
            if received_bytes > connection.received_bytes:
                node, connection.received_bytes = connection.node, received_bytes
            still_open.append(connection)
        self._connections = still_open
        return node


_CURRENT: ContextVar[ServingNodeTracker | None] = ContextVar("serving_node_tracker", default=None)


@cache
def _install_audit_hook() -> None:
    """Install the hook once, because it cannot be removed."""
    sys.addaudithook(_on_audit_event)


def _on_audit_event(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect" and (tracker := _CURRENT.get()) is not None:
        tracker.on_connect(*arguments)
