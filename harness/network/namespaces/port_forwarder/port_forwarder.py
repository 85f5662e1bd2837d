"""The port forwarder: a process that owns a cluster's network namespaces, and relays TCP in and out of them.

- While a node listens on a port, that port is forwarded from the test's namespace: from the node's own
  address if that can be bound, and from a port on localhost if the test asks for one.
- The primary address of a system is forwarded to whichever node it has last been moved to.
- The test's own servers, such as mocks, are forwarded the other way, from the *test host*. Scanning for them
  is expensive, so it starts only when the switch sees a connection to that host being rejected.

Traffic between two hosts never passes through this process. A forwarded connection is opened from inside the
target's namespace, so no cut applies to it.
"""

import os
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from time import thread_time
from typing import TYPE_CHECKING, Any

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.control_channel import CommandServer, listen_unix
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.kernel.namespace_diagnosis import diagnose
from cutheal.harness.machine.sockets import ports
from cutheal.harness.machine.sockets.host_sockets import SOCKET_REQUESTS
from cutheal.harness.network.forwarding.client_records import ForwardedConnection
from cutheal.harness.network.forwarding.forwarded_primary import ForwardedPrimary
from cutheal.harness.network.namespaces import socket_names
from cutheal.harness.network.namespaces.port_forwarder.forwarded_host import ForwardedHost
from cutheal.harness.network.namespaces.port_forwarder.host_namespace import (
    HostNamespace,
    NamespaceThread,
    receive_from_holder,
)
from cutheal.harness.network.namespaces.port_forwarder.server_scanner import (
    MockServerScanner,
    listening_ports,
)
from cutheal.harness.network.namespaces.switch.switch_control import attach_device

if TYPE_CHECKING:
    from cutheal.harness.machine.sockets.sockets import SocketAddress

SCAN_INTERVAL_MIN_REAL_S, SCAN_INTERVAL_MAX_REAL_S = 0.01, 0.1
SCAN_BACKOFF_DIVISOR = 50
"""Within those limits, the interval is the time since a port last opened or closed, divided by this."""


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
        self._primaries: dict[SocketAddress, ForwardedPrimary] = {}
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
                self._hosts[command["host"]].forward_to_outside(int(command["port"]), tuple(command["to"]))
            case "set_silent":
                self._hosts[command["host"]].set_silent(is_silent=command["is_silent"])
                self._scan_all()
            case "move_primary":
                address, target = socket_address(command["address"]), self._hosts[command["host"]]
                self._scan(target)
                self._primaries.setdefault(address, ForwardedPrimary(self._loop, address, target)).move(
                    target
                )
            case "lose_replies":
                self._hosts[command["host"]].clients.lose_replies(command["ports"])
            case "peers":
                return {"peers": self._hosts[command["host"]].namespace.socket_table.activity()}
            case "status":
                self._scan_all()
                return {"listening": {name: host.listening for name, host in self._hosts.items()}}
            case "callers":
                return {"callers": self._connections_since(command["since"])}
            case unknown:
                raise ValueError(f"the port forwarder has no command {unknown!r}")
        return {}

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
        self._hosts[namespace.name] = ForwardedHost(
            self._loop, namespace, is_test_host=namespace.name == self._test_host
        )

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
        return [seen for name, host in self._hosts.items() for seen in host.clients.used_since(since, name)]

    def _localhost_port(self, host: ForwardedHost, port: int) -> int:
        if port not in host.localhost_ports:
            (address,) = self._reservations.reserve(1)
            _, host.localhost_ports[port] = socket_address(address)
            host.update_listeners()
        return host.localhost_ports[port]

    def _poll(self) -> None:
        """Scan all hosts, and schedule the next scan. The more CPU time a scan takes, the later that is."""
        cpu_start_s = thread_time()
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
        for primary in self._primaries.values():
            with suppress(OSError):  # Its port is taken, which the next move reports.
                primary.update()

    def _scan(self, host: ForwardedHost) -> None:
        if host.namespace.name == self._test_host:
            listening = self._mock_servers.scan()
        else:
            listening = listening_ports(host.namespace.socket_table)
        if listening != host.listening:
            host.listening = listening
            self._last_change = self._loop.now()
        host.update_listeners()
