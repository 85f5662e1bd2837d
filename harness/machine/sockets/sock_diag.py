"""The messages of Linux's sock_diag netlink interface, which describes sockets as `ss` does.

It needs no privileges. psutil is not used, because it parses all of /proc/net and reports no queue lengths.
"""

import socket
import struct
from functools import lru_cache
from typing import NamedTuple

SOCK_DIAG = 4
"""NETLINK_SOCK_DIAG, which Python's socket module does not define."""

SocketAddress = tuple[str, int]

_TCPDIAG_GETSOCK, _SOCK_DIAG_BY_FAMILY = 18, 20
_NLMSG_ERROR, _NLMSG_DONE = 2, 3
_NLM_F_REQUEST, _NLM_F_DUMP = 0x1, 0x300
_ALL_STATES = _NO_COOKIE = 0xFFFFFFFF
_RESPONSE_BYTES_MAX = 1 << 16

_HEADER = struct.Struct("=IHHII")
_REQUEST_HEAD = struct.Struct("=BBxxI")
"""The start of `struct inet_diag_req_v2`: family, protocol and states."""
_PORTS = struct.Struct("!HH")
_ENDPOINTS = struct.Struct("!HH16s16s")
"""The start of `struct inet_diag_sockid`: the local and remote port, then the local and remote address."""
_INTERFACE_AND_COOKIE = struct.Struct("=III")
_DIAG_MSG = struct.Struct("=BB2x48s4xIIII")
"""`struct inet_diag_msg`: family, state, socket id, both queues, user and inode."""
_ATTRIBUTE_HEAD = struct.Struct("=HH")
_OWNER_RESPONSE = struct.Struct("=4xH10x xB62xII")
"""The type of a message, and the state, user and inode in its `struct inet_diag_msg`."""
_OWNER_RESPONSE_BYTES_MAX = 448
_INET_DIAG_CGROUP_ID = 21
_TCP_LISTEN = 10
_LOOPBACK_INTERFACE = 1


class Owner(NamedTuple):
    """Whom a socket belongs to. Once it has been closed its inode is 0, and only then is its cgroup read."""

    user: int
    inode: int
    cgroup: bytes | None = None


class Entry(NamedTuple):
    """One socket. Its addresses are in network byte order, and its inode is 0 once it has been closed."""

    state: int
    local_ip: bytes
    local_port: int
    remote_ip: bytes
    remote_port: int
    read_queue: int
    write_queue: int
    user: int
    inode: int
    attributes: bytes
    cookie: bytes
    """Identifies the socket for as long as the machine runs."""

    def attribute(self, wanted_type: int) -> bytes | None:
        """Return the contents of an attribute, such as INET_DIAG_INFO, or None if it is absent."""
        offset = 0
        while offset + _ATTRIBUTE_HEAD.size <= len(self.attributes):
            length, attribute_type = _ATTRIBUTE_HEAD.unpack_from(self.attributes, offset)
            if attribute_type == wanted_type:
                return self.attributes[offset + _ATTRIBUTE_HEAD.size : offset + length]
            offset += _aligned(length)
        return None

    @property
    def cgroup(self) -> bytes | None:
        """The ID of the cgroup in which it was created. Linux reports that since 5.8."""
        return self.attribute(_INET_DIAG_CGROUP_ID)


def open_netlink() -> socket.socket:
    """Return a socket for the queries of this module. Raises OSError if the kernel has no sock_diag."""
    if not hasattr(socket, "AF_NETLINK"):
        raise OSError("this system has no netlink sockets")
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG)


def look_up(
    kernel: socket.socket, family: int, protocol: int, local: SocketAddress, remote: SocketAddress
) -> Entry | None:
    """Return the socket that would receive what `remote` sends to `local`, which may be a listener."""
    before, after = _around_ports(family, protocol, local[0], remote[0], 0)
    kernel.send(before + _PORTS.pack(local[1], remote[1]) + after)
    return receive(kernel)[0]


