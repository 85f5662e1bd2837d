"""Lists this machine's TCP and UDP sockets through the sock_diag netlink interface, as `ss` does.

This needs no privileges. sock_diag maps a connection's addresses to an inode, and
`linux.socket_owner` maps the inode to a process.

A kernel built without the TCP or UDP diag module reports that no socket exists. Each table therefore first
looks up a socket of its own, and falls back to the slower /proc/net files if that fails. macOS has
neither, so there each of this user's processes is asked for its sockets.
"""

import os
import socket
import struct
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, suppress
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from cutheal.harness.machine.kernel import linux, macos
from cutheal.harness.machine.sockets import sock_diag
from cutheal.harness.machine.sockets.socket_state import INET_DIAG_INFO

SocketAddress = tuple[str, int]

ANY = "0.0.0.0"

_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"
"""The prefix of an IPv4 address on an IPv6 socket, as Java and most Go servers use them."""

CONNECTED = sum(1 << state for state in (1, 2, 4, 5, 8, 9, 11))
"""A mask of the TCP states ESTABLISHED, SYN_SENT, FIN_WAIT1, FIN_WAIT2, CLOSE_WAIT, LAST_ACK and CLOSING."""
ESTABLISHED = 1 << 1
CONNECTING = 1 << 2
LISTENING = 1 << 10
LOCALHOST_6 = "::1"
"""The only IPv6 address that is reported, because Node.js and others resolve `localhost` to it."""

_DATA_AGES_MS = struct.Struct("=44xI4xI")
"""The fields `last_data_sent` and `last_data_recv` of `struct tcp_info`."""

_PROC_FILES = {socket.IPPROTO_TCP: ("tcp", "tcp6"), socket.IPPROTO_UDP: ("udp", "udp6")}

_STATES_OF_PSUTIL = {"LISTEN": LISTENING, "ESTABLISHED": ESTABLISHED, "SYN_SENT": CONNECTING, "CLOSE": 1 << 7}
_CLOSING = 1 << 11
"""Stands for all other states of psutil, which `CONNECTED` includes."""


class Socket(Struct, frozen=True):
    """One end of a connection: its local and remote address, its inode (0 if it has none), and its uid."""

    local: SocketAddress
    remote: SocketAddress
    inode: int
    user: int


