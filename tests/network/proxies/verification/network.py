"""Simulates the sockets of probes in virtual time. Every address leads to one server that takes probes."""

import errno
import json
import math
import socket
from collections import defaultdict
from contextlib import nullcontext
from dataclasses import dataclass
from selectors import EVENT_WRITE, SelectorKey
from types import SimpleNamespace

import pytest

from cutheal.harness.faults.node_links import address_text, socket_address
from cutheal.harness.network.proxies.verification import probe_rounds, prober, targets
from tests.machine.waits.virtual_clock import VirtualClock

NEVER = math.inf
CLOSE = b""


@dataclass
class Route:
    """What really happens to the traffic to one address. `reply` replaces the server's own reply."""

    connect_s: float = 0.0
    connect_error: int = 0
    request_s: float = 0.0
    reply_s: float = 0.001
    reply: bytes | type[OSError] | None = None


class Network:
    """The routes by address, and all connections that were ever opened."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.clock = VirtualClock(monkeypatch, probe_rounds)
        self.routes: dict[str, Route] = defaultdict(Route)
        self.connections: list[Connection] = []
        self.arrivals: dict[str, float] = {}
        sockets = SimpleNamespace(**vars(socket))
        sockets.socket = lambda _family: Connection(self)
        sockets.create_connection = self._connect
        for module in (probe_rounds, targets):
            monkeypatch.setattr(module, "socket", sockets)
            monkeypatch.setattr(module, "hide_from_watches", lambda _: None)
        monkeypatch.setattr(probe_rounds, "DefaultSelector", lambda: nullcontext(Selector(self.clock)))
        monkeypatch.setattr(prober, "is_idle", lambda connection: not connection.is_readable)
        monkeypatch.setattr(
            targets, "accepts", lambda host, port, _: not self.routes[address_text(host, port)].connect_error
        )

    def connections_to(self, address: str) -> list[Connection]:
        return [each for each in self.connections if each.address == socket_address(address)]

    def open_connections(self) -> list[Connection]:
        return [each for each in self.connections if each.is_open]

    def serve(self, request: bytes, arrives_at: float) -> bytes:
        """Record a probe, or report the probes that have arrived. Any other request gets "pong"."""
        if b"?id=" not in request:
            return b"pong"
        body = request.split()[1].partition(b"?id=")[2].decode()
        if request.startswith(b"POST"):
            self.arrivals[body] = arrives_at
        else:
            arrived = {name: at for name, at in self.arrivals.items() if at <= arrives_at}
            body = json.dumps({"seen": {name: arrived.get(name) for name in body.split(",")}})
        return f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()

    def _connect(self, address: tuple[str, int], _timeout_s: float) -> Connection:
        connection = Connection(self)
        if error := connection.connect_ex(address):
            raise OSError(error, "cannot connect")
        return connection


class Connection:
    """A client's socket. It follows the current route to its address, unless it has an `own_route`."""

    def __init__(self, network: Network) -> None:
        self._network, self._now = network, network.clock.now
        self._incoming: bytes | type[OSError] = CLOSE
        self._is_blocking = True
        self.address = ("", 0)
        self.own_route: Route | None = None
        self.connected_at = self.readable_at = NEVER
        self.is_open = False
        self.request = b""
        network.connections.append(self)

    @property
    def is_readable(self) -> bool:
        return self.readable_at <= self._now()

    @property
    def _route(self) -> Route:
        return self.own_route or self._network.routes[address_text(*self.address)]

    def deliver(self, incoming: bytes | type[OSError], after_s: float = 0.0) -> None:
        self._incoming, self.readable_at = incoming, self._now() + after_s

    def release(self, after_s: float = 0.0) -> None:
        """Let the last request through after all, and its reply too."""
        self.deliver(self._network.serve(self.request, self._now() + after_s), after_s)

    def setblocking(self, is_blocking: bool) -> None:
        self._is_blocking = is_blocking

    def connect_ex(self, address: tuple[str, int]) -> int:
        self.address = address
        self.connected_at = self._now() + self._route.connect_s
        self.is_open = not self._route.connect_error
        return errno.EINPROGRESS if self._route.connect_s else self._route.connect_error

    def getsockopt(self, _level: int, _option: int) -> int:
        return self._route.connect_error

    def sendall(self, request: bytes) -> None:
        assert self.is_open
        assert not self._is_blocking
        if request:
            route, self.request = self._route, request
            reply = route.reply
            if reply is None:
                reply = self._network.serve(request, self._now() + route.request_s)
            self.deliver(reply, route.request_s + route.reply_s)

    def recv(self, _size: int) -> bytes:
        if not self.is_readable:
            raise BlockingIOError
        if not isinstance(self._incoming, bytes):
            raise self._incoming
        if self._incoming != CLOSE:
            self.readable_at = NEVER
        return self._incoming

    def close(self) -> None:
        self.is_open = False


class Selector:
    """Advances the clock to the next event instead of blocking."""

    def __init__(self, clock: VirtualClock) -> None:
        self._clock = clock
        self._keys: dict[Connection, SelectorKey] = {}

    def register(self, connection, events: int, data: object = None) -> None:
        assert events
        self._keys[connection] = SelectorKey(connection, -1, events, data)

    modify = register

    def unregister(self, connection: Connection) -> None:
        del self._keys[connection]

    def select(self, timeout_s: float) -> list[tuple[SelectorKey, int]]:
        times = {
            key: connection.connected_at if key.events == EVENT_WRITE else connection.readable_at
            for connection, key in self._keys.items()
        }
        next_s = min(times.values(), default=NEVER) - self._clock.now()
        self._clock.pause(max(0.0, min(next_s, timeout_s)))
        return [(key, key.events) for key, at in times.items() if at <= self._clock.now()]
