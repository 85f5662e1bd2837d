"""Runs the real transport's listener on simulated sockets, to check that it limits silent connections.

Messages between simulated members do not pass through the transport.
"""

import itertools
import selectors
from collections import deque
from collections.abc import Mapping
from typing import Any

from cryptography.fernet import Fernet

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.raft.transport import Transport
from cutheal.nodecore.runtime.probe_arrivals import ProbeArrivals
from tests.nodecore.core.world import World
from tests.nodecore.simulation.outcome import Violation
from tests.nodecore.simulation.raft.cluster import TIMINGS

MAX_DESCRIPTORS = 512
"""Half of the usual limit of a process. The client API needs the rest."""
SECRET = Fernet.generate_key().decode()


class SimulatedSocket:
    """A socket that never receives data. If it listens, `backlog` holds the connections to accept."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.backlog: deque[SimulatedSocket] = deque()

    def fileno(self) -> int:
        return self._descriptor

    def accept(self) -> tuple[SimulatedSocket, None]:
        return self.backlog.popleft(), None

    def close(self) -> None:
        self._descriptor = -1

    def setblocking(self, _blocking: bool) -> None: ...

    def setsockopt(self, *_option: int) -> None: ...


class SimulatedSelector(selectors.BaseSelector):
    """Never blocks. It records the timeout instead, so that the simulation can wake the transport in time."""

    def __init__(self, listener: SimulatedSocket) -> None:
        self._listener = listener
        self._keys: dict[Any, selectors.SelectorKey] = {}
        self.timeout_s: float | None = None

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        self._keys[fileobj] = selectors.SelectorKey(fileobj, fileobj.fileno(), events, data)
        return self._keys[fileobj]

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        return self._keys.pop(fileobj)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self.timeout_s = timeout
        return [(self._keys[self._listener], selectors.EVENT_READ)] if self._listener.backlog else []

    def get_map(self) -> Mapping[Any, selectors.SelectorKey]:
        return self._keys


class SimulatedListener:
    """The Raft port of one member."""

    def __init__(self, world: World, address: str) -> None:
        self._world = world
        self._address = address
        self._descriptors = itertools.count()
        self._socket: Any = self._new_socket()
        self._selector = SimulatedSelector(self._socket)
        inbox: Any = self._new_socket()
        config = NodeConfig(
            name=address, address=address, identity_header="X-Member", identity_value=SECRET, time_scale=1.0
        )
        self._transport = Transport(
            config,
            self._socket,
            {},
            ProbeArrivals(1),
            inbox,
            selector=self._selector,
            clock=lambda: world.now,
        )

    def open_silent_connections(self, count: int) -> None:
        connections = [self._new_socket() for _ in range(count)]
        self._socket.backlog += connections
        while self._socket.backlog:
            self._transport.receive(None)
            if len(self._selector.get_map()) > MAX_DESCRIPTORS:
                raise Violation(f"the Raft port of {self._address} uses over {MAX_DESCRIPTORS} descriptors")
        self._wake()
        self._world.later(TIMINGS.raft_connection_s + 1.0, lambda: self._check_closed(connections))

    def _new_socket(self) -> SimulatedSocket:
        return SimulatedSocket(next(self._descriptors))

    def _wake(self) -> None:
        self._transport.receive(None)
        if self._selector.timeout_s is not None:
            self._world.later(self._selector.timeout_s + 1e-6, self._wake)

    def _check_closed(self, connections: list[SimulatedSocket]) -> None:
        if any(connection.fileno() >= 0 for connection in connections):
            raise Violation(f"the Raft port of {self._address} did not close a silent connection")
