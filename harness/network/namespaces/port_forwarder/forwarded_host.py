"""The ports of one host in the port forwarder, and the connections that it relays to them."""

import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from time import monotonic

from cutheal.harness.machine.control_channel import BACKLOG
from cutheal.harness.machine.event_loop import EventLoop, Listener
from cutheal.harness.machine.sockets import port_holders, ports
from cutheal.harness.machine.sockets.sockets import ANY, SocketAddress
from cutheal.harness.network.forwarding.client_records import AcceptedClient, RecentClients
from cutheal.harness.network.forwarding.packet_drop import set_dropping
from cutheal.harness.network.forwarding.tcp_forwarder import OnData, TcpForwarder, ignore_data
from cutheal.harness.network.namespaces.port_forwarder.host_namespace import HostNamespace, SocketFactory


@dataclass
class ForwardedHost:
    """The forwarded ports of one host. Each dictionary is keyed by the port on the host."""

    loop: EventLoop
    namespace: HostNamespace
    is_test_host: bool
    """Whether its servers are those of the test, to which the other hosts connect."""
    listening: dict[int, str] = field(default_factory=dict)
    """The IP address on which each server listens."""
    listeners: dict[int, Listener] = field(default_factory=dict)
    """The listeners on the host's own address."""
    localhost_ports: dict[int, int] = field(default_factory=dict)
    """The ports that are reserved on localhost. They stay the same when the node restarts."""
    localhost_listeners: dict[int, Listener] = field(default_factory=dict)
    clients: RecentClients = field(default_factory=RecentClients)
    is_silent: bool = False
    _open: set[TcpForwarder] = field(default_factory=set)

    def is_listening(self, port: int) -> bool:
        """Return whether the last scan has found a server on a port."""
        return port in self.listening

    def update_listeners(self) -> None:
        """Forward exactly the ports on which a server listens. A silent host refuses no connection."""
        if self.is_silent:
            return
        for listeners in (self.listeners, self.localhost_listeners):
            for port in listeners.keys() - self.listening.keys():
                listeners.pop(port).close()
        for port in self.listening:
            # Binding may fail. `Hosts.address_for_test` foresees that, and asks for a port on localhost.
            if port not in self.listeners:
                with suppress(OSError):
                    own_address = self.namespace.addresses[0], port
                    self.listeners[port] = self._forward_port(port, own_address, is_tracked=True)
            if port in self.localhost_ports and port not in self.localhost_listeners:
                with suppress(OSError):
                    localhost = ports.HOST, self.localhost_ports[port]
                    self.localhost_listeners[port] = self._forward_port(port, localhost, is_tracked=False)

    def forward_to_outside(self, port: int, server: SocketAddress) -> Listener:
        """Listen inside the host, and relay each connection to a server in the test's namespace."""
        address = self.namespace.addresses[0], port
        return self._listen(
            self.namespace.new_socket, address, lambda client: self._relay(client, socket.socket, server)
        )

    def admit(
        self,
        port: int,
        client: socket.socket,
        *,
        is_tracked: bool = True,
        is_by_primary_address: bool = False,
    ) -> None:
        """Relay a connection from the test's namespace to a port of the host."""
        with suppress(OSError):  # The client has reset it already.
            peer = client.getpeername()
            accepted = AcceptedClient(monotonic(), port, peer[0], peer[1], client, is_by_primary_address)
            if is_tracked:
                self.clients.append(accepted)
            self._relay(client, self.namespace.new_socket, self._server_at(port), accepted.on_data)

    def set_silent(self, *, is_silent: bool) -> None:
        """Drop every packet from outside, or end that and reset the connections that it has left behind."""
        self.is_silent = is_silent
        for listener in (*self.listeners.values(), *self.localhost_listeners.values()):
            set_dropping(listener.socket, is_dropping=is_silent)
        for connection in list(self._open):
            if is_silent:
                connection.silence()
            else:
                connection.reset()

    def _server_at(self, port: int) -> SocketAddress:
        ip = self.listening.get(port, ANY)
        return ports.HOST if ip == ANY else ip, port

    def _forward_port(self, port: int, address: SocketAddress, *, is_tracked: bool) -> Listener:
        if self.is_test_host:
            return self.forward_to_outside(port, self._server_at(port))
        return self._listen(socket.socket, address, partial(self.admit, port, is_tracked=is_tracked))

    def _listen(
        self, new_socket: SocketFactory, address: SocketAddress, on_accept: Callable[[socket.socket], None]
    ) -> Listener:
        """Closing the listener leaves its connections open."""
        listener = port_holders.bind_reusable(
            new_socket(socket.AF_INET, socket.SOCK_STREAM, 0), address, BACKLOG
        )
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # accepted sockets inherit it
        is_on_host = new_socket is self.namespace.new_socket
        return Listener(self.loop, listener, lambda client, _: on_accept(client), is_private=is_on_host)

    def _relay(
        self,
        client: socket.socket,
        new_socket: SocketFactory,
        server: SocketAddress,
        on_data: OnData = ignore_data,
    ) -> None:
        with suppress(OSError):  # the host is gone
            upstream = new_socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0)  # type: ignore[attr-defined, unused-ignore]
            upstream.bind((ports.HOST, 0))  # many servers trust only clients from localhost
            connection: TcpForwarder = TcpForwarder(
                self.loop, client, upstream, on_data, lambda: self._open.discard(connection)
            )
            self._open.add(connection)
            if self.is_silent:  # The kernel had established it just before the silence.
                connection.silence()
            else:
                connection.connect(server)
