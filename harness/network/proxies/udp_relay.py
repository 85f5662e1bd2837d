"""The process that relays UDP for the links of a cluster, because Toxiproxy handles only TCP.

Each link has its own UDP port. The relay forwards what arrives there to the link's target, and the replies
back to the sender. A datagram passes unchanged or is dropped, and no input ends the process.

Run it as `main(["127.0.0.1:CONTROL_PORT"])`.
"""

import socket
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from cutheal.harness.faults.node_links import address_text, socket_address
from cutheal.harness.machine.control_channel import CommandServer
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.sockets.sockets import SocketAddress
from cutheal.harness.network.forwarding.udp_sockets import DATAGRAM_BYTES_MAX, NatTable, open_udp_socket

_PROBE = b"cutheal-probe"

SENDERS_MAX = 16
"""A link normally has two senders, its source and the prober. The limit guards against stray traffic."""


def main(argv: Sequence[str]) -> int:
    """Relay datagrams until the process is killed."""
    loop = EventLoop()
    CommandServer(loop, socket_address(argv[0]), UdpRelay(loop).handle_command)
    loop.run()
    return 0


class UdpRelay:
    """The UDP links of one cluster."""

    def __init__(self, loop: EventLoop) -> None:
        self._loop = loop
        self._links: dict[str, _RelayedLink] = {}

    def handle_command(self, command: Mapping[str, Any]) -> dict[str, object]:
        """Execute a control command and return its response."""
        match command["do"]:
            case "open":
                link = _RelayedLink(self._loop, command["listen"])
                self._links[command["link"]] = link
                return {"listen": link.listen}
            case "set_upstream":
                self._links[command["link"]].set_upstream(socket_address(command["to"]))
            case "set_drops":
                for name, link in self._links.items():
                    link.drops_requests = name in command["requests"]
                    link.drops_replies = name in command["replies"]
            case "close":
                for name in command["links"]:
                    self._links.pop(name).close()
            case "dropped":
                return {"count": sum(self._links[name].dropped for name in command["links"])}
            case "status":  # report the configuration
                return {name: [link.drops_requests, link.drops_replies] for name, link in self._links.items()}
            case unknown:
                raise ValueError(
                    f"expected open, set_upstream, set_drops, dropped, close or status, got {unknown!r}"
                )
        return {}


class _RelayedLink:
    """The port to which a link's source sends, and the upstream to which its datagrams are forwarded."""

    def __init__(self, loop: EventLoop, listen: str) -> None:
        self._loop = loop
        self._socket = open_udp_socket(loop, socket_address(listen), self._forward_request)
        self._upstream: SocketAddress | None = None
        self._nat = NatTable(loop, SENDERS_MAX)
        self.listen = address_text(*self._socket.getsockname())
        self.drops_requests = False
        self.drops_replies = False
        self.dropped = 0
        """How many of the source's datagrams it has dropped."""

    def set_upstream(self, upstream: SocketAddress) -> None:
        self._upstream = upstream
        self._nat.clear()

    def close(self) -> None:
        self._nat.clear()
        self._loop.drop(self._socket)

    def _forward_request(self, sock: socket.socket) -> None:
        datagram, sender = sock.recvfrom(DATAGRAM_BYTES_MAX)
        if not self._loop.gate.admits_datagram(sender, sock.getsockname()):
            return
        if self._upstream is None or self.drops_requests:
            self.dropped += self.drops_requests and _PROBE not in datagram
            return
        outgoing = self._nat.socket_for(sender, lambda readable: self._forward_reply(readable, sender))
        outgoing.connect(self._upstream)  # accept replies from the upstream only
        outgoing.send(datagram)

    def _forward_reply(self, outgoing: socket.socket, sender: SocketAddress) -> None:
        datagram = outgoing.recv(DATAGRAM_BYTES_MAX)
        if not self.drops_replies:
            self._socket.sendto(datagram, sender)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
