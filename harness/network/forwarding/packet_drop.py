"""Drops the packets that arrive at a socket, as a firewall would, without privileges.

A socket with `IP_MINTTL=255` (the TTL security mechanism of RFC 5082) discards every segment before TCP
sees it, because packets arrive with a lower TTL. The socket then acknowledges nothing and answers no
keepalive probe, and a listener answers no SYN. The sender's own TCP timers do the rest.

The tests compare this with iptables rules on random sequences of socket calls. Two differences remain:

- The packets of a client that sets its TTL to 255 are not dropped. Its data still does not reach the server.
- If a server on another machine resets a connection during a cut, the client finds out when it next sends
  data. A keepalive probe does not reveal the reset.
"""

import fcntl
import select
import socket
import struct
import termios
from contextlib import suppress

from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.harness.machine.sockets.socket_state import (
    SocketState,
    TcpCounters,
    acknowledge_now,
    find_socket,
)

IP_MINTTL = 21
IPV6_MINHOPCOUNT = 73
TTL_MAX = 255
SO_MEMINFO = 55
SELF_TEST_TIMEOUT_S = 5.0

_MEMINFO_DROPS = struct.Struct("=32xI")
"""SK_MEMINFO_DROPS, the ninth counter that SO_MEMINFO returns."""
_INT = struct.Struct("=i")


def set_dropping(sock: socket.socket, *, is_dropping: bool) -> None:
    """Start or stop discarding the packets that arrive at a TCP socket."""
    min_ttl = TTL_MAX if is_dropping else 0
    sock.setsockopt(socket.IPPROTO_IP, IP_MINTTL, min_ttl)
    if sock.family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, IPV6_MINHOPCOUNT, min_ttl)


def dropped_packets(sock: socket.socket) -> int:
    """Return how many packets the socket has discarded since it was created."""
    (drops,) = _MEMINFO_DROPS.unpack(sock.getsockopt(socket.SOL_SOCKET, SO_MEMINFO, _MEMINFO_DROPS.size))
    return int(drops)


def why_unavailable() -> str | None:
    """Try to drop a packet on a real connection. Return None if that works, and otherwise the reason."""
    if problem := why_linux_is_needed("dropping packets"):
        return problem
    try:
        with (
            socket.create_server(("127.0.0.1", 0)) as listener,
            socket.create_connection(listener.getsockname(), SELF_TEST_TIMEOUT_S) as sender,
            listener.accept()[0] as receiver,
        ):
            silence = PacketSilence(receiver)
            sender.send(b"?")
            # Loopback normally delivers within send(), but a busy kernel may defer it.
            for _ in range(int(SELF_TEST_TIMEOUT_S / 0.01)):
                if dropped_packets(receiver):
                    return None if silence.blocked_bytes() else "the kernel has no sock_diag support for TCP"
                if _poll(receiver, select.POLLIN, timeout_ms=10):
                    break
    except (OSError, struct.error) as error:
        return f"the kernel refused IP_MINTTL or sock_diag: {error}"
    return "IP_MINTTL has no effect on this system"


class Silence:
    """Measures what is sent to a socket that the proxy has stopped reading.

    This base class is for Unix sockets and for systems that cannot drop packets. There the kernel still
    accepts data, which waits in the socket's receive buffer.
    """

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._unread_at_start = self._queued_bytes(termios.FIONREAD)

    def blocked_bytes(self) -> int:
        """Return how many bytes the peer has sent that are waiting for the silence to end."""
        return self._queued_bytes(termios.FIONREAD) - self._unread_at_start

    def affected_traffic(self) -> bool:
        """Return whether the peer has tried to use the connection. Merely closing it does not count."""
        return self.blocked_bytes() > 0

    def has_peer_sent_anything(self) -> bool:
        """Return whether the peer has sent any packet, a FIN included."""
        return self.blocked_bytes() > 0 or self.is_peer_closed()

    def is_peer_closed(self) -> bool:
        """Return whether the peer's process has closed its socket."""
        # TCP cannot distinguish a close from a half-close without sending something.
        half_closed = getattr(select, "POLLRDHUP", 0) if self._socket.family != socket.AF_UNIX else 0
        return _poll(self._socket, select.POLLHUP | half_closed)

    def has_peer_vanished(self) -> bool:
        """Return whether the peer's socket is gone and this end was never told."""
        return False

    def end(self) -> None:
        """Let packets through again."""

    def _queued_bytes(self, request: int) -> int:
        (count,) = _INT.unpack(fcntl.ioctl(self._socket, request, bytes(_INT.size)))
        return int(count)


class PacketSilence(Silence):
    """Drops the packets that arrive at a connected TCP socket, and measures what the peer tries meanwhile."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__(sock)
        self._peer_address: tuple[str, int] | None = None
        with suppress(OSError):  # it is still connecting, or has been reset
            self._peer_address = sock.getpeername()[:2]
        # Send a delayed ACK now, or data from before the cut would look as if it had been dropped.
        acknowledge_now(sock)
        set_dropping(sock, is_dropping=True)
        self._is_peer_local = self._find_peer() is not None
        self._drops_at_start = dropped_packets(sock)
        self._segments_at_start = TcpCounters.of(sock).segments_out
        self._is_ack_due = self._queued_bytes(termios.TIOCOUTQ) > 0

    def packets_from_peer(self) -> int:
        """Return how many dropped packets the peer has sent of its own accord.

        The peer also acknowledges what this end sent before the cut, and each retransmission of that.
        """
        drops = dropped_packets(self._socket) - self._drops_at_start
        retransmissions = TcpCounters.of(self._socket).segments_out - self._segments_at_start
        return drops - retransmissions - self._is_ack_due

    def blocked_bytes(self) -> int:
        """Return how many bytes the peer is trying to send. A peer on another machine reports none."""
        peer = self._find_peer()
        return super().blocked_bytes() + (peer.unacknowledged_bytes if peer else 0)

    def affected_traffic(self) -> bool:
        """Return whether the peer has sent data or keepalive probes."""
        if self.blocked_bytes() > 0:
            return True
        peer = self._find_peer()
        if peer is not None:
            return not peer.is_closed and self.packets_from_peer() > 0
        # The last packet of a local peer that is gone may have been the reset of an idle connection.
        return self.packets_from_peer() > (1 if self._is_peer_local else 0)

    def has_peer_sent_anything(self) -> bool:
        """Return whether the peer has sent any packet since the silence began, or no longer exists."""
        return self.packets_from_peer() > 0 or self.has_peer_vanished()

    def is_peer_closed(self) -> bool:
        """Return whether the peer's process has closed its socket. A half-close does not count."""
        peer = self._find_peer()
        return self._is_peer_local and (peer is None or peer.is_closed)

    def has_peer_vanished(self) -> bool:
        """Return whether the peer has timed out, or has sent a reset that was dropped."""
        return self._is_peer_local and self._find_peer() is None

    def end(self) -> None:
        """Let packets through again."""
        set_dropping(self._socket, is_dropping=False)

    def _find_peer(self) -> SocketState | None:
        if self._peer_address is None:
            return None
        return find_socket(self._socket.family, self._peer_address, self._socket.getsockname()[:2])


def _poll(sock: socket.socket, events: int, timeout_ms: int = 0) -> bool:
    poller = select.poll()
    poller.register(sock, events)
    return bool(poller.poll(timeout_ms))
