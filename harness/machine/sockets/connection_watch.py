"""Learns from the kernel how the TCP connections to some ports were used during a period.

sock_diag has the counters of open sockets, and reports those of each socket that it frees. So this works for
any server, needs no privileges, and misses no short connection. Toxiproxy does not count what it discards,
so these counters show whether a cut was idle, with either proxy backend.

They cannot show that if the kernel has no sock_diag, or has dropped some of its reports. Nor can they if a
link refuses a node that `destination_watch` does not cover, and some process on the machine was refused in a
blocking connect(), whose port the kernel does not report.
"""

import ctypes
import errno
import socket
import struct
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.sockets import sock_diag
from cutheal.harness.machine.sockets.socket_state import INET_DIAG_INFO, subscribe_to_destroyed_sockets
from cutheal.harness.machine.sockets.sockets import CONNECTED, LISTENING

_SO_ATTACH_FILTER, _SO_MAX_PACING_RATE = 26, 47
_BUFFER_BYTES = 1 << 22

_HIDDEN_RATE = 0x7FFF_C0DE
"""A limit of 2 GB/s, which serves as a mark. Few settings of a socket are still reported when it is freed."""

UNKNOWN_PORT = 0
"""The port that the kernel reports for a socket whose blocking connect() has failed."""

REPORT_DELAY_REAL_S = 0.1
"""How long the kernel may take to report a socket that has just been closed."""

_TCP_INFO = struct.Struct("=56xI52xQQ24xII")
"""`tcpi_last_ack_recv`, `tcpi_max_pacing_rate`, `tcpi_bytes_acked`, `tcpi_data_segs_in` and `..._out`."""

_BPF = struct.Struct("=HBBI")
_LOAD_HALFWORD, _JUMP_IF_EQUAL, _RETURN = 0x28, 0x15, 0x06
_REMOTE_PORT_OFFSET = 22
_WHOLE_MESSAGE = 0xFFFF


class Usage(NamedTuple):
    """What the client of one connection has done, in segments that carried data."""

    port: int
    received: int
    sent: int
    sent_bytes: int
    """How many bytes the server has acknowledged since the connection began. The handshake counts as one."""
    is_new: bool = True
    silent_real_s: float = 0.0
    """How long it had heard nothing from the server when the kernel reported it. It is 0 if it never did."""


def hide_from_watches(sock: socket.socket) -> None:
    """Mark one of cutheal's own sockets, so that no watch counts it."""
    if linux.LINUX:
        with suppress(OSError):  # Such a kernel has no watches either.
            sock.setsockopt(socket.SOL_SOCKET, _SO_MAX_PACING_RATE, _HIDDEN_RATE)


class ConnectionWatch:
    """Watches the connections to some ports from now on, and those to others while they are open.

    Raises:
        OSError: The kernel does not report on sockets.
    """

    def __init__(self, ports: Collection[int], while_open: Collection[int] = ()) -> None:
        self._ports = frozenset((*ports, *while_open))
        self._began = monotonic()
        self._closed: dict[bytes, Usage] = {}
        self.has_overflowed = False
        """Whether the kernel has dropped reports, so that connections may be missing."""
        self._kernel = subscribe_to_destroyed_sockets()
        try:
            self._kernel.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
            _receive_only(self._kernel, ports)
            self._at_start = self._open_connections()
        except BaseException:
            self.close()
            raise

    def usage(self) -> list[Usage]:
        """Return what each connection has carried since the start of the watch."""
        current = self._open_connections()
        self._read_closed()
        current |= self._closed
        for cookie in current.keys() & self._at_start.keys():
            now, before = current[cookie], self._at_start[cookie]
            current[cookie] = now._replace(
                received=now.received - before.received, sent=now.sent - before.sent, is_new=False
            )
        return list(current.values())

    def forget_ended_connections(self) -> None:
        """Disregard the connections that have ended so far, unless they were seen open at the start.

        The kernel reports a closed socket with a delay, so the first reports may be about an earlier time.
        """
        self._read_closed()
        self._closed = {cookie: usage for cookie, usage in self._closed.items() if cookie in self._at_start}

    def close(self) -> None:
        """Stop watching."""
        self._kernel.close()

    def _open_connections(self) -> dict[bytes, Usage]:
        with sock_diag.open_netlink() as kernel:
            entries = sock_diag.dump_tcp(kernel, CONNECTED | LISTENING, attribute=INET_DIAG_INFO)
        # A kernel without the module for TCP lists no sockets, instead of failing.
        if not any(len(entry.attribute(INET_DIAG_INFO) or b"") >= _TCP_INFO.size for entry in entries):
            raise OSError("this kernel does not report the counters of TCP sockets")
        return self._by_cookie(entries)

    def _read_closed(self) -> None:
        while True:
            try:
                closed = self._by_cookie(filter(None, sock_diag.receive(self._kernel)))
                # A socket that was reset is listed nowhere until it is closed, which may be much later.
                age_real_s = monotonic() - self._began + REPORT_DELAY_REAL_S
                self._closed |= {
                    cookie: usage
                    for cookie, usage in closed.items()
                    if cookie in self._at_start or usage.silent_real_s <= age_real_s
                }
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                self.has_overflowed = True

    def _by_cookie(self, entries: Iterable[sock_diag.Entry]) -> dict[bytes, Usage]:
        found = {}
        for entry in entries:
            is_watched = entry.remote_port in self._ports and any(entry.remote_ip)
            if is_watched and (info := entry.attribute(INET_DIAG_INFO)):
                last_ack_ms, rate, acked_bytes, received, sent = _TCP_INFO.unpack_from(info)
                silent_real_s = last_ack_ms / 1000 if acked_bytes else 0.0
                if rate != _HIDDEN_RATE:
                    found[entry.cookie] = Usage(
                        entry.remote_port, received, sent, acked_bytes, silent_real_s=silent_real_s
                    )
        return found


def _receive_only(kernel: socket.socket, ports: Collection[int]) -> None:
    """Filter the reports in the kernel, because those of a whole busy machine would overflow the buffer."""
    instructions = [(_LOAD_HALFWORD, 0, 0, _REMOTE_PORT_OFFSET)]
    for port in ports:
        instructions += [(_JUMP_IF_EQUAL, 0, 1, port), (_RETURN, 0, 0, _WHOLE_MESSAGE)]
    instructions.append((_RETURN, 0, 0, 0))
    program = ctypes.create_string_buffer(b"".join(_BPF.pack(*fields) for fields in instructions))
    sock_fprog = struct.pack("@HP", len(instructions), ctypes.addressof(program))
    kernel.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, sock_fprog)
