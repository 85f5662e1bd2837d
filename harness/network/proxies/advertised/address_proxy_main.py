"""The process that runs the proxies for a cluster's advertised addresses, and its bypass detector.

Run it as `main(["127.0.0.1:CONTROL_PORT"])`. No input on any of its ports ends it. Its control commands are:

- `open`: start the proxies for an `AdvertisedAddress`.
- `set_processes`: set the root processes of each endpoint (`roots`) and the pid of the `launcher`.
- `set_cuts`: as `set_processes`, and set the active cuts. `refusing` lists the proxies that refuse
  connections, as "s2" for all of a node's or "s1 -> s2" for that of one client. `reject_unidentified` lists
  nodes, `lost` the edges that drop datagrams, and `cut_pairs` the pairs that must not be connected.
  `barred` has the links that each node must not borrow. It responds with the endpoints' `ports`.
- `status`: report the connections that went around a cut (`bypasses`), and count by node those that were
  `rejected`, or whose process was `uninspectable`. `set_cuts` responds with this too.
- `messages`: return the recorded messages after `since_ns`.
- `scan`, `set_silent`, `move_primary` and `callers`: call the methods of `SystemProxies`.
"""

import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from time import thread_time
from typing import Any

from msgspec import convert

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.control_channel import CommandServer
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.kernel.linux import raise_open_file_limit
from cutheal.harness.machine.loop_thread import LoopThread
from cutheal.harness.machine.sockets.sockets import SocketTable
from cutheal.harness.network.forwarding.message_log import MessageLog
from cutheal.harness.network.proxies.advertised.address_proxies import (
    AdvertisedAddress,
    NodePort,
    TcpAddressProxy,
    UdpAddressProxies,
)
from cutheal.harness.network.proxies.advertised.bypass_detector import BypassDetector
from cutheal.harness.network.proxies.advertised.client_lookup import ClientLookup
from cutheal.harness.network.proxies.advertised.system_proxies import SystemProxies, SystemProxy

POLL_INTERVAL_MIN_S = 0.005


def main(argv: Sequence[str]) -> int:
    """Serve until the process is killed."""
    raise_open_file_limit()
    loop = EventLoop()
    CommandServer(loop, socket_address(argv[0]), AddressProxyServer(loop).handle_command)
    loop.run()
    return 0


class AddressProxyServer:
    """Executes the control commands of one cluster. `loop` polls for bypasses, and so forwards nothing."""

    def __init__(self, loop: EventLoop) -> None:
        self._control_loop, self._loop = loop, LoopThread()
        self._lookup = ClientLookup(self._loop)
        self._log = MessageLog()
        self._tcp_proxies: list[TcpAddressProxy] = []
        self._udp_proxies = UdpAddressProxies(self._loop, self._lookup)
        self._detector = BypassDetector(SocketTable())
        self._systems = SystemProxies(self._loop, SocketTable())
        self._is_polling = False

    def handle_command(self, command: Mapping[str, Any]) -> dict[str, object]:
        """Execute a control command and return its response."""
        response = self._loop.call(partial(self._handle_proxy_command, command))
        if command["do"] not in ("set_cuts", "status"):
            return response
        self._detector.poll()  # a last time for the cuts that were active until now
        if command["do"] == "set_cuts":
            cut_pairs = set(map(frozenset, command["cut_pairs"]))
            self._detector.watch(command["roots"], cut_pairs, command.get("barred", {}))
            self._detector.poll()
            response["ports"] = self._detector.describe_ports()
            if not self._is_polling:
                self._poll_while_cut()
        return response | {"bypasses": self._detector.take_bypasses()}

    def _handle_proxy_command(self, command: Mapping[str, Any]) -> dict[str, object]:  # noqa: C901
        match command["do"]:
            case "open":
                self._open(convert(command, AdvertisedAddress))
            case "set_processes":
                self._lookup.set_processes(command["roots"], command["launcher"])
            case "set_cuts":
                self._set_cuts(command)
                return self._report()
            case "status":
                return self._report()
            case "dropped":
                dropped = self._udp_proxies.dropped
                return {"count": sum(dropped[source, target] for source, target in command["edges"])}
            case "messages":
                return {"messages": self._log.rows_since(command["since_ns"])}
            case "scan":
                self._systems.scan()
            case "set_silent":
                self._systems.set_silent_nodes(command["nodes"])
            case "lose_replies":
                self._systems.lose_replies(command["node"], command["ports"])
            case "move_primary":
                self._systems.move_primary(socket_address(command["address"]), command["node"])
            case "callers":
                return {"callers": self._systems.connections_since(command["since"])}
            case unknown:
                raise ValueError(f"unknown command {unknown!r}")
        return {}

    def _open(self, address: AdvertisedAddress) -> None:
        proxy: TcpAddressProxy
        if address.server:
            proxy = SystemProxy(self._loop, self._lookup, self._log, address, address.server)
            self._systems.add(proxy, address.unix_socket)
        else:
            proxy = TcpAddressProxy(self._loop, self._lookup, self._log, address)
            proxy.open()
        self._tcp_proxies.append(proxy)
        if not address.only_client:
            self._udp_proxies.open(NodePort(address.node, address.port), proxy.listen, proxy.upstream)

    def _set_cuts(self, command: Mapping[str, Any]) -> None:
        self._lookup.set_processes(command["roots"], command["launcher"])
        refusing = set(command["refusing"])
        for proxy in self._tcp_proxies:
            proxy.set_rejects_unidentified(proxy.node in command["reject_unidentified"])
            proxy.set_refusing(
                is_refusing=proxy.node in refusing or f"{proxy.only_client} -> {proxy.node}" in refusing
            )
        lost_edges = {(source, target) for source, target in command["lost"]}
        self._udp_proxies.lost_edges = lost_edges
        self._log.lost_edges = lost_edges

    def _report(self) -> dict[str, object]:
        hidden = Counter[str]()
        for proxy in self._tcp_proxies:
            if proxy.hidden_count:
                hidden[proxy.node] += proxy.hidden_count
                proxy.hidden_count = 0
        rejected = {proxy.node: proxy.rejected_count for proxy in self._tcp_proxies if proxy.rejected_count}
        return {"rejected": rejected, "uninspectable": hidden}

    def _poll_while_cut(self) -> None:
        self._is_polling = bool(self._detector.cut_pairs)
        if self._is_polling:
            cpu_start_s = thread_time()
            self._detector.poll()
            self._control_loop.call_throttled(self._poll_while_cut, cpu_start_s, POLL_INTERVAL_MIN_S)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
