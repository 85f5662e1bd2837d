"""Reads the state of one TCP socket of another process, and learns when the kernel frees sockets.

While packets are dropped, this is the only way to learn what the other end of a connection has done.
"""

import socket
import struct
from collections.abc import Iterator
from dataclasses import dataclass

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.sockets import sock_diag

INET_DIAG_INFO = 2
DESTROY_GROUPS = 0b101
"""The multicast groups SKNLGRP_INET_TCP_DESTROY and SKNLGRP_INET6_TCP_DESTROY."""

TCP_FIN_WAIT1, TCP_CLOSE, TCP_CLOSE_WAIT, TCP_LAST_ACK, TCP_LISTEN, TCP_CLOSING = 4, 7, 8, 9, 10, 11

_TCP_INFO = struct.Struct("=120xQQII")
_OPTION_TCP_INFO, _OPTION_TCP_QUICKACK = 11, 12

_OPTION_ORIGINAL_DST = 80
_SOCKADDR_IN = struct.Struct("!2xH4s8x")

_OPTION_TCP_CONNECTION_INFO = 0x106
_TCP_CONNECTION_INFO = struct.Struct("=88xQ")
"""The field `tcpi_rxbytes` of macOS's `struct tcp_connection_info`."""


@dataclass(frozen=True, slots=True)
class TcpCounters:
    """The fields of `struct tcp_info` that count a socket's traffic."""

    bytes_acked: int
    bytes_received: int
    segments_out: int
    segments_in: int

    @classmethod
    def parse(cls, tcp_info: bytes) -> TcpCounters:
        """Read the counters from a `struct tcp_info`."""
        return cls(*_TCP_INFO.unpack_from(tcp_info))

    @classmethod
    def of(cls, sock: socket.socket) -> TcpCounters:
        """Return the counters of one of this process's sockets."""
        return cls.parse(sock.getsockopt(socket.IPPROTO_TCP, _OPTION_TCP_INFO, _TCP_INFO.size))


@dataclass(frozen=True, slots=True)
class SocketState:
    """A TCP socket on this machine.

    Args:
        unacknowledged_bytes: the payload that it has sent, or wants to send, without an ACK so far.
        is_closed: whether its process has closed it. The kernel still retransmits what is unacknowledged.
        has_read_end: whether its process has read up to the peer's FIN, and still has the socket open.
    """

    unacknowledged_bytes: int
    is_closed: bool
    has_read_end: bool


@dataclass(frozen=True, slots=True)
class DestroyedSocket:
    """A TCP socket that the kernel has just freed."""

    remote_port: int
    has_remote_address: bool
    counters: TcpCounters


def received_bytes_of(sock: socket.socket) -> int | None:
    """Return how many bytes a TCP socket has received, or None if it is closed or the kernel does not say."""
    try:
        if linux.LINUX:
            return TcpCounters.of(sock).bytes_received
        info = sock.getsockopt(socket.IPPROTO_TCP, _OPTION_TCP_CONNECTION_INFO, _TCP_CONNECTION_INFO.size)
        return int(_TCP_CONNECTION_INFO.unpack(info)[0])
    except OSError, struct.error:
        return None


def has_ended_without_data(sock: socket.socket) -> bool:
    """Return whether the peer has closed or reset a connection before it sent a byte. This reads nothing."""
    tcp_info = sock.getsockopt(socket.IPPROTO_TCP, _OPTION_TCP_INFO, _TCP_INFO.size)
    state, received = tcp_info[0], TcpCounters.parse(tcp_info).bytes_received
    return (state, received) in ((TCP_CLOSE_WAIT, 1), (TCP_CLOSE, 0))  # A FIN counts like a byte.


def original_destination(sock: socket.socket) -> tuple[str, int] | None:
    """Return where the client of an accepted IPv4 socket has connected to, before any NAT rule of Linux."""
    try:
        port, ip = _SOCKADDR_IN.unpack(
            sock.getsockopt(socket.SOL_IP, _OPTION_ORIGINAL_DST, _SOCKADDR_IN.size)
        )
    except OSError:  # The kernel does not track connections.
        return None
    return socket.inet_ntoa(ip), port


def acknowledge_now(sock: socket.socket) -> None:
    """Send the delayed ACK of a TCP socket. macOS cannot."""
    if linux.LINUX:
        sock.setsockopt(socket.IPPROTO_TCP, _OPTION_TCP_QUICKACK, 1)


def find_socket(family: int, local: tuple[str, int], remote: tuple[str, int]) -> SocketState | None:
    """Return the state of the socket with these addresses, or None if this machine has none.

    Raises:
        OSError: the kernel has no sock_diag interface.
    """
    with sock_diag.open_netlink() as kernel:
        entry = sock_diag.look_up(kernel, family, socket.IPPROTO_TCP, local, remote)
    if entry is None or entry.state == TCP_LISTEN:
        # When no connection matches, the kernel's lookup falls back to the listener on that port.
        return None
    # A FIN takes one sequence number, so both queues count it like a byte.
    has_queued_fin = entry.state in (TCP_FIN_WAIT1, TCP_LAST_ACK, TCP_CLOSING)
    return SocketState(
        unacknowledged_bytes=max(0, entry.write_queue - has_queued_fin),
        is_closed=entry.inode == 0,
        has_read_end=entry.state == TCP_CLOSE_WAIT and not entry.read_queue,
    )


def subscribe_to_destroyed_sockets() -> socket.socket:
    """Return a non-blocking netlink socket for `read_destroyed_sockets`.

    Raises:
        OSError: the kernel does not offer these notifications.
    """
    kernel = sock_diag.open_netlink()
    try:
        kernel.bind((0, DESTROY_GROUPS))
    except OSError:
        kernel.close()
        raise
    kernel.setblocking(False)
    return kernel


def read_destroyed_sockets(kernel: socket.socket) -> Iterator[DestroyedSocket]:
    """Yield the notifications that have arrived. The kernel discards some if they are not read in time."""
    while True:
        try:
            entries = sock_diag.receive(kernel)
        except OSError:
            return
        for entry in entries:
            if entry is not None and (tcp_info := entry.attribute(INET_DIAG_INFO)) is not None:
                yield DestroyedSocket(entry.remote_port, any(entry.remote_ip), TcpCounters.parse(tcp_info))
