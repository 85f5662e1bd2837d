"""A reserved port can also serve UDP."""

import socket
from contextlib import ExitStack

from cutheal.harness.machine.sockets.ports import Reservations


def test_a_port_that_is_in_use_for_udp_is_not_reserved() -> None:
    """By chance, about nine of these ports would be equal."""
    with ExitStack() as stack, Reservations() as reservations:
        used = set()
        for _ in range(500):
            datagrams = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            datagrams.bind(("127.0.0.1", 0))
            used.add(f"127.0.0.1:{datagrams.getsockname()[1]}")
        for _ in range(5):
            assert used.isdisjoint(reservations.reserve(100))
            reservations.close()
