"""The TCP and UDP proxies that listen on advertised addresses and route traffic by its sender.

All nodes connect to the same address, and yet each ordered pair can be cut separately.
"""

import socket
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import NamedTuple

from msgspec import Struct, field

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.event_loop import EventLoop, Listener
from cutheal.harness.machine.sockets.sockets import SocketAddress
from cutheal.harness.network.forwarding.message_log import MessageLog
from cutheal.harness.network.forwarding.relay import family_of
from cutheal.harness.network.forwarding.tcp_forwarder import OnData, TcpForwarder
from cutheal.harness.network.forwarding.udp_sockets import DATAGRAM_BYTES_MAX, NatTable, open_udp_socket
from cutheal.harness.network.proxies.advertised.client_lookup import UNIDENTIFIED, ClientLookup, OtherClient

BACKLOG = 1024
UDP_SENDERS_MAX = 256

IDENTIFY_RETRY_S = 0.005
IDENTIFY_TIMEOUT_S = 2.0
"""How long a connection from a starting process waits for that process to be registered."""


class AdvertisedAddress(Struct, frozen=True, kw_only=True):
    """The address under which the other nodes know one port of a node.

    Args:
        node: the name of the node.
        port: the name of the port, or "" for the default port.
        listen: the advertised address.
        upstream: the address on which the node really listens.
        via: for each other endpoint, the address of its link to this port.
        only_client: set for an address that only one endpoint uses. No lookup is needed then,
            and `upstream` is that endpoint's link.
        server: for the node of a whole system, the address on which it really listens.
        unix_socket: the path at which such a node listens instead, so that `server` needs a bridge.
    """

    node: str
    port: str
    listen: str
    upstream: str
    via: Mapping[str, str] = field(default_factory=dict)
    only_client: str = ""
    server: str | None = None
    unix_socket: str | None = None


class TcpAddressProxy:
    """Accepts connections on one advertised address, and forwards each through its client's link.

    Connections from the node itself and from external processes go straight to the node. An unidentified
    client is let through only while no link to the node is cut, because it may be an endpoint that is cut
    off. The kernel accepts a connection before the client is known, so a refusal becomes a reset.
    """

    def __init__(
        self, loop: EventLoop, lookup: ClientLookup, log: MessageLog, address: AdvertisedAddress
    ) -> None:
        self.node = address.node
        self.only_client = address.only_client
        self.listen = socket_address(address.listen)
        self.upstream = socket_address(address.upstream)
        self.rejected_count = 0
        self.hidden_count = 0
        """The number of clients rejected since the last report because they could not be inspected."""
        self._link_of = {source: socket_address(link) for source, link in address.via.items()}
        self._node_address = socket_address(address.server or address.upstream)
        self._loop = loop
        self._lookup = lookup
        self._log = log
        self._listener: Listener | None = None
        self._connections: dict[TcpForwarder, str] = {}
        """Each open connection, with its client."""
        self._unidentified: dict[TcpForwarder, str] = {}
        """The connections of unidentified clients, each with the result of its lookup."""
        self._rejects_unidentified = False

    def set_rejects_unidentified(self, rejects: bool) -> None:
        """Set whether unidentified clients are reset, including those that are already connected."""
        self._rejects_unidentified = rejects
        if rejects:
            for connection in list(self._unidentified):
                self._reject(connection)

    def set_refusing(self, *, is_refusing: bool) -> None:
        """Set whether it refuses new connections. Open ones end as their link or their node ends them."""
        if not is_refusing:
            self.open()
        elif self._listener:
            self._listener.close()
            self._listener = None

    def open(self) -> None:
        """Start listening, unless the proxy already is."""
        if self._listener is None:
            sock = socket.create_server(self.listen, backlog=BACKLOG)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # accepted sockets inherit it
            self._listener = Listener(self._loop, sock, self._accept, leads_to=self._node_address)

    def _accept(self, client: socket.socket, address: SocketAddress) -> None:
        self._identify(
            address,
            self.listen,
            lambda name: self._forward(client, name, self._log.recorder(name, self.node)),
        )

    def _identify(
        self, client: SocketAddress, server: SocketAddress, on_identified: Callable[[str], None]
    ) -> None:
        deadline = self._loop.now() + IDENTIFY_TIMEOUT_S

        def look_up() -> None:
            self._lookup.identify(client, server, socket.IPPROTO_TCP, on_result)

        def on_result(name: str) -> None:
            # A node may connect before the harness has told us about its process.
            if name == OtherClient.STARTING and self._loop.now() < deadline:
                self._loop.call_at(self._loop.now() + IDENTIFY_RETRY_S, look_up)
            else:
                on_identified(name)

        if self.only_client:
            on_identified(self.only_client)
        else:
            look_up()

    def _forward(self, client: socket.socket, name: str, on_data: OnData) -> None:
        route = self._route(name)
        connection = TcpForwarder(
            self._loop, client, socket.socket(family_of(route)), on_data, lambda: self._forget(connection)
        )
        self._connections[connection] = name
        if name in UNIDENTIFIED:
            self._unidentified[connection] = name
            if self._rejects_unidentified:
                self._reject(connection)
                return
        self._connect(connection, route)

    def _route(self, name: str) -> SocketAddress | str:
        return self._link_of.get(name, self.upstream)

    def _connect(self, connection: TcpForwarder, route: SocketAddress | str) -> None:
        connection.connect(route)

    def _reject(self, connection: TcpForwarder) -> None:
        self.rejected_count += 1
        if self._unidentified[connection] == OtherClient.HIDDEN:
            self.hidden_count += 1
        connection.reset()

    def _forget(self, connection: TcpForwarder) -> None:
        self._connections.pop(connection, None)
        self._unidentified.pop(connection, None)


