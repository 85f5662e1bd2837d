"""The port forwarder: a process that owns a cluster's network namespaces, and relays TCP in and out of them.

- While a node listens on a port, that port is forwarded from the test's namespace: from the node's own
  address if that can be bound, and from a port on localhost if the test asks for one.
- The test's own servers, such as mocks, are forwarded the other way, from the *test host*. Scanning for them
  is expensive, so it starts only when the switch sees a connection to that host being rejected.

Traffic between two hosts never passes through this process. A forwarded connection is opened from inside the
target's namespace, so no cut applies to it.
"""

import os
import socket
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from time import monotonic, process_time
from typing import Any

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.control_channel import BACKLOG, CommandServer, listen_unix
from cutheal.harness.machine.event_loop import EventLoop, Listener
from cutheal.harness.machine.kernel.namespace_diagnosis import diagnose
from cutheal.harness.machine.sockets import ports
from cutheal.harness.machine.sockets.host_sockets import SOCKET_REQUESTS
from cutheal.harness.machine.sockets.sockets import ANY, SocketAddress
from cutheal.harness.network.forwarding.tcp_forwarder import TcpForwarder
from cutheal.harness.network.namespaces import socket_names
from cutheal.harness.network.namespaces.bypass import ForwardedConnection
from cutheal.harness.network.namespaces.host_namespace import (
    HostNamespace,
    NamespaceThread,
    SocketFactory,
    receive_from_holder,
)
from cutheal.harness.network.namespaces.server_scanner import MockServerScanner, listening_ports
from cutheal.harness.network.namespaces.switch_control import attach_device

SCAN_INTERVAL_MIN_REAL_S, SCAN_INTERVAL_MAX_REAL_S = 0.01, 0.1
SCAN_BACKOFF_DIVISOR = 50
"""Within those limits, the interval is the time since a port last opened or closed, divided by this."""

CLIENTS_MAX = 10_000
"""How many of the latest forwarded connections are remembered for each host."""


def main(argv: Sequence[str]) -> int:
    """Serve until the process is killed.

    Args:
        argv: The address of the control port, the cluster's directory, the pids of the test's process and of
            its launcher, and the name of the test host.
    """
    control_address, directory, test_pid, launcher_pid, test_host = argv
    mock_servers = MockServerScanner(int(test_pid), int(launcher_pid))  # it forks, so it comes first
    loop = EventLoop()
    forwarder = PortForwarder(loop, Path(directory), mock_servers, test_host)
    CommandServer(loop, socket_address(control_address), forwarder.execute)
    loop.run()
    return 0


@dataclass(slots=True)
class AcceptedClient:
    """A connection to a host's own address, accepted at a time of CLOCK_MONOTONIC."""

    accepted: float
    server_port: int
    client_port: int
    connection: socket.socket
    last_sent: float = 0.0
    last_served: float = 0.0

    def on_data(self, from_client: bool, _chunk: memoryview) -> None:
        """Note the time of a request, or that it has got a response."""
        if from_client:
            self.last_sent = monotonic()
        else:
            self.last_served = self.last_sent

    def summary(self, target: str) -> ForwardedConnection:
        """Return what the test's process learns about it."""
        is_open = self.connection.fileno() >= 0
        last_sent = max(self.accepted, self.last_sent)
        return ForwardedConnection(
            target, self.accepted, self.server_port, self.client_port, is_open, last_sent, self.last_served
        )


@dataclass
class ForwardedHost:
    """The forwarded ports of one host. Each dictionary is keyed by the port on the host."""

    namespace: HostNamespace
    listening: dict[int, str] = field(default_factory=dict)
    """The IP address on which each server listens."""
    listeners: dict[int, Listener] = field(default_factory=dict)
    """The listeners on the host's own address."""
    localhost_ports: dict[int, int] = field(default_factory=dict)
    """The ports that are reserved on localhost. They stay the same when the node restarts."""
    localhost_listeners: dict[int, Listener] = field(default_factory=dict)
    clients: deque[AcceptedClient] = field(default_factory=lambda: deque(maxlen=CLIENTS_MAX))