class Activity(NamedTuple):
    """For how long one end of a connection has sent and received no data. Both are 0 if that is unknown."""

    remote_ip: str
    sent_ago_ms: int = 0
    received_ago_ms: int = 0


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
        self._netlink = kernel or (sock_diag.open_netlink() if linux.LINUX else socket.socket())
        self._diag_protocols: Collection[int] = diag_protocols if linux.LINUX else ()
        if kernel is not None or not linux.LINUX:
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
            found = _find_without_diag(local, remote, protocol)
            return found.inode if found else 0
        if protocol == socket.IPPROTO_UDP:
            local, remote = remote, local  # For UDP, the kernel looks up the receiver of such a datagram.
        entry = sock_diag.look_up(self._netlink, socket.AF_INET, protocol, local, remote)
        return entry.inode if entry else 0

    def owner(
        self, local: SocketAddress, remote: SocketAddress, protocol: int = socket.IPPROTO_TCP
    ) -> sock_diag.Owner | None:
        """Return whom the socket with these addresses belongs to, or None if it no longer exists."""
        if protocol not in self._diag_protocols:
            found = _find_without_diag(local[:2], remote[:2], protocol)
            return sock_diag.Owner(found.user, found.inode) if found else None
        if protocol == socket.IPPROTO_UDP:
            local, remote = remote, local
        return sock_diag.look_up_owner(self._netlink, protocol, local, remote)

    @cached_property
    def own_cgroup(self) -> bytes | None:
        """The ID of the cgroup that this process's sockets are in, if the kernel reports it."""
        with socket.create_server(("127.0.0.1", 0)) as ours:
            entry = sock_diag.look_up(
                self._netlink, socket.AF_INET, socket.IPPROTO_TCP, ours.getsockname(), (ANY, 0)
            )
        return entry.cgroup if entry else None

    def connected(self, states: int = CONNECTED, among: Iterable[int] | None = None) -> list[Socket]:
        """Return both ends of all TCP connections over IPv4, including those on IPv6 sockets.

        Sockets that none of the processes `among` holds are left out where that is faster.
        """
        return list(self._dump(states, among))

    def connecting(self) -> list[Socket]:
        """Return the TCP sockets whose SYN has got no response yet."""
        return list(self._dump(CONNECTING))

    def activity(self) -> list[Activity]:
        """Return the TCP sockets that are connected or connecting, and that neither end has closed."""
        states = ESTABLISHED | CONNECTING
        if socket.IPPROTO_TCP not in self._diag_protocols:
            return [Activity(sock.remote[0]) for sock in self._dump(states)]
        return [
            Activity(ip, *_DATA_AGES_MS.unpack_from(info))
            for entry in sock_diag.dump_tcp(self._netlink, states, INET_DIAG_INFO)
            if (ip := _ipv4(entry.remote_ip)) and (info := entry.attribute(INET_DIAG_INFO))
        ]

    def listening(self, at: SocketAddress | None = None, among: Iterable[int] | None = None) -> list[Socket]:
        """Return all listening TCP sockets, or only those that would accept a connection to `at`."""
        found = self._dump(LISTENING, among)
        return [sock for sock in found if at is None or sock.local in (at, (ANY, at[1]))]

    def datagram_sockets(self, among: Iterable[int]) -> list[Socket]:
        """Return the UDP sockets that are bound. The remote port of one that is not connected is 0."""
        return list(_sockets_without_diag(socket.IPPROTO_UDP, among=among))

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

    def _dump(self, states: int, among: Iterable[int] | None = None) -> Iterator[Socket]:
        """Yield all TCP sockets in these states."""
        if socket.IPPROTO_TCP not in self._diag_protocols:
            yield from _sockets_without_diag(socket.IPPROTO_TCP, states, among)
            return
        for entry in sock_diag.dump_tcp(self._netlink, states):
            local, remote = _ipv4(entry.local_ip), _ipv4(entry.remote_ip)
            if local and remote:
                yield Socket((local, entry.local_port), (remote, entry.remote_port), entry.inode, entry.user)


def inodes_of(pids: Iterable[int]) -> set[int]:
    """Return the inodes of all sockets that these processes have open."""
    names = (name for pid in pids for _, name in linux.descriptors(pid))
    return {
        int(name.removeprefix("socket:[").removesuffix("]")) for name in names if name.startswith("socket:[")
    }


def listening_addresses(pids: Iterable[int]) -> list[SocketAddress]:
    """Return the addresses on which these processes listen."""
    sockets, ours = listening_sockets(), inodes_of(pids)
    return [sock.local for sock in sockets if sock.inode in ours]


def listening_sockets(at: SocketAddress | None = None) -> list[Socket]:
    """Return `SocketTable.listening`, or an empty list if the system cannot list its sockets."""
    try:
        with SocketTable() as table:
            return table.listening(at)
    except OSError:
        return []


def _find_without_diag(local: SocketAddress, remote: SocketAddress, protocol: int) -> Socket | None:
    """Search for a socket. A UDP sender may be unconnected, and may be bound to any address."""
    candidates = [(local, remote)]
    if protocol == socket.IPPROTO_UDP:
        candidates += [(local, (ANY, 0)), ((ANY, local[1]), (ANY, 0))]
    sockets = _sockets_without_diag(protocol)
    return next((sock for sock in sockets if (sock.local, sock.remote) in candidates), None)


def _sockets_without_diag(
    protocol: int, states: int = ~0, among: Iterable[int] | None = None
) -> Iterator[Socket]:
    if linux.LINUX:
        return _sockets_from_proc(protocol, states)
    return (
        Socket(sock.local, sock.remote, sock.inode, os.getuid())
        for pid in (linux.all_pids() if among is None else among)
        for sock in macos.open_sockets(pid)
        if sock.protocol == protocol and states & _STATES_OF_PSUTIL.get(sock.status, _CLOSING)
    )


def _sockets_from_proc(protocol: int, states: int) -> Iterator[Socket]:
    """Yield every socket in /proc/net that has an IPv4 address and one of these states."""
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