def look_up_owner(
    kernel: socket.socket, protocol: int, local: SocketAddress, remote: SocketAddress
) -> Owner | None:
    """Like `look_up`, but never return a listener. It runs for every connection, so it parses little."""
    family = socket.AF_INET6 if ":" in local[0] else socket.AF_INET
    for interface in (0, _LOOPBACK_INTERFACE):  # A socket that is bound to a device is found only on that.
        before, after = _around_ports(family, protocol, local[0], remote[0], interface)
        kernel.send(before + _PORTS.pack(local[1], remote[1]) + after)
        response = kernel.recv(_OWNER_RESPONSE_BYTES_MAX)
        kind, state, user, inode = _OWNER_RESPONSE.unpack_from(response)  # An error repeats the request.
        if kind == _SOCK_DIAG_BY_FAMILY and state != _TCP_LISTEN:
            return Owner(user, inode, None if inode else _parse(response[_HEADER.size :]).cgroup)
    return None


@lru_cache(maxsize=256)
def _around_ports(
    family: int, protocol: int, local_ip: str, remote_ip: str, interface: int
) -> tuple[bytes, bytes]:
    """Return the parts of the request for one socket that come before and after its two ports."""
    ips = (socket.inet_pton(family, ip.partition("%")[0]) for ip in (local_ip, remote_ip))
    head = _REQUEST_HEAD.pack(family, protocol, _ALL_STATES)
    socket_id = _ENDPOINTS.pack(0, 0, *ips) + _INTERFACE_AND_COOKIE.pack(interface, _NO_COOKIE, _NO_COOKIE)
    header = _header(_SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, head + socket_id)
    return header + head, socket_id[_PORTS.size :]


def dump_tcp(kernel: socket.socket, states: int, attribute: int | None = None) -> list[Entry]:
    """Return all TCP sockets in a mask of states. Only the older TCPDIAG_GETSOCK covers both families."""
    extensions = 0 if attribute is None else 1 << attribute - 1
    any_socket = struct.pack("=3xB48x", extensions)
    request = any_socket + struct.pack("=II", states, 0)
    kernel.send(_header(_TCPDIAG_GETSOCK, _NLM_F_REQUEST | _NLM_F_DUMP, request) + request)
    entries: list[Entry | None] = []
    while not entries or entries[-1] is not None:
        entries += receive(kernel)
    return [entry for entry in entries if entry is not None]


def receive(kernel: socket.socket) -> list[Entry | None]:
    """Read the messages of one datagram. None stands for an error, or for the end of a dump."""
    datagram = kernel.recv(_RESPONSE_BYTES_MAX)
    entries: list[Entry | None] = []
    offset = 0
    while offset < len(datagram):
        length, kind, *_ = _HEADER.unpack_from(datagram, offset)
        is_end = kind in (_NLMSG_DONE, _NLMSG_ERROR)
        entries.append(None if is_end else _parse(datagram[offset + _HEADER.size : offset + length]))
        offset += _aligned(length)
    return entries


def _parse(message: bytes) -> Entry:
    family, state, socket_id, read_queue, write_queue, user, inode = _DIAG_MSG.unpack_from(message)
    local_port, remote_port, local_ip, remote_ip = _ENDPOINTS.unpack_from(socket_id)
    size = 4 if family == socket.AF_INET else 16
    endpoints = local_ip[:size], local_port, remote_ip[:size], remote_port
    attributes, cookie = message[_DIAG_MSG.size :], socket_id[-8:]
    return Entry(state, *endpoints, read_queue, write_queue, user, inode, attributes, cookie)


def _header(kind: int, flags: int, request: bytes) -> bytes:
    return _HEADER.pack(_HEADER.size + len(request), kind, flags, 1, 0)


def _aligned(length: int) -> int:
    return (length + 3) & ~3
