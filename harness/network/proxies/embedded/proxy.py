"""A proxy of the embedded backend. Each change affects open connections as it does in Toxiproxy 2.12.

`enabled` is true exactly while the proxy listens, and `listen` is then the address that it is bound to.
"""

import errno
import os
import socket
from collections.abc import Callable, Sequence
from functools import partial
from random import Random

from cutheal.harness.faults.node_links import address_text
from cutheal.harness.machine.event_loop import WRITE, EventLoop, Listener
from cutheal.harness.machine.sockets.port_holders import bind_reusable
from cutheal.harness.network.proxies.embedded import ApiRefused
from cutheal.harness.network.proxies.embedded.addresses import (
    BadAddress,
    LoopbackAddress,
    NotLoopback,
    listen_address,
    upstream_addresses,
)
from cutheal.harness.network.proxies.embedded.proxy_stream import ProxyStream, ToxicStage
from cutheal.harness.network.proxies.embedded.toxics import ToxicConfig
from cutheal.harness.network.proxies.embedded.watched_socket import Callback, WatchedSocket

UPSTREAM, DOWNSTREAM = "upstream", "downstream"

MakeStages = Callable[[str], list[ToxicStage]]
"""A function that creates the chain of toxics for one direction of a new connection."""


class ProxiedConnection:
    """A client's connection and the matching connection to the upstream.

    It ends when both of its streams have ended, or when it is aborted. Both sockets are closed by then.
    """

    def __init__(
        self, loop: EventLoop, client: socket.socket, stages: MakeStages, on_ended: Callback
    ) -> None:
        self._loop = loop
        self._client = WatchedSocket(loop, client)
        self._upstream: WatchedSocket | None = None
        self._make_stages = stages
        self._on_ended = on_ended
        self.streams: dict[str, ProxyStream] = {}

    def connect(self, addresses: Sequence[LoopbackAddress]) -> None:
        """Connect to the first address that accepts. If none does, close the client."""
        if not addresses:
            self.abort()
            self._on_ended()
            return
        address, *others = addresses
        try:
            self._upstream = upstream = WatchedSocket(self._loop, socket.socket(address.family))
        except OSError as error:
            self._loop.log_out_of_descriptors(error)
            self.connect(())
            return
        if upstream.socket.connect_ex(address) not in (0, errno.EINPROGRESS):
            upstream.close()
            self.connect(others)
            return
        upstream.on_writable = lambda: self._on_connect_finished(upstream, others)
        upstream.set_watched(WRITE, wanted=True)

    def abort(self) -> None:
        """Close both sockets at once, and discard data in flight."""
        for stream in self.streams.values():
            stream.abort()
        self.streams.clear()
        self._client.close()
        if self._upstream is not None:
            self._upstream.close()

    def _on_connect_finished(self, upstream: WatchedSocket, others: Sequence[LoopbackAddress]) -> None:
        upstream.set_watched(WRITE, wanted=False)
        if upstream.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            upstream.close()
            self.connect(others)
            return
        for sock in (self._client, upstream):
            sock.apply_go_defaults()
        ends = {UPSTREAM: (self._client, upstream), DOWNSTREAM: (upstream, self._client)}
        for direction, (source, target) in ends.items():
            stages = self._make_stages(direction)
            if any(stage.config.type == "reset_peer" for stage in stages):
                self._client.reset_on_close()
                upstream.reset_on_close()
            finished = partial(self._on_stream_finished, direction)
            self.streams[direction] = ProxyStream(self._loop, source, target, stages, finished)
        for stream in tuple(self.streams.values()):
            stream.start()

    def _on_stream_finished(self, direction: str) -> None:
        self.streams.pop(direction, None)
        if not self.streams:
            self._on_ended()


BACKLOG = 4096


def listening_socket(address: LoopbackAddress) -> socket.socket:
    """Return a socket that listens on this address. Raises OSError."""
    return bind_reusable(socket.socket(address.family), address, BACKLOG)


_BIND_ERRORS = (errno.EADDRINUSE, errno.EADDRNOTAVAIL, errno.EACCES)
"""The errors that Go attributes to `bind`. It attributes the others to `socket`."""


class CannotListen(ApiRefused):
    """A proxy could not be started. The message is Go's."""

    status = 500


