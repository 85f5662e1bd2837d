"""Lists this machine's TCP and UDP sockets through the sock_diag netlink interface, as `ss` does.

This needs Linux but no privileges. sock_diag maps a connection's addresses to an inode, and
`linux.socket_owner` maps the inode to a process. psutil is not used, because it parses all of /proc/net for
each query.

A kernel built without the TCP or UDP diag module reports that no socket exists. Each table therefore first
looks up a socket of its own, and falls back to the slower /proc/net files if that fails.
"""

import os
import socket
import struct
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from msgspec import Struct

from cutheal.harness.machine.processes import linux

SocketAddress = tuple[str, int]

ANY = "0.0.0.0"

SOCK_DIAG = 4
"""NETLINK_SOCK_DIAG, which Python's socket module does not define."""
_TCPDIAG_GETSOCK, _SOCK_DIAG_BY_FAMILY = 18, 20
_NLMSG_DONE, _NLMSG_ERROR = 3, 2
_NLM_F_REQUEST, _NLM_F_DUMP = 0x1, 0x300
_DUMP_BYTES = 1 << 16
_LOOKUP_BYTES = 1 << 10

_NLMSG_HEADER = struct.Struct("=IHHII")
_REQUEST_HEAD = struct.Struct("=BBBBI")
_PORTS = struct.Struct("!HH")
_NO_INTERFACE_OR_COOKIE = struct.pack("=III", 0, 0xFFFFFFFF, 0xFFFFFFFF)
_ANY_ADDRESS = bytes(4 + 48)
_ENTRY = struct.Struct("!B3xHH16s16s")
"""The start of struct inet_diag_msg: the family, both ports and both addresses."""
_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"
"""The prefix of an IPv4 address on an IPv6 socket, as Java and most Go servers use them."""
_USER_AND_INODE = struct.Struct("=II")
_USER_OFFSET = _NLMSG_HEADER.size + 4 + 48 + 12
"""The offset of idiag_uid, which follows the socket id, the expiry and both queue lengths."""

CONNECTED = sum(1 << state for state in (1, 2, 4, 5, 8, 9, 11))
"""A mask of the TCP states ESTABLISHED, SYN_SENT, FIN_WAIT1, FIN_WAIT2, CLOSE_WAIT, LAST_ACK and CLOSING."""
LISTENING = 1 << 10
LOCALHOST_6 = "::1"
"""The only IPv6 address that is reported, because Node.js and others resolve `localhost` to it."""

_PROC_FILES = {socket.IPPROTO_TCP: ("tcp", "tcp6"), socket.IPPROTO_UDP: ("udp", "udp6")}


class Socket(Struct, frozen=True):
    """One end of a connection: its local and remote address, its inode (0 if it has none), and its uid."""

    local: SocketAddress
    remote: SocketAddress
    inode: int
    user: int


class SocketTable(AbstractContextManager["SocketTable"]):
    """Queries the sockets of one network namespace.

    Args:
        diag_protocols: The protocols to query through sock_diag where it works. Others use /proc/net.
        kernel: A sock_diag socket of another network namespace. By default, this process's namespace is used.

    Raises:
        OSError: The kernel offers neither interface.

    Example:
        with SocketTable() as table:
            inode = table.inode(local_address, remote_address)
    """

    def __init__(
        self, diag_protocols: Collection[int] = tuple(_PROC_FILES), kernel: socket.socket | None = None
    ) -> None:
        self._netlink = kernel or socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG)
        self._diag_protocols: Collection[int] = diag_protocols
        if kernel is not None:
            return
        self._diag_protocols = [protocol for protocol in diag_protocols if self._finds_own_socket(protocol)]
        unknown = [protocol for protocol in _PROC_FILES if protocol not in self._diag_protocols]
        if not all(map(self._finds_own_socket, unknown)):
            self.close()
            raise OSError("this kernel lists its sockets neither through sock_diag nor in /proc/net")

    def __exit__(self, *_: object) -> None:
        self.close()

    def inode(self, local: SocketAddress, remote: SocketAddress, protocol: int = socket.IPPROTO_TCP) -> int:
        """Return the inode of the socket with this local and remote address, or 0 if it no longer exists."""
        if protocol not in self._diag_protocols:
            return _inode_from_proc(local, remote, protocol)
        if protocol == socket.IPPROTO_UDP:
            local, remote = remote, local  # For UDP, the kernel looks up the receiver of such a datagram.
        socket_id = (
            _PORTS.pack(local[1], remote[1])
            + _packed_ip(local)
            + _packed_ip(remote)
            + _NO_INTERFACE_OR_COOKIE
        )
        self._send(
            _SOCK_DIAG_BY_FAMILY,
            _NLM_F_REQUEST,
            _REQUEST_HEAD.pack(socket.AF_INET, protocol, 0, 0, 0xFFFFFFFF) + socket_id,
        )
        response = self._netlink.recv(_LOOKUP_BYTES)
        is_found = _NLMSG_HEADER.unpack_from(response)[1] == _SOCK_DIAG_BY_FAMILY
        return int(_USER_AND_INODE.unpack_from(response, _USER_OFFSET)[1]) if is_found else 0

    def connected(self) -> list[Socket]:
        """Return both ends of all TCP connections over IPv4, including those on IPv6 sockets."""
        return list(self._dump(CONNECTED))

    def listening(self, at: SocketAddress | None = None) -> list[Socket]:
        """Return all listening TCP sockets, or only those that would accept a connection to `at`."""
        found = self._dump(LISTENING)
        return [sock for sock in found if at is None or sock.local in (at, (ANY, at[1]))]

    def close(self) -> None:
        """Close the netlink socket."""
        self._netlink.close()

    def _finds_own_socket(self, protocol: int) -> bool:
        """Return whether a newly created test socket is found."""
        is_tcp = protocol == socket.IPPROTO_TCP
        with socket.socket(type=socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM) as ours:
            ours.bind(("127.0.0.1", 0))
            if is_tcp:
                ours.listen()
                found = {sock.inode for sock in self.listening(ours.getsockname())}
            else:
                found = {self.inode(ours.getsockname(), ours.getsockname(), protocol)}
            return os.fstat(ours.fileno()).st_ino in found

    def _dump(self, states: int) -> Iterator[Socket]:
        """Yield all TCP sockets in these states. Only the older TCPDIAG_GETSOCK covers both families."""
        if socket.IPPROTO_TCP not in self._diag_protocols:
            yield from _sockets_from_proc(socket.IPPROTO_TCP, states)
            return
        self._send(
            _TCPDIAG_GETSOCK, _NLM_F_REQUEST | _NLM_F_DUMP, _ANY_ADDRESS + struct.pack("=II", states, 0)
        )
        while True:
            response = memoryview(self._netlink.recv(_DUMP_BYTES))
            while response:
                length, kind, *_ = _NLMSG_HEADER.unpack_from(response)
                if kind in (_NLMSG_DONE, _NLMSG_ERROR):
                    return
                family, port, remote_port, ip, remote_ip = _ENTRY.unpack_from(response, _NLMSG_HEADER.size)
                size = 4 if family == socket.AF_INET else 16
                local, remote = _ipv4(ip[:size]), _ipv4(remote_ip[:size])
                if local and remote:
                    user, inode = _USER_AND_INODE.unpack_from(response, _USER_OFFSET)
                    yield Socket((local, port), (remote, remote_port), inode, user)
                response = response[(length + 3) & ~3 :]  # Netlink messages are aligned to 4 bytes.

    def _send(self, kind: int, flags: int, request: bytes) -> None:
        self._netlink.send(_NLMSG_HEADER.pack(_NLMSG_HEADER.size + len(request), kind, flags, 1, 0) + request)


