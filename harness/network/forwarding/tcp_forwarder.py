"""Forwards one TCP connection through a `Relay` that has no faults."""

import socket
from collections.abc import Callable
from random import Random

from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.network.forwarding.packet_drop import set_dropping
from cutheal.harness.network.forwarding.pipe import End
from cutheal.harness.network.forwarding.relay import Relay, Side, SocketAddress

_UNUSED_JITTER = Random(0)

OnData = Callable[[bool, memoryview], bool | None]
"""A callback that sees all traffic. Its arguments are whether the client sent the bytes, and the bytes.

If it returns True, the bytes are dropped.
"""


def ignore_data(_from_client: bool, _chunk: memoryview) -> None:
    """Do nothing. This is the default `OnData`."""


class TcpForwarder:
    """An accepted client connection, joined to a connection to the upstream.

    Call `connect` to open the upstream connection, or `start` if `upstream` is already connected.
    """

    def __init__(
        self,
        loop: EventLoop,
        client: socket.socket,
        upstream: socket.socket | None = None,
        on_data: OnData = ignore_data,
        on_closed: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_data = on_data
        self._on_closed = on_closed
        self._relay = Relay(loop, client, upstream or socket.socket(), _UNUSED_JITTER, self._show, self._end)
        self._is_closed = False

    def connect(self, address: SocketAddress) -> None:
        """Connect to the upstream and start forwarding. If that fails, reset the client."""
        self._relay.connect_to(address)

    def start(self) -> None:
        """Start forwarding."""
        self._relay.run()

    def silence(self) -> None:
        """Ignore every packet of the client, and send it none, as a dead machine does. `reset` ends that."""
        if not self._is_closed:
            self._relay.stop()
            set_dropping(self._relay.client.socket, is_dropping=True)

    def reset(self) -> None:
        """Close both sockets with an RST."""
        self._end(End.RESET)

    def close(self) -> None:
        """Close both sockets, and discard unsent data."""
        self._end(End.FIN)

    def _show(self, sender: Side, data: memoryview) -> bool | None:
        return self._on_data(sender is self._relay.client, data)

    def _end(self, end: End) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self._relay.stop()
        for side in (self._relay.client, self._relay.server):
            if end is End.FIN:
                side.socket.close()
            else:
                self._relay.reset(side)
        self._on_closed()
