"""The TCP transport between Raft members.

Each member opens one connection to each other member, and sends messages only on the connections that it has
opened. In the handshake, the connecting side sends a random nonce and the accepting side responds with its
own. Every message starts with the second nonce, so recorded traffic cannot be replayed. All frames are
encrypted with the cluster's secret.
"""

import os
import selectors
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any

import msgspec
from cryptography.fernet import Fernet

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.core.raft.events import MessageReceived
from cutheal.nodecore.core.raft.messages import RaftMessage
from cutheal.nodecore.raft.connection import Connection, ProtocolViolation, derive_key
from cutheal.nodecore.runtime.inbox import Inbox
from cutheal.nodecore.runtime.probe_arrivals import ProbeArrivals

NONCE_BYTES = 32
PORT_OFFSET = 1000
"""By default, a member's Raft port is its advertised port minus this, as in Nacos."""
MAX_UNIDENTIFIED_CONNECTIONS = 128
"""The limit on inbound connections that have not delivered a message yet. It protects the file descriptors
that the client API needs."""
_MAX_SEND_BUFFER_BYTES = 8 * 1024 * 1024
"""Messages to a member that does not read are dropped beyond this. Raft sends again what is still needed."""
_MAX_BACKLOG_MESSAGES = 10
"""The number of messages that wait for a handshake. Dropping them all would delay elections."""

_decoder = msgspec.msgpack.Decoder(tuple[str, RaftMessage])


def raft_address(dial: Mapping[str, str], member: str) -> tuple[str, int]:
    """Return the host and port of a member's Raft listener."""
    override = dial.get(member)
    host, _, port = (override or member).rpartition(":")
    return host.strip("[]"), int(port) if override else int(port) - PORT_OFFSET