class PortForwarder:
    """Creates hosts, polls them for listening ports, and forwards those ports."""

    def __init__(
        self, loop: EventLoop, directory: Path, mock_servers: MockServerScanner, test_host: str
    ) -> None:
        self._loop = loop
        self._directory = directory
        self._mock_servers = mock_servers
        self._test_host = test_host
        self._namespace_thread = NamespaceThread()
        self._reservations = ports.Reservations()
        self._hosts: dict[str, ForwardedHost] = {}
        self._last_change = loop.now()
        listen_unix(loop, directory / SOCKET_REQUESTS, self._serve_socket_request)
        listen_unix(loop, directory / socket_names.HOLDERS, self._add_holder)
        listen_unix(loop, directory / socket_names.RESCANS, self._serve_rescan_request)
        self._poll()

    def execute(self, command: Mapping[str, Any]) -> dict[str, object]:
        """Execute a command from `Hosts`, and return the response."""
        match command["do"]:
            case "host":
                return self._create_host(command["host"], command["addresses"], command["loopback_on"])
            case "port":
                self._scan_all()
                return {"port": self._localhost_port(self._hosts[command["host"]], int(command["port"]))}
            case "set_upstream":
                self._forward_to_outside(command["host"], int(command["port"]), tuple(command["to"]))
                return {}
            case "status":
                self._scan_all()
                return {"listening": {name: host.listening for name, host in self._hosts.items()}}
            case "callers":
                return {"callers": self._connections_since(command["since"])}
            case unknown:
                raise ValueError(f"the port forwarder has no command {unknown!r}")

    def _create_host(self, name: str, addresses: Sequence[str], loopback_on: str) -> dict[str, object]:
        try:
            namespace, namespace_fd = self._namespace_thread.create(name, addresses, loopback_on)
            self._add_host(namespace)
        except OSError as error:
            return {"refused": str(diagnose(error))}
        return {"network": namespace_fd}

    def _add_holder(self, holder: socket.socket) -> None:
        self._add_host(receive_from_holder(holder))

    def _add_host(self, namespace: HostNamespace) -> None:
        try:
            attach_device(self._directory, namespace.name, namespace.addresses, namespace.tun_fd)
        finally:
            os.close(namespace.tun_fd)
        self._hosts[namespace.name] = ForwardedHost(namespace)

    def _serve_socket_request(self, requester: socket.socket) -> None:
        """Respond to `socket_on`. It sends its request at once, so the blocking read is brief."""
        with requester:
            name, *numbers = requester.recv(1024).decode().split()
            family, kind, protocol = map(int, numbers)
            with self._hosts[name].namespace.new_socket(family, kind, protocol) as new_socket:
                socket.send_fds(requester, [b"+"], [new_socket.fileno()])

    def _serve_rescan_request(self, switch: socket.socket) -> None:
        with switch:  # closing the connection tells the switch that the scan is done
            self._scan(self._hosts[self._test_host])

    def _connections_since(self, since: float) -> list[ForwardedConnection]:
        """Return the connections that are open, or that have been used since a time."""
        summaries = (client.summary(name) for name, host in self._hosts.items() for client in host.clients)
        return [summary for summary in summaries if summary.is_open or summary.last_sent >= since]

    def _localhost_port(self, host: ForwardedHost, port: int) -> int:
        if port not in host.localhost_ports:
            (address,) = self._reservations.reserve(1)
            _, host.localhost_ports[port] = socket_address(address)
            self._update_listeners(host)
        return host.localhost_ports[port]

    def _poll(self) -> None:
        """Scan all hosts, and schedule the next scan. The more CPU time a scan takes, the later that is."""
        cpu_start_s = process_time()
        self._mock_servers.last_scan_cpu_s = 0.0  # this scan may skip the test host
        try:
            self._scan_all()
        finally:
            cpu_start_s -= self._mock_servers.last_scan_cpu_s  # counts the scanner process's time as ours
            interval_real_s = (self._loop.now() - self._last_change) / SCAN_BACKOFF_DIVISOR
            interval_real_s = min(max(interval_real_s, SCAN_INTERVAL_MIN_REAL_S), SCAN_INTERVAL_MAX_REAL_S)
            self._loop.call_throttled(self._poll, cpu_start_s, interval_real_s)

    def _scan_all(self) -> None:
        for name, host in self._hosts.items():
            if name != self._test_host or host.listeners:
                self._scan(host)

    def _scan(self, host: ForwardedHost) -> None:
        if host.namespace.name == self._test_host:
            listening = self._mock_servers.scan()
        else:
            listening = listening_ports(host.namespace.socket_table)
        if listening != host.listening:
            host.listening = listening
            self._last_change = self._loop.now()
        self._update_listeners(host)

    def _update_listeners(self, host: ForwardedHost) -> None:
        """Forward exactly the ports on which a server listens."""
        for listeners in (host.listeners, host.localhost_listeners):
            for port in listeners.keys() - host.listening.keys():
                listeners.pop(port).close()
        for port in host.listening:
            # Binding may fail. `Hosts.address_for_test` foresees that, and asks for a port on localhost.
            if port not in host.listeners:
                with suppress(OSError):
                    own_address = host.namespace.addresses[0], port
                    host.listeners[port] = self._forward_port(host, port, own_address, host.clients)
            if port in host.localhost_ports and port not in host.localhost_listeners:
                with suppress(OSError):
                    localhost = ports.HOST, host.localhost_ports[port]
                    host.localhost_listeners[port] = self._forward_port(host, port, localhost, None)

    def _forward_port(
        self, host: ForwardedHost, port: int, address: SocketAddress, clients: deque[AcceptedClient] | None
    ) -> Listener:
        server_ip = host.listening[port]
        server = (ports.HOST if server_ip == ANY else server_ip, port)
        if host.namespace.name == self._test_host:
            return _relay(self._loop, host.namespace.new_socket, address, socket.socket, server)
        return _relay(self._loop, socket.socket, address, host.namespace.new_socket, server, clients)

    def _forward_to_outside(self, name: str, port: int, server: SocketAddress) -> None:
        namespace = self._hosts[name].namespace
        _relay(self._loop, namespace.new_socket, (namespace.addresses[0], port), socket.socket, server)


def _relay(
    loop: EventLoop,
    new_listening_socket: SocketFactory,
    address: SocketAddress,
    new_upstream_socket: SocketFactory,
    server: SocketAddress,
    clients: deque[AcceptedClient] | None = None,
) -> Listener:
    """Listen on an address in one namespace, and relay each connection to a server in another.

    Closing the listener leaves those connections open. They are appended to `clients`, if that is given.
    """

    def on_accept(client: socket.socket, _: object) -> None:
        with suppress(OSError):  # the host is gone
            accepted = AcceptedClient(monotonic(), server[1], client.getpeername()[1], client)
            if clients is not None:
                clients.append(accepted)
            upstream = new_upstream_socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0)
            upstream.bind((ports.HOST, 0))  # many servers trust only clients from localhost
            TcpForwarder(loop, client, upstream, accepted.on_data).connect(server)

    listener = ports.bind_reusable(
        new_listening_socket(socket.AF_INET, socket.SOCK_STREAM, 0), address, BACKLOG
    )
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # accepted sockets inherit it
    return Listener(loop, listener, on_accept)
