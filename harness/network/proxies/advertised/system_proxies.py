"""The address proxies of whole systems, which do in proxy mode what the port forwarder does for namespaces.

Every client of such a node passes one, the test's own too. So they can make a node silent, lead a primary
address to it, and tell a drill which nodes an application uses.
"""

import socket
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from time import monotonic, thread_time

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.sockets.sockets import ANY, SocketAddress, SocketTable
from cutheal.harness.network.forwarding.client_records import (
    AcceptedClient,
    ForwardedConnection,
    RecentClients,
)
from cutheal.harness.network.forwarding.forwarded_primary import ForwardedPrimary
from cutheal.harness.network.forwarding.message_log import MessageLog
from cutheal.harness.network.forwarding.packet_drop import set_dropping
from cutheal.harness.network.forwarding.tcp_forwarder import TcpForwarder
from cutheal.harness.network.proxies.advertised.address_proxies import AdvertisedAddress, TcpAddressProxy
from cutheal.harness.network.proxies.advertised.client_lookup import ClientLookup, OtherClient
from cutheal.harness.network.proxies.advertised.socket_bridge import SocketBridge

SCAN_INTERVAL_REAL_S = 0.05


class SystemProxy(TcpAddressProxy):
    """Listens for as long as its server does.

    libpq tries its next host after a refusal, but not after the reset that a proxy gives for a closed port.
    """

    def __init__(
        self, loop: EventLoop, lookup: ClientLookup, log: MessageLog, address: AdvertisedAddress, server: str
    ) -> None:
        super().__init__(loop, lookup, log, address)
        self.server = socket_address(server)
        self.bridge: SocketBridge | None = None
        self.is_main = not address.port and not address.only_client
        self.is_silent = False
        self.clients = RecentClients()
        self._silent_nodes: Collection[str] = ()

    def set_refusing(self, *, is_refusing: bool) -> None:
        """Do nothing. The test's own connections bypass all cuts, and the link resets those of a node."""

    def set_listening(self, *, is_listening: bool) -> None:
        """Accept or refuse new connections, as the server does. A silent node refuses none."""
        super().set_refusing(is_refusing=not (is_listening or self.is_silent))

    def is_listening(self, port: int) -> bool:  # noqa: ARG002 - it has only one
        """Return whether it accepts connections."""
        return self._listener is not None

    def set_silent_nodes(self, nodes: Collection[str]) -> None:
        """Drop every packet from or to these nodes. Reset the connections of one that is back."""
        changed = {*nodes} ^ {*self._silent_nodes}
        self._silent_nodes = nodes
        self.is_silent = self.node in nodes
        if self.is_silent:
            self.open()
        if self._listener:
            set_dropping(self._listener.socket, is_dropping=self.is_silent)
        for connection, client in list(self._connections.items()):
            if self.is_silent or client in nodes:
                connection.silence()
            elif changed & {self.node, client}:
                connection.reset()

    def admit(self, port: int, client: socket.socket, *, is_by_primary_address: bool) -> None:
        """Relay a connection that this or the primary address has accepted."""
        with suppress(OSError):  # The client has reset it already.
            peer = client.getpeername()
            accepted = AcceptedClient(monotonic(), port, peer[0], peer[1], client, is_by_primary_address)
            self._identify(peer, client.getsockname(), partial(self._track, accepted))

    def _accept(self, client: socket.socket, _address: SocketAddress) -> None:
        self.admit(self.listen[1], client, is_by_primary_address=False)

    def _track(self, accepted: AcceptedClient, name: str) -> None:
        self.clients.append(accepted)
        if isinstance(name, OtherClient):
            self._forward(accepted.connection, name, accepted.on_data)
            return
        accepted.source = name
        record = self._log.recorder(name, self.node)

        def on_data(from_client: bool, chunk: memoryview) -> bool:
            record(from_client, chunk)
            return accepted.on_data(from_client, chunk)

        self._forward(accepted.connection, name, on_data)

    def _route(self, name: str) -> SocketAddress | str:
        route = super()._route(name)
        return self.bridge.server if self.bridge and route == self.server else route

    def _connect(self, connection: TcpForwarder, route: SocketAddress | str) -> None:
        if self.is_silent:  # The kernel had established it just before the silence.
            connection.silence()
        else:
            super()._connect(connection, route)


class SystemProxies:
    """All of a cluster's `SystemProxy` objects, and the primary addresses that lead to them."""

    def __init__(self, loop: EventLoop, table: SocketTable) -> None:
        self._loop = loop
        self._table = table
        self._proxies: list[SystemProxy] = []
        self._primaries: dict[SocketAddress, ForwardedPrimary] = {}
        self._bridges: dict[SocketAddress, SocketBridge] = {}

    def add(self, proxy: SystemProxy, unix_socket: str | None) -> None:
        """Make a proxy follow its server from now on, which may listen on a Unix socket."""
        if unix_socket:
            proxy.bridge = self._bridges[proxy.server] = SocketBridge(self._loop, proxy.server, unix_socket)
        self._proxies.append(proxy)
        if len(self._proxies) == 1:
            self._poll()

    def set_silent_nodes(self, nodes: Collection[str]) -> None:
        """Drop every packet from or to these nodes, and no others."""
        for proxy in self._proxies:
            proxy.set_silent_nodes(nodes)
        self.scan()

    def lose_replies(self, node: str, client_ports: Collection[int]) -> None:
        """Drop all that a node sends on the present connections from these ports."""
        for proxy in self._proxies:
            if proxy.node == node:
                proxy.clients.lose_replies(client_ports)

    def move_primary(self, address: SocketAddress, node: str) -> None:
        """Make a primary address lead to a node."""
        self.scan()
        target = next(proxy for proxy in self._proxies if proxy.node == node and proxy.is_main)
        self._primaries.setdefault(address, ForwardedPrimary(self._loop, address, target)).move(target)

    def connections_since(self, since: float) -> list[ForwardedConnection]:
        """Return the connections that are open, or that have been used since a time."""
        return [seen for proxy in self._proxies for seen in proxy.clients.used_since(since, proxy.node)]

    def scan(self) -> None:
        """Open and close the addresses as the servers have."""
        for bridge in self._bridges.values():
            bridge.follow_server()
        listening = {sock.local for sock in self._table.listening()}
        for proxy in self._proxies:
            _, port = proxy.server
            proxy.set_listening(is_listening=not listening.isdisjoint([proxy.server, (ANY, port)]))
        for primary in self._primaries.values():
            primary.update()

    def _poll(self) -> None:
        cpu_start_s = thread_time()
        try:
            self.scan()
        finally:
            self._loop.call_throttled(self._poll, cpu_start_s, SCAN_INTERVAL_REAL_S)