def inodes_of(pids: Iterable[int]) -> set[int]:
    """Return the inodes of all sockets that these processes have open."""
    names = (name for pid in pids for _, name in linux.descriptors(pid))
    return {
        int(name.removeprefix("socket:[").removesuffix("]")) for name in names if name.startswith("socket:[")
    }


def listening_addresses(pids: Iterable[int]) -> list[SocketAddress]:
    """Return the addresses on which these processes listen. Outside Linux, the list is empty."""
    sockets, ours = listening_sockets(), inodes_of(pids)
    return [sock.local for sock in sockets if sock.inode in ours]


def listening_sockets(at: SocketAddress | None = None) -> list[Socket]:
    """Return `SocketTable.listening`, or an empty list if the system cannot list its sockets."""
    try:
        with SocketTable() as table:
            return table.listening(at)
    except (AttributeError, OSError):  # Outside Linux, socket.AF_NETLINK does not exist.
        return []


def _inode_from_proc(local: SocketAddress, remote: SocketAddress, protocol: int) -> int:
    """Look up an inode in /proc/net. A UDP sender may be unconnected, and may be bound to any address."""
    candidates = [(local, remote)]
    if protocol == socket.IPPROTO_UDP:
        candidates += [(local, (ANY, 0)), ((ANY, local[1]), (ANY, 0))]
    return next(
        (sock.inode for sock in _sockets_from_proc(protocol) if (sock.local, sock.remote) in candidates), 0
    )


def _sockets_from_proc(protocol: int, states: int = ~0) -> Iterator[Socket]:
    """Yield every socket in /proc/net that has an IPv4 address and sock of these states."""
    for name in _PROC_FILES[protocol]:
        with suppress(FileNotFoundError), Path("/proc/net", name).open(encoding="ascii") as table:
            next(table)
            for line in table:
                _, local_text, remote_text, state, _, _, _, user, _, inode = line.split()[:10]
                if not states & 1 << int(state, 16):  # A busy machine has tens of thousands in TIME_WAIT.
                    continue
                local, remote = _parse_proc_address(local_text), _parse_proc_address(remote_text)
                if local and remote:
                    yield Socket(local, remote, int(inode), int(user))


def _parse_proc_address(text: str) -> SocketAddress | None:
    """Parse an address from /proc/net, which is printed as 32-bit words in host byte order."""
    ip, _, port = text.partition(":")
    words = (int(ip[start : start + 8], 16) for start in range(0, len(ip), 8))
    ipv4 = _ipv4(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    return (ipv4, int(port, 16)) if ipv4 else None


def _ipv4(raw: bytes) -> str | None:
    """Return the IPv4 address of a socket of either family, or `LOCALHOST_6`, or None for other addresses."""
    if len(raw) == 4 or raw.startswith(_IPV4_MAPPED_PREFIX):
        return socket.inet_ntoa(raw[-4:])
    if raw == socket.inet_pton(socket.AF_INET6, LOCALHOST_6):
        return LOCALHOST_6
    return None if any(raw) else ANY


def _packed_ip(address: SocketAddress) -> bytes:
    return socket.inet_aton(address[0]) + bytes(12)
