"""The rules of sockets."""

import _socket
import errno
import os
import socket
import struct

_IP_MINTTL, _IPV6_MINHOPCOUNT, _TCP_INFO = 21, 73, 11
_TCP_CLOSE, _TCP_LISTEN = 7, 10
_LINUX_TCP_INFO = struct.Struct("=B127xQ4xI")
"""`tcpi_state`, `tcpi_bytes_received` and `tcpi_segs_in`."""

_TCP_CONNECTION_INFO = 0x106
_SOMAXCONN = 128
_SUN_PATH_BYTES = 104

_linux = _socket.socket
_linux_accept = socket.socket.accept


def simulate():
    for method in (bind, listen, accept, connect, connect_ex, setsockopt, getsockopt):
        setattr(socket.socket, method.__name__, method)


def bind(sock, address):
    """A bound socket has its address to itself, and ignores connection attempts until it listens.

    Sources: `in_pcbbind` in bsd/netinet/in_pcb.c, where only SO_REUSEPORT allows a second socket, and the
    drop of segments for TCPS_CLOSED in `tcp_input` in bsd/netinet/tcp_input.c.

    The socket becomes a listener that drops all packets. Linux then enforces both rules on every program.
    """
    _check_address(sock, address, errno.EADDRNOTAVAIL)
    _linux.bind(sock, address)
    if _is_tcp(sock):
        _set_dropping(sock, is_dropping=True)
        _linux.listen(sock, 0)


def listen(sock, backlog=_SOMAXCONN):
    """The backlog is limited. Source: `solisten` in bsd/kern/uipc_socket.c."""
    if _is_tcp(sock):
        _set_dropping(sock, is_dropping=False)
    _linux.listen(sock, min(backlog, _SOMAXCONN))


def accept(sock):
    """The connection inherits non-blocking mode. Source: `accept_nocancel` in bsd/kern/uipc_syscalls.c."""
    connection, address = _linux_accept(sock)
    if sock.gettimeout() == 0:
        os.set_blocking(connection.fileno(), False)
    return connection, address


def connect(sock, address):
    _prepare_to_connect(sock, address)
    _linux.connect(sock, address)


def connect_ex(sock, address):
    """Repeating a refused attempt gives EISCONN. Source: https://bugs.ruby-lang.org/issues/22223."""
    _prepare_to_connect(sock, address)
    return errno.EISCONN if _has_been_reset(sock) else _linux.connect_ex(sock, address)


def setsockopt(sock, *arguments):
    """A connection that has ended takes no options. Source: `sosetoptlock` in bsd/kern/uipc_socket.c."""
    if _has_been_reset(sock):
        raise _error(errno.EINVAL)
    _linux.setsockopt(sock, *arguments)


def getsockopt(sock, level, option, *size):
    """The received bytes are at offset 88 of `struct tcp_connection_info`. Source: bsd/netinet/tcp.h."""
    if (level, option) == (socket.IPPROTO_TCP, _TCP_INFO):
        raise _error(errno.ENOPROTOOPT)
    if (level, option) == (socket.IPPROTO_TCP, _TCP_CONNECTION_INFO):
        _, received_bytes, _ = _tcp_info(sock)
        return struct.pack("=88xQ16x", received_bytes)[: size[0]]
    return _linux.getsockopt(sock, level, option, *size)


def _check_address(sock, address, unavailable):
    """Loopback has one IPv4 address, and a Unix socket has a short path in the file system.

    Sources: the lookup of the interface's address in `in_pcbbind`, and `struct sockaddr_un` in bsd/sys/un.h.
    """
    if sock.family == socket.AF_UNIX:
        path = os.fsencode(address)
        if path.startswith(b"\0"):
            raise _error(errno.ENOENT)
        if len(path) >= _SUN_PATH_BYTES:
            raise OSError("AF_UNIX path too long")
    elif sock.family == socket.AF_INET and address[0].startswith("127.") and address[0] != "127.0.0.1":
        raise _error(unavailable)


def _prepare_to_connect(sock, address):
    _check_address(sock, address, errno.ETIMEDOUT)
    if _is_tcp(sock) and _tcp_info(sock)[0] == _TCP_LISTEN:  # It has been bound.
        _linux.shutdown(sock, socket.SHUT_RD)
        _set_dropping(sock, is_dropping=False)


def _set_dropping(sock, *, is_dropping):
    min_ttl = 255 if is_dropping else 0
    _linux.setsockopt(sock, socket.IPPROTO_IP, _IP_MINTTL, min_ttl)
    if sock.family == socket.AF_INET6:
        _linux.setsockopt(sock, socket.IPPROTO_IPV6, _IPV6_MINHOPCOUNT, min_ttl)


def _has_been_reset(sock):
    if not _is_tcp(sock):
        return False
    state, _, segments_received = _tcp_info(sock)
    return state == _TCP_CLOSE and segments_received > 0


def _tcp_info(sock):
    return _LINUX_TCP_INFO.unpack(
        _linux.getsockopt(sock, socket.IPPROTO_TCP, _TCP_INFO, _LINUX_TCP_INFO.size)
    )


def _is_tcp(sock):
    return sock.family in (socket.AF_INET, socket.AF_INET6) and sock.type == socket.SOCK_STREAM


def _error(number):
    return OSError(number, os.strerror(number))
