"""What a forwarder remembers of each client that it has relayed to a node. Drills rest on these records."""

import socket
from collections import deque
from collections.abc import Collection
from dataclasses import dataclass
from time import monotonic
from typing import NamedTuple

CLIENTS_MAX = 10_000
"""How many of the latest connections are remembered for each node."""


class ForwardedConnection(NamedTuple):
    """A connection that has reached the address of `target` through a forwarder."""

    target: str
    accepted: float
    port: int
    client_port: int
    is_open: bool
    last_sent: float = 0.0
    """When the client last connected or sent anything."""
    last_served: float = 0.0
    """When it sent the last request that the server has responded to, or 0."""
    is_by_primary_address: bool = False
    source: str | None = None
    """The node that has opened it, if one has. In namespace mode, no node passes the forwarder."""
    dialed: str = ""
    """The `ip:port` to which the client has connected, while the connection is open."""
    client_ip: str = ""


@dataclass(slots=True)
class AcceptedClient:
    """A connection to a node, accepted at a time of CLOCK_MONOTONIC."""

    accepted: float
    server_port: int
    client_ip: str
    client_port: int
    connection: socket.socket
    is_by_primary_address: bool
    source: str | None = None
    last_sent: float = 0.0
    last_served: float = 0.0
    loses_replies: bool = False

    def on_data(self, from_client: bool, _chunk: memoryview) -> bool:
        """Note the time of a request, or that it has got a response. Return whether to drop the data."""
        if from_client:
            self.last_sent = monotonic()
        elif not self.loses_replies:
            self.last_served = self.last_sent
        return self.loses_replies and not from_client

    def summary(self, target: str) -> ForwardedConnection:
        """Return what the test's process learns about it."""
        is_open = self.connection.fileno() >= 0
        last_sent = max(self.accepted, self.last_sent)
        return ForwardedConnection(
            target,
            self.accepted,
            self.server_port,
            self.client_port,
            is_open,
            last_sent,
            self.last_served,
            self.is_by_primary_address,
            self.source,
            "{}:{}".format(*self.connection.getsockname()) if is_open else "",
            self.client_ip,
        )


class RecentClients(deque[AcceptedClient]):
    """The latest connections to one node."""

    def __init__(self) -> None:
        super().__init__(maxlen=CLIENTS_MAX)

    def lose_replies(self, client_ports: Collection[int]) -> None:
        """Drop all that the server sends on the present connections from these ports."""
        for client in self:
            client.loses_replies |= client.client_port in client_ports

    def used_since(self, since: float, target: str) -> list[ForwardedConnection]:
        """Return those that are open, or that have been used since a time."""
        summaries = (client.summary(target) for client in self)
        return [summary for summary in summaries if summary.is_open or summary.last_sent >= since]
