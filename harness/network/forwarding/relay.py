"""Copies bytes between a client and a server, and is transparent unless a pipe has an effect.

A half-close arrives as a half-close and a reset as a reset, both behind the data that preceded them. A
receiver that stops reading eventually blocks the sender.
"""

import errno
import select
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

from cutheal.harness.machine.event_loop import READ, WRITE, EventLoop
from cutheal.harness.machine.sockets.socket_state import acknowledge_now
from cutheal.harness.network.forwarding.closing import reset
from cutheal.harness.network.forwarding.pipe import End, Pipe

SocketAddress = tuple[str, int] | str
"""A host and a port, or the path of a Unix socket."""

ERROR = select.POLLERR

READS_PER_DRAIN_MAX = 32
"""Bounds `drain`, which would otherwise never return while a sender is fast enough."""

UNIX_BACKLOG_RETRY_S = 0.01
"""A Unix socket whose backlog is full fails a non-blocking connect() instead of queueing it."""


def family_of(address: SocketAddress) -> socket.AddressFamily:
    """Return the address family of a socket for this address."""
    if isinstance(address, str):
        return socket.AF_UNIX
    return socket.AF_INET6 if ":" in address[0] else socket.AF_INET


class Side:
    """The proxy's socket toward the client or toward the server, and the pipe for what that peer sends."""

    def __init__(self, sock: socket.socket, pipe: Pipe, *, is_connected: bool) -> None:
        sock.setblocking(False)
        if sock.family != socket.AF_UNIX:
            with suppress(OSError):  # macOS refuses options on a socket that has been reset
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = sock
        self.pipe = pipe
        self.is_connected = is_connected
        self.is_write_blocked = False
        self.final_end: End | None = None
        """Set when the peer has reset the connection: FIN if it had closed in an orderly way before."""
        self.watched_events = 0

    def acknowledge_now(self) -> None:
        """Send a delayed ACK, for which Nagle's algorithm may be holding back the peer's next bytes."""
        if self.socket.family != socket.AF_UNIX:
            acknowledge_now(self.socket)