class NodePort(NamedTuple):
    """A node and the name of one of its ports."""

    node: str
    port: str


class UdpAddressProxies:
    """Forwards datagrams for all advertised addresses of a cluster, and drops those that cross a cut.

    If a node sends from the port on which it listens, the datagram leaves from that node's advertised
    address. The target then sees the address that it knows, and replies there. Any other sender is identified
    through the kernel and gets an outgoing socket of its own.
    """

    def __init__(self, loop: EventLoop, lookup: ClientLookup) -> None:
        self.lost_edges: Collection[tuple[str, str]] = frozenset()
        """The pairs (source, target) whose datagrams are dropped."""
        self.dropped = Counter[tuple[str, str]]()
        """The number of datagrams that were dropped on each such pair."""
        self._loop = loop
        self._lookup = lookup
        self._advertised_sockets: dict[NodePort, socket.socket] = {}
        self._port_by_upstream: dict[SocketAddress, NodePort] = {}
        self._nat = NatTable(loop, UDP_SENDERS_MAX)

    def open(self, port: NodePort, listen: SocketAddress, upstream: SocketAddress) -> None:
        """Forward datagrams from the advertised address `listen` to the node's real address `upstream`."""
        self._advertised_sockets[port] = open_udp_socket(
            self._loop, listen, lambda sock: self._forward(sock, port, upstream)
        )
        self._port_by_upstream[upstream] = port

    def _forward(self, sock: socket.socket, target: NodePort, upstream: SocketAddress) -> None:
        datagram, sender = sock.recvfrom(DATAGRAM_BYTES_MAX)
        source_port = self._port_by_upstream.get(sender)
        if not source_port and not self._loop.gate.admits_datagram(sender, sock.getsockname()):
            return

        def send(source: str) -> None:
            if self._drops(source, target.node):
                return
            if source_port:
                outgoing = self._advertised_sockets[source_port]
            else:
                outgoing = self._nat.socket_for(
                    (target, sender), lambda readable: self._forward_reply(readable, target, source, sender)
                )
            with suppress(OSError):  # The datagram is lost, as on a real network.
                outgoing.sendto(datagram, upstream)

        if source_port:
            send(source_port.node)
        elif self._lookup.pending < BACKLOG:
            self._lookup.identify(sender, sock.getsockname(), socket.IPPROTO_UDP, send)

    def _drops(self, source: str, target: str) -> bool:
        """Return whether a datagram may cross a cut, and count it if so."""
        if source in UNIDENTIFIED:
            edges = [edge for edge in self.lost_edges if edge[1] == target]
        else:
            edges = [(source, target)] if (source, target) in self.lost_edges else []
        self.dropped.update(edges)
        return bool(edges)

    def _forward_reply(
        self, outgoing: socket.socket, target: NodePort, source: str, sender: SocketAddress
    ) -> None:
        datagram = outgoing.recv(DATAGRAM_BYTES_MAX)
        if not self._drops(target.node, source):
            self._advertised_sockets[target].sendto(datagram, sender)
