"""The sockets on which one link accepts connections, and the faults that act on connecting."""

import socket
from collections.abc import Callable
from pathlib import Path

from cutheal.harness.machine.event_loop import EventLoop, Listener
from cutheal.harness.machine.sockets.port_holders import bind_reusable, hold_port
from cutheal.harness.network.forwarding.packet_drop import dropped_packets, set_dropping
from cutheal.harness.network.forwarding.relay import SocketAddress, family_of

BACKLOG = 4096


class Listeners:
    """Listens on one Unix socket, or on one port of one or more loopback addresses."""

    def __init__(
        self,
        loop: EventLoop,
        server: SocketAddress,
        on_accept: Callable[[socket.socket], None],
        *,
        can_drop_packets: bool,
    ) -> None:
        self._loop = loop
        self._tcp_server = None if isinstance(server, str) else server
        self._on_accept = on_accept
        self._can_drop_packets = can_drop_packets
        self._addresses: list[SocketAddress] = []
        self._reservations: list[socket.socket] = []
        self._listening: dict[socket.socket, Listener] = {}
        self._is_refusing = False
        self._is_dropping = False

    @property
    def port(self) -> int | None:
        """The TCP port, or None for a Unix socket."""
        address = self._addresses[0]
        return None if isinstance(address, str) else address[1]

    def add(self, address: SocketAddress) -> SocketAddress:
        """Listen on another address, and return it with the port that the kernel chose.

        Raises:
            OSError: the address is in use, or does not exist on this machine.
        """
        if not isinstance(address, str):
            port, holder = hold_port(*address)  # The port must not be given away during `refuse`.
            self._reservations.append(holder)
            address = (address[0], port)
        if not self._is_refusing:
            self._listen(address)
        self._addresses.append(address)
        return address

    def accept_pending(self) -> None:
        """Accept the connections that the kernel has already established."""
        for listener in self._listening.values():
            listener.accept_pending()

    def configure(self, *, is_refusing: bool, is_dropping: bool) -> None:
        """Refuse new connections, ignore their SYN packets, or accept them."""
        self._is_dropping = is_dropping
        if is_refusing and not self._is_refusing:
            self._stop_listening()
        elif self._is_refusing and not is_refusing:
            for address in self._addresses:
                self._listen(address)
        self._is_refusing = is_refusing
        for sock in self._droppable():
            set_dropping(sock, is_dropping=is_dropping)

    def dropped_syns(self) -> int:
        """Return how many connection attempts the listening sockets have ignored."""
        return sum(map(dropped_packets, self._droppable()))

    def close(self) -> None:
        """Stop listening and free the port."""
        self._stop_listening()
        for reservation in self._reservations:
            reservation.close()

    def _droppable(self) -> list[socket.socket]:
        return [sock for sock in self._listening if self._can_drop_packets and sock.family != socket.AF_UNIX]

    def _listen(self, address: SocketAddress) -> None:
        if isinstance(address, str):
            Path(address).unlink(missing_ok=True)
        sock = bind_reusable(socket.socket(family_of(address)), address)
        if self._is_dropping and self._can_drop_packets and sock.family != socket.AF_UNIX:
            set_dropping(sock, is_dropping=True)
        sock.listen(BACKLOG)
        self._listening[sock] = Listener(self._loop, sock, self._accept, leads_to=self._tcp_server)

    def _accept(self, client: socket.socket, _address: object) -> None:
        if self._can_drop_packets and client.family != socket.AF_UNIX:
            set_dropping(client, is_dropping=False)  # it inherits the option from the listener
        self._on_accept(client)

    def _stop_listening(self) -> None:
        for listener in self._listening.values():
            listener.close()
        self._listening.clear()