class Relay:
    """The two sockets of one proxied connection.

    Args:
        loop: the proxy's event loop.
        client: the accepted socket.
        server: where to connect to, or a socket. If that is not connected yet, start with `connect_to`.
        random: draws the jitter of delays.
        on_data: called with the sending side for all bytes before they are forwarded. It may change the
            pipes' effects, or stop the relay. If it returns True, the bytes are its own to `forward`.
        on_end: called with the end of a stream when that is due, unless that is a plain FIN,
            and with FIN when both streams have finished. It must stop the relay.
        on_eof: called with a side as soon as it has closed or reset the connection. It may stop the relay.
    """

    def __init__(
        self,
        loop: EventLoop,
        client: socket.socket,
        server: SocketAddress | socket.socket,
        random: Random,
        on_data: Callable[[Side, memoryview], bool | None],
        on_end: Callable[[End], None],
        on_eof: Callable[[Side], None] | None = None,
    ) -> None:
        self._loop = loop
        self._on_eof = on_eof
        self._on_data = on_data
        self._on_end = on_end
        self.client = Side(client, Pipe(random), is_connected=True)
        if isinstance(server, socket.socket):
            self.server = Side(server, Pipe(random), is_connected=True)
        else:
            self._server_address = server
            self.server = Side(socket.socket(family_of(server)), Pipe(random), is_connected=False)
        self.is_connecting = False
        self._is_running = False
        self._timer_at: float | None = None

    def run(self) -> None:
        """Start or resume forwarding, and apply any change of the pipes' effects."""
        self._is_running = True
        if not (self.server.is_connected or self.is_connecting or self.server.final_end):
            self._connect()
        self._advance()

    def connect_to(self, address: SocketAddress) -> None:
        """Like `run`, but first connect the socket that was given as the server."""
        self._server_address = address
        self.server.is_connected = False
        self._is_running = True
        self._connect()
        if self.server.is_connected:  # On loopback it usually is, which saves an iteration of the loop.
            self._receive(self.client, self.server)
        self._advance()

    def stop(self) -> None:
        """Neither read nor write until `run` is called. The sockets stay open."""
        self._is_running = False
        for side in (self.client, self.server):
            side.watched_events = 0
            self._loop.forget(side.socket)

    def drain(self) -> None:
        """Forward everything that has already arrived, so that a change of rules does not apply to it."""
        if self._is_running and self.is_connecting:
            self._finish_connecting()
        for sender, receiver in self._directions():
            if self._is_running:
                sender.acknowledge_now()
            for _ in range(READS_PER_DRAIN_MAX):
                can_read = self._is_running and sender.is_connected and sender.pipe.has_room
                if not can_read or not self._receive(sender, receiver):
                    break
        self._advance()

    def forward(self, sender: Side, data: bytes | memoryview) -> None:
        """Pass on one side's bytes. Outside the relay's callbacks, call `run` afterward."""
        receiver = self.server if sender is self.client else self.client
        if sender.pipe.is_clear and receiver.is_connected:
            data = data[self._send(receiver, sender, data) :]
        if data:
            sender.pipe.put(bytes(data), self._loop.now())

    def reset(self, side: Side) -> None:
        """Close one side's socket with a reset."""
        reset(self._loop, side.socket)

    def _directions(self) -> tuple[tuple[Side, Side], tuple[Side, Side]]:
        return (self.client, self.server), (self.server, self.client)

    def _connect(self) -> None:
        error = self.server.socket.connect_ex(self._server_address)
        if error == errno.EAGAIN:
            self._loop.call_at(self._loop.now() + UNIX_BACKLOG_RETRY_S, self._resume_if_running)
        elif error in (0, errno.EINPROGRESS):
            self.is_connecting = True
            self._finish_connecting()
        else:
            self._fail_to_connect()

    def _finish_connecting(self) -> None:
        error = self.server.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if error in (errno.ECONNRESET, errno.EPIPE):
            # The server has accepted and closed already. What it sent first can still be read.
            self.is_connecting, self.server.is_connected = False, True
            self._note_reset(self.server, self.client, error)
        elif error:
            self._fail_to_connect()
        else:
            with suppress(OSError):  # the handshake is still under way
                self.server.socket.getpeername()
                self.is_connecting, self.server.is_connected = False, True

    def _fail_to_connect(self) -> None:
        """Reset the client. Its own connect() has succeeded, so it is too late to refuse it."""
        self.is_connecting = False
        self._note_reset(self.server, self.client, errno.ECONNRESET)
        self.server.pipe.put_end(End.RESET, self._loop.now())

    def _on_ready(self, side: Side, other: Side, events: int) -> None:
        if not self._is_running:
            return
        if side is self.server and self.is_connecting:
            self._finish_connecting()
        elif events & READ:
            self._receive(side, other)
            if side.pipe.is_clear and events == READ:
                return  # the common case: everything was forwarded at once
        elif events & ERROR:
            self._note_reset(side, other, errno.EPIPE)
        self._advance()

    def _receive(self, sender: Side, receiver: Side) -> bool:
        """Read once, and return whether there was any data."""
        buffer = self._loop.chunk
        try:
            size_bytes = sender.socket.recv_into(buffer)
        except BlockingIOError:
            return False
        except OSError:
            self._note_reset(sender, receiver, errno.ECONNRESET)
            size_bytes = 0
        if not size_bytes:
            if self._on_eof is not None:
                self._on_eof(sender)
            sender.pipe.put_end(sender.final_end or End.FIN, self._loop.now())
            return False
        data = buffer[:size_bytes]
        is_taken = self._on_data(sender, data)
        if self._is_running and not is_taken:
            self.forward(sender, data)
        return self._is_running

    def _send(self, receiver: Side, sender: Side, data: bytes | memoryview) -> int:
        try:
            return receiver.socket.send(data)
        except BlockingIOError:
            return 0
        except OSError as error:
            self._note_reset(receiver, sender, error.errno)
            return 0

    def _note_reset(self, side: Side, other: Side, error: int | None) -> None:
        """Note that a peer is gone. The other side is reset once it has received what that peer had sent."""
        if side.final_end is None:
            # Linux reports a reset that follows a FIN as EPIPE.
            side.final_end = End.FIN if error == errno.EPIPE else End.RESET
        other.pipe.discard_data()

    def _advance(self) -> None:
        """Deliver what is due, and wait for whatever can happen next."""
        for sender, receiver in self._directions():
            self._deliver(sender, receiver)
        if self._is_running and self.client.pipe.is_finished and self.server.pipe.is_finished:
            self._on_end(End.FIN)
        for side in (self.client, self.server):
            if self._is_running and side.final_end and side.pipe.is_finished:
                self._on_end(End.RESET)
        for side, other in self._directions():
            if self._is_running:
                self._watch(side, other)

    def _deliver(self, sender: Side, receiver: Side) -> None:
        pipe = sender.pipe
        receiver.is_write_blocked = False
        while self._is_running and receiver.is_connected and (due_at := pipe.due_at()) is not None:
            now = self._loop.now()
            if due_at > now:
                self._wake_at(due_at)
                return
            content = pipe.peek()
            if isinstance(content, End):
                self._deliver_end(sender, receiver, content)
                return
            sent_bytes = self._send(receiver, sender, content)
            if sent_bytes:
                pipe.consume(sent_bytes, now)
            elif receiver.final_end is None:
                receiver.is_write_blocked = True
                return

    def _deliver_end(self, sender: Side, receiver: Side, end: End) -> None:
        if sender is self.server and sender.pipe.has_lost_data:
            # TCP delivers nothing behind a gap. A client's close does pass, or else its abandoned session
            # would keep its locks on the server and block the retry.
            return
        sender.pipe.consume_end()
        if end is End.FIN:
            with suppress(OSError):
                receiver.socket.shutdown(socket.SHUT_WR)
        else:
            self._on_end(end)

    def _watch(self, side: Side, other: Side) -> None:
        events = 0
        if side.is_connected and side.pipe.has_room:
            events |= READ
        if side.is_write_blocked or (side is self.server and self.is_connecting):
            events |= WRITE
        if not events and side.pipe.has_ended and not other.pipe.is_finished and side.final_end is None:
            # A peer that has sent a FIN answers further data with a reset, which must be passed on too.
            events = ERROR
        if events != side.watched_events:
            side.watched_events = events
            self._loop.watch(side.socket, events, partial(self._on_ready, side, other))

    def _wake_at(self, moment: float) -> None:
        if self._timer_at is None or moment < self._timer_at:
            self._timer_at = moment
            self._loop.call_at(moment, self._on_timer)

    def _on_timer(self) -> None:
        if self._timer_at is not None and self._timer_at <= self._loop.now():
            self._timer_at = None
            self._advance()

    def _resume_if_running(self) -> None:
        if self._is_running:
            self.run()
