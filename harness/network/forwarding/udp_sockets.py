"""UDP forwarding as in a NAT: each sender gets its own outgoing socket, which receives its replies."""

import socket
from collections import OrderedDict
from collections.abc import Callable, Hashable
from contextlib import suppress

from cutheal.harness.machine.event_loop import READ, EventLoop
from cutheal.harness.machine.sockets.ports import HOST
from cutheal.harness.machine.sockets.sockets import SocketAddress

DATAGRAM_BYTES_MAX = 65_535

OnDatagram = Callable[[socket.socket], None]
"""A callback that is given a UDP socket when a datagram can be read from it."""


def open_udp_socket(loop: EventLoop, address: SocketAddress, on_datagram: OnDatagram) -> socket.socket:
    """Bind a non-blocking UDP socket and register it with the loop."""
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        sock.setblocking(False)
        sock.bind(address)
    except OSError:
        sock.close()
        raise

    def on_ready(_events: int) -> None:
        # A closed destination port causes an error. The datagram is then lost, as on a real network.
        with suppress(OSError):
            on_datagram(sock)

    loop.watch(sock, READ, on_ready)
    return sock


class NatTable:
    """Maps each sender to its outgoing socket, and evicts the least recently used when it is full."""

    def __init__(self, loop: EventLoop, senders_max: int) -> None:
        self._loop = loop
        self._senders_max = senders_max
        self._sockets: OrderedDict[Hashable, socket.socket] = OrderedDict()

    def socket_for(self, sender: Hashable, on_reply: OnDatagram) -> socket.socket:
        """Return the sender's outgoing socket. `on_reply` is used only if the socket has to be opened."""
        if sender not in self._sockets:
            self._sockets[sender] = open_udp_socket(self._loop, (HOST, 0), on_reply)
            if len(self._sockets) > self._senders_max:
                _, evicted = self._sockets.popitem(last=False)
                self._loop.drop(evicted)
        self._sockets.move_to_end(sender)
        return self._sockets[sender]

    def clear(self) -> None:
        """Close the sockets of all senders."""
        while self._sockets:
            _, sock = self._sockets.popitem()
            self._loop.drop(sock)
