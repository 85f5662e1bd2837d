"""Reads the state of other processes' TCP sockets through Linux's sock_diag interface, as `ss` does.

While packets are dropped, this is the only way to learn what the other end of a connection has done. It
needs no privileges. psutil is not used because it scans every process and reports no queue lengths.
"""

import socket
import struct
from collections.abc import Iterator
from dataclasses import dataclass

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
INET_DIAG_INFO = 2
DESTROY_GROUPS = 0b101
"""The multicast groups SKNLGRP_INET_TCP_DESTROY and SKNLGRP_INET6_TCP_DESTROY."""

TCP_FIN_WAIT1, TCP_CLOSE_WAIT, TCP_LAST_ACK, TCP_LISTEN, TCP_CLOSING = 4, 8, 9, 10, 11
ALL_STATES = NO_COOKIE = 0xFFFFFFFF
REPLY_BYTES_MAX = 8192

_NLMSGHDR = struct.Struct("=IHHII")
_REQUEST_HEAD = struct.Struct("=BBxxI")
"""The start of `struct inet_diag_req_v2`: family, protocol and states."""
_ENDPOINTS = struct.Struct("!HH16s16s")
"""The start of `struct inet_diag_sockid`: the local and remote port, then the local and remote address."""
_INTERFACE_AND_COOKIE = struct.pack("=III", 0, NO_COOKIE, NO_COOKIE)
_DIAG_MSG = struct.Struct("=xB2x48s4xII4xI")
"""The fields of `struct inet_diag_msg` that are used: state, socket id, both queues and inode."""
_RTATTR = struct.Struct("=HH")
_TCP_INFO = struct.Struct("=120xQQII")


@dataclass(frozen=True, slots=True)
class TcpCounters:
    """The fields of `struct tcp_info` that count a socket's traffic."""

    bytes_acked: int
    bytes_received: int
    segments_out: int
    segments_in: int

    @classmethod
    def parse(cls, tcp_info: bytes) -> "TcpCounters":
        """Read the counters from a `struct tcp_info`."""
        return cls(*_TCP_INFO.unpack_from(tcp_info))

    @classmethod
    def of(cls, sock: socket.socket) -> "TcpCounters":
        """Return the counters of one of this process's sockets."""
        return cls.parse(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size))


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


def find_socket(family: int, local: tuple[str, int], remote: tuple[str, int]) -> SocketState | None:
    """Return the state of the socket with these addresses, or None if this machine has none.

    Raises:
        OSError: the kernel has no sock_diag interface.
    """
    local_ip, remote_ip = (socket.inet_pton(family, ip.partition("%")[0]) for ip, _ in (local, remote))
    request = _REQUEST_HEAD.pack(family, socket.IPPROTO_TCP, ALL_STATES)
    request += _ENDPOINTS.pack(local[1], remote[1], local_ip, remote_ip) + _INTERFACE_AND_COOKIE
    header = _NLMSGHDR.pack(_NLMSGHDR.size + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 1, 0)
    with _open_netlink() as kernel:
        kernel.send(header + request)
        reply = kernel.recv(REPLY_BYTES_MAX)
    _, reply_type, *_ = _NLMSGHDR.unpack_from(reply)
    if reply_type != SOCK_DIAG_BY_FAMILY:
        return None
    state, _, read_queue, write_queue, inode = _DIAG_MSG.unpack_from(reply, _NLMSGHDR.size)
    if state == TCP_LISTEN:
        # When no connection matches, the kernel's lookup falls back to the listener on that port.
        return None
    # A FIN takes one sequence number, so both queues count it like a byte.
    has_queued_fin = state in (TCP_FIN_WAIT1, TCP_LAST_ACK, TCP_CLOSING)
    return SocketState(
        unacknowledged_bytes=max(0, write_queue - has_queued_fin),
        is_closed=inode == 0,
        has_read_end=state == TCP_CLOSE_WAIT and not read_queue,
    )


def subscribe_to_destroyed_sockets() -> socket.socket:
    """Return a non-blocking netlink socket for `read_destroyed_sockets`.

    Raises:
        OSError: the kernel does not offer these notifications.
    """
    kernel = _open_netlink()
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
            notification = kernel.recv(REPLY_BYTES_MAX)
        except OSError:
            return
        _, socket_id, *_ = _DIAG_MSG.unpack_from(notification, _NLMSGHDR.size)
        _, remote_port, _, remote_ip = _ENDPOINTS.unpack_from(socket_id)
        tcp_info = _attribute(notification[_NLMSGHDR.size + _DIAG_MSG.size :], INET_DIAG_INFO)
        if tcp_info is not None:
            yield DestroyedSocket(remote_port, any(remote_ip), TcpCounters.parse(tcp_info))


def _attribute(attributes: bytes, wanted_type: int) -> bytes | None:
    offset = 0
    while offset + _RTATTR.size <= len(attributes):
        length, attribute_type = _RTATTR.unpack_from(attributes, offset)
        if attribute_type == wanted_type:
            return attributes[offset + _RTATTR.size : offset + length]
        offset += (length + 3) & ~3  # attributes are aligned to four bytes
    return None


def _open_netlink() -> socket.socket:
    if not hasattr(socket, "AF_NETLINK"):
        raise OSError("this system has no netlink sockets")
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)