class Transport:
    """All Raft connections of one member. Only `receive` blocks.

    Args:
        config: Provides the member's address, the timeouts and the cluster's secret. Without a secret, no
            other member can connect.
        listener: The listening socket, which `close` closes.
        dial: Maps advertised addresses to the `ip:port` to connect to. Other threads may update it.
        arrivals: Records the nonce of each handshake, which lets the harness verify its faults.
        inbox: Interrupts `receive` when it is woken.
        selector: Replaces the default selector in simulations.
        clock: Replaces the monotonic clock in simulations.
    """

    def __init__(
        self,
        config: NodeConfig,
        listener: socket.socket,
        dial: Mapping[str, str],
        arrivals: ProbeArrivals,
        inbox: Inbox[Any],
        *,
        selector: selectors.BaseSelector | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._address = config.address
        self._listener = listener
        self._dial = dial
        self._arrivals = arrivals
        self._clock = clock
        self._fernet = Fernet(derive_key(config.identity_value or Fernet.generate_key().decode()))
        timings = config.timings.scaled(config.time_scale)
        self._timeout_s = timings.raft_connection_s
        self._retry_s = timings.raft_retry_s
        self._outbound: dict[str, Connection] = {}
        self._last_connect_at: dict[str, float] = {}
        self._inbound: dict[str, Connection] = {}
        self._unidentified: dict[Connection, float] = {}
        """The deadlines of inbound connections that have not delivered a message yet, the earliest first."""
        self._selector = selector or selectors.DefaultSelector()
        listener.setblocking(False)
        self._selector.register(listener, selectors.EVENT_READ)
        self._selector.register(inbox, selectors.EVENT_READ)

    def send(self, target: str, message: RaftMessage) -> None:
        """Send a message to a member, or drop it if that is not possible now."""
        connection = self._connection_to(target)
        if connection is None:
            return
        payload = msgspec.msgpack.encode((self._address, message))
        if connection.nonce is None:
            connection.backlog.append(payload)
            del connection.backlog[:-_MAX_BACKLOG_MESSAGES]
        elif len(connection.send_buffer) < _MAX_SEND_BUFFER_BYTES:
            connection.queue_frame(connection.nonce + payload)
            self._flush(connection)

    def receive(self, timeout_s: float | None) -> list[MessageReceived]:
        """Wait at most `timeout_s` for the network or the inbox, and return the messages that arrived."""
        if self._unidentified:
            until_expiry_s = max(0.0, next(iter(self._unidentified.values())) - self._clock())
            timeout_s = until_expiry_s if timeout_s is None else min(timeout_s, until_expiry_s)
        received: list[MessageReceived] = []
        for key, ready_events in self._selector.select(timeout_s):
            if key.fileobj is self._listener:
                self._accept()
            elif isinstance(key.data, Connection):
                received += self._on_ready(key.data, ready_events)
        self._close_unidentified()
        return received

    def close(self) -> None:
        """Close all connections and the listener."""
        for key in list(self._selector.get_map().values()):
            if isinstance(key.data, Connection):
                key.data.socket.close()
        self._selector.close()
        self._listener.close()

    def _connection_to(self, target: str) -> Connection | None:
        """Return the connection to a member, opening one unless the last attempt was too recent."""
        now = self._clock()
        connection = self._outbound.get(target)
        last_connect_at = self._last_connect_at.get(target)
        if last_connect_at is not None:
            if connection is None and now < last_connect_at + self._retry_s:
                return None
            if connection is not None:
                if connection.nonce is not None or now < last_connect_at + self._timeout_s:
                    return connection
                self._close(connection)
        self._last_connect_at[target] = now
        return self._connect(target)

    def _connect(self, target: str) -> Connection | None:
        host, port = raft_address(self._dial, target)
        try:
            outbound = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM)
        except OSError:
            return None
        connection = self._outbound[target] = self._register(outbound, target)
        try:
            outbound.connect_ex((host, port))  # A refused connection shows up at the first write.
        except OSError:
            self._close(connection)
            return None
        connection.queue_frame(os.urandom(NONCE_BYTES))
        self._update_interest(connection)
        return connection

    def _accept(self) -> None:
        with suppress(OSError):  # The peer may have reset the connection already.
            accepted, _ = self._listener.accept()
            self._restart_deadline(self._register(accepted, None))

    def _register(self, new_socket: socket.socket, target: str | None) -> Connection:
        new_socket.setblocking(False)
        new_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if hasattr(socket, "TCP_USER_TIMEOUT"):  # Detects partitions that drop packets silently.
            new_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(self._timeout_s * 1000))
        connection = Connection(new_socket, self._fernet, target)
        self._selector.register(new_socket, selectors.EVENT_READ, connection)
        return connection

    def _restart_deadline(self, connection: Connection) -> None:
        self._unidentified.pop(connection, None)
        self._unidentified[connection] = self._clock() + self._timeout_s

    def _close_unidentified(self) -> None:
        """Close the inbound connections whose handshake has timed out, and the oldest ones beyond the limit.

        A handshake counts as complete with the first message, because its first frame alone can be replayed.
        """
        while self._unidentified:
            oldest, deadline = next(iter(self._unidentified.items()))
            if self._clock() < deadline and len(self._unidentified) <= MAX_UNIDENTIFIED_CONNECTIONS:
                return
            self._close(oldest)

    def _update_interest(self, connection: Connection) -> None:
        wanted_events = selectors.EVENT_READ
        if connection.send_buffer:
            wanted_events |= selectors.EVENT_WRITE
        if self._selector.get_key(connection.socket).events != wanted_events:
            self._selector.modify(connection.socket, wanted_events, connection)

    def _flush(self, connection: Connection) -> None:
        try:
            connection.flush()
        except OSError:
            self._close(connection)
        else:
            self._update_interest(connection)

    def _on_ready(self, connection: Connection, ready_events: int) -> Iterator[MessageReceived]:
        # Handling another connection in the same batch of events may have closed this one.
        if ready_events & selectors.EVENT_WRITE and not connection.is_closed:
            self._flush(connection)
        if not ready_events & selectors.EVENT_READ or connection.is_closed:
            return
        try:
            for frame in connection.receive_frames():
                if connection.nonce is None:
                    self._on_handshake(connection, frame)
                else:
                    yield self._on_message(connection, connection.nonce, frame)
        except OSError, ProtocolViolation, msgspec.MsgspecError:
            self._close(connection)

    def _on_handshake(self, connection: Connection, peer_nonce: bytes) -> None:
        if len(peer_nonce) != NONCE_BYTES:
            raise ProtocolViolation
        if connection.target is None:
            self._arrivals.record(peer_nonce.hex())
            connection.nonce = os.urandom(NONCE_BYTES)
            connection.queue_frame(connection.nonce)
            self._restart_deadline(connection)
        else:
            connection.nonce = peer_nonce
            for payload in connection.backlog:
                connection.queue_frame(peer_nonce + payload)
            connection.backlog.clear()
        self._flush(connection)

    def _on_message(self, connection: Connection, nonce: bytes, frame: bytes) -> MessageReceived:
        if connection.target is not None or not frame.startswith(nonce):
            raise ProtocolViolation
        source, message = _decoder.decode(frame[NONCE_BYTES:])
        previous = self._inbound.get(source)
        if previous is not connection:
            self._unidentified.pop(connection, None)
            self._inbound[source] = connection
            if previous is not None:
                self._close(previous)
        return MessageReceived(source, message)

    def _close(self, connection: Connection) -> None:
        if not connection.is_closed:
            self._selector.unregister(connection.socket)
            connection.socket.close()
        self._unidentified.pop(connection, None)
        if connection.target is not None and self._outbound.get(connection.target) is connection:
            del self._outbound[connection.target]
