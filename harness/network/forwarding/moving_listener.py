"""A listener for an address that moves between servers, of which one may be a dead machine.

Behind DNS or NAT, an attempt to connect keeps going to the server that it began with. At a single listener,
its next SYN would reach the new server instead, and a client without a connect timeout would seem to recover.
So two sockets share the port with `SO_REUSEPORT`. One drops all packets, and a classic BPF program sends it
the SYNs of the stranded attempts. Unlike a socket filter, that needs no privileges.
"""

import ctypes
import socket
import struct
from collections.abc import Callable, Collection

from cutheal.harness.machine.control_channel import BACKLOG
from cutheal.harness.machine.event_loop import EventLoop, Listener
from cutheal.harness.machine.sockets.port_holders import bind_reusable
from cutheal.harness.machine.sockets.sockets import SocketAddress, SocketTable
from cutheal.harness.network.forwarding.packet_drop import set_dropping

SO_ATTACH_REUSEPORT_CBPF = 51

STRANDED_MAX = 500
"""The kernel limits the size of a program. Attempts beyond these reach the new server."""

# linux/filter.h
_BPF_LOAD_HALF_WORD, _BPF_JUMP_IF_EQUAL, _BPF_RETURN = 0x28, 0x15, 0x06
_SOCK_FILTER = struct.Struct("=H2Bi")  # code, instructions to skip if true and if false, operand
_SOCK_FPROG = struct.Struct("HP")
_SKF_NET_OFF = -0x100000
_SOURCE_PORT = _SKF_NET_OFF + 20  # It follows an IPv4 header without options.

_ACCEPTING, _DROPPING = 0, 1
"""The indexes of the two sockets in their group, which follow the order in which they began to listen."""


class MovingListener:
    """Listens on an IPv4 address until it is closed."""

    def __init__(
        self, loop: EventLoop, address: SocketAddress, on_accept: Callable[[socket.socket, object], None]
    ) -> None:
        self._address = address
        self._accepting = _listen(address)
        self._stranded: set[int] = set()
        self._steer(_ACCEPTING)
        self._dropping = _listen(address)
        set_dropping(self._dropping, is_dropping=True)
        self._listener = Listener(loop, self._accepting, on_accept)
        self._is_silent = False

    def accept_pending(self) -> None:
        """Accept the connections that the kernel has already established."""
        self._listener.accept_pending()

    def silence(self) -> None:
        """Ignore all attempts to connect."""
        self._is_silent = True
        self._steer(_DROPPING)

    def resume(self, *, strands_attempts: bool) -> None:
        """Accept new attempts. Call this regularly, so that the port of one that has given up works again.

        Args:
            strands_attempts: Whether to keep ignoring the attempts that began during a silence.
        """
        if not self._is_silent and not self._stranded:
            return
        waiting = self._waiting_ports() if strands_attempts else set()
        self._stranded = waiting if self._is_silent else self._stranded & waiting
        self._is_silent = False
        self._steer(_ACCEPTING, sorted(self._stranded)[:STRANDED_MAX])

    def close(self) -> None:
        """Stop listening. Attempts to connect are then refused."""
        self._dropping.close()
        self._listener.close()

    def _waiting_ports(self) -> set[int]:
        with SocketTable() as table:
            return {client.local[1] for client in table.connecting() if client.remote == self._address}

    def _steer(self, default: int, dropped_ports: Collection[int] = ()) -> None:
        program = [(_BPF_LOAD_HALF_WORD, 0, 0, _SOURCE_PORT)]
        for port in dropped_ports:
            program += [(_BPF_JUMP_IF_EQUAL, 0, 1, port), (_BPF_RETURN, 0, 0, _DROPPING)]
        program.append((_BPF_RETURN, 0, 0, default))
        code = ctypes.create_string_buffer(
            b"".join(_SOCK_FILTER.pack(*instruction) for instruction in program)
        )
        description = _SOCK_FPROG.pack(len(program), ctypes.addressof(code))
        self._accepting.setsockopt(socket.SOL_SOCKET, SO_ATTACH_REUSEPORT_CBPF, description)


def _listen(address: SocketAddress) -> socket.socket:
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    return bind_reusable(listener, address, BACKLOG)