class Proxy:
    """A named proxy with its listener, toxics and connections."""

    def __init__(self, loop: EventLoop, seed: int, name: str, listen: str, upstream: str) -> None:
        self.name = name
        self.listen = listen
        self.upstream = upstream
        self.enabled = False
        self._loop = loop
        self._seed = seed
        self._listener: Listener | None = None
        self._chains: dict[str, list[ToxicConfig]] = {UPSTREAM: [], DOWNSTREAM: []}
        self._connections: dict[int, ProxiedConnection] = {}
        """The open connections, numbered in the order in which they were accepted."""
        self._accepted_count = 0
        self._upstreams: list[LoopbackAddress] = []

    @property
    def toxics(self) -> list[ToxicConfig]:
        """All toxics, upstream before downstream, and otherwise in the order of their creation."""
        return [*self._chains[UPSTREAM], *self._chains[DOWNSTREAM]]

    def as_json(self) -> dict[str, object]:
        """Return the proxy's representation in the API."""
        return {
            "name": self.name,
            "listen": self.listen,
            "upstream": self.upstream,
            "enabled": self.enabled,
            "Logger": {},
            "toxics": self.toxics,
        }

    def start(self) -> None:
        """Start listening, unless the proxy already is."""
        if self.enabled:
            return
        try:
            address = listen_address(self.listen)
        except BadAddress as bad:
            raise CannotListen(f"listen tcp: {bad}") from bad
        try:
            sock = listening_socket(address)
        except OSError as error:
            step = "bind" if error.errno in _BIND_ERRORS else "socket"
            reason = os.strerror(error.errno or 0).lower()
            raise CannotListen(f"listen tcp {address}: {step}: {reason}") from error
        self.listen = address_text(*sock.getsockname()[:2])
        self.enabled = True
        try:
            self._upstreams = upstream_addresses(self.upstream)
        except BadAddress, NotLoopback:
            self._upstreams = []
        self._listener = Listener(self._loop, sock, self._accept, leads_to=next(iter(self._upstreams), None))

    def stop(self) -> None:
        """Stop listening, and close every connection."""
        if self._listener is not None:
            self._listener.close()
            self._listener = None
        self.enabled = False
        for connection in tuple(self._connections.values()):
            connection.abort()
        self._connections.clear()

    def differs(self, listen: str, upstream: str) -> bool:
        """Return whether these addresses would require a restart."""
        return self.listen != str(listen_address(listen)) or self.upstream != upstream

    def update(self, listen: str, upstream: str, *, enabled: bool) -> None:
        """Apply new settings. A changed address closes every connection.

        Raises:
            BadAddress, NotLoopback: nothing was changed.
            CannotListen: the proxy has the new address, but is not listening.
        """
        if self.differs(listen, upstream):
            self.stop()
            self.listen, self.upstream = listen, upstream
        if enabled:
            self.start()
        else:
            self.stop()

    def add_toxic(self, config: ToxicConfig) -> None:
        """Append a toxic to its chain, including on open connections."""
        self._chains[config.direction].append(config)
        for number, stream in self._affected_streams(config):
            stream.add(self._stage(config, number))

    def update_toxic(self, config: ToxicConfig) -> None:
        """Apply a changed toxic to the open connections."""
        for _, stream in self._affected_streams(config):
            stream.update(config)

    def remove_toxic(self, config: ToxicConfig) -> None:
        """Remove a toxic from its chain, including on open connections."""
        self._chains[config.direction].remove(config)
        for _, stream in self._affected_streams(config):
            stream.remove(config)

    def _affected_streams(self, config: ToxicConfig) -> list[tuple[int, ProxyStream]]:
        """Return the streams that a toxic applies to, each with the number of its connection."""
        return [
            (number, connection.streams[config.direction])
            for number, connection in self._connections.items()
            if config.direction in connection.streams
        ]

    def _accept(self, client: socket.socket, _: object) -> None:
        self._accepted_count += 1
        number = self._accepted_count
        stages = partial(self._stages, number)
        forget = partial(self._connections.pop, number, None)
        connection = self._connections[number] = ProxiedConnection(self._loop, client, stages, forget)
        connection.connect(self._upstreams)

    def _stages(self, number: int, direction: str) -> list[ToxicStage]:
        return [self._stage(config, number) for config in self._chains[direction]]

    def _stage(self, config: ToxicConfig, number: int) -> ToxicStage:
        """Create a stage with its own random generator, so that other traffic cannot affect it."""
        return ToxicStage(
            config, Random(f"{self._seed} {self.name} {number} {config.direction} {config.name}")
        )
