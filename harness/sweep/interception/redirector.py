"""Answers connect(): connects to the real server first, and then connects the caller's socket to the proxy.

Whenever that is not possible or not allowed, the kernel executes the original call. A caller whose server is
down therefore gets the true error, and one whose server is on another machine is not touched at all.
"""

import _socket
import errno
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import cast

from cutheal.harness.machine.event_loop import WRITE, EventLoop
from cutheal.harness.machine.kernel.blocked_calls import PROTOCOL_ATTRIBUTE, read_memory, read_protocol
from cutheal.harness.machine.kernel.seccomp import Notification, syscall
from cutheal.harness.sweep.interception.caller_sockets import CallerSockets
from cutheal.harness.sweep.interception.destinations import (
    Destination,
    ServerPolicy,
    TcpDestination,
    UnixDestination,
    parse_sockaddr,
)
from cutheal.harness.sweep.interception.entrances import Entrances
from cutheal.harness.sweep.interception.records import ServerRecord
from cutheal.harness.sweep.interception.socket_options import SocketOptions
from cutheal.harness.sweep.interception.threads import (
    ThreadStatus,
    inode_of,
    shares_our_network,
    thread_status,
)
from cutheal.harness.sweep.interception.unix_sockets import passing_descriptors

CONNECT_TIMEOUT_S = 0.5
"""The caller is suspended meanwhile, even if its socket does not block. It may also be the server itself."""

UNKNOWN_ADDRESS = "an unknown address"

_SOCKADDR_BYTES_MAX = 128
_UCRED_BYTES = 12
_TCP_CLOSE = 7


@dataclass(kw_only=True, slots=True)
class Redirection:
    """A connection that has been redirected, with the proxy's two sockets for it."""

    inode: int
    pid: int
    destination: Destination
    server_record: ServerRecord
    options: SocketOptions
    client: socket.socket
    server: socket.socket
    server_credentials: bytes
    """What SO_PEERCRED says about the server."""
    was_interrupted: bool
    """A signal has interrupted the connect(), which is possible before Linux 5.19. It may be restarted."""


@dataclass(slots=True)
class _Attempt:
    call: Notification
    inode: int
    pid: int
    destination: Destination
    server: socket.socket


class Redirector:
    """Decides about each connect(), and hands the redirected connections to `on_redirected`."""

    def __init__(
        self,
        loop: EventLoop,
        policy: ServerPolicy,
        sockets: CallerSockets,
        on_redirected: Callable[[Redirection], None],
    ) -> None:
        self._loop = loop
        self._policy = policy
        self._sockets = sockets
        self._on_redirected = on_redirected
        self._entrances = Entrances()
        with socket.socket(socket.AF_UNIX) as sample:  # The name differs between kernel versions.
            self._stream_protocols = (b"TCP", os.getxattr(sample.fileno(), PROTOCOL_ATTRIBUTE))  # type: ignore[attr-defined, unused-ignore]
        self._connecting: dict[socket.socket, _Attempt] = {}
        self.servers: dict[str, ServerRecord] = {}

    def on_connect(self, call: Notification, is_refused: Callable[[ServerRecord], bool]) -> None:
        """Answer a connect(), now or when the server has accepted. A bypassed one is never refused."""
        thread_id, descriptor = call.thread_id, call.int_argument(0)
        size_bytes = min(call.int_argument(2), _SOCKADDR_BYTES_MAX)
        destination = parse_sockaddr(read_memory(thread_id, call.arguments[1], size_bytes))
        protocol = read_protocol(thread_id, descriptor)
        if destination is None or not protocol.startswith(self._stream_protocols):
            call.proceed()
            return
        inode = inode_of(thread_id, descriptor)
        status = thread_status(thread_id)
        if reason := self._reason_to_bypass(destination, thread_id, status):
            self._bypass(call, inode, destination, reason)
            return
        if is_refused(self.servers.get(str(destination)) or ServerRecord(str(destination))):
            call.finish(errno.ECONNREFUSED)
            return
        try:
            self._start(call, inode, status.pid, destination)
        except OSError as error:
            self._bypass(call, inode, destination, f"its socket is not accessible ({error})")

    def note_unreadable_client(self) -> None:
        """List a connect() whose address could not be read, as under Yama after the caller has daemonized."""
        record = self.servers.setdefault(UNKNOWN_ADDRESS, ServerRecord(UNKNOWN_ADDRESS))
        record.bypassed_connections += 1
        record.bypass_reason = "the client's memory cannot be read"

    def close(self) -> None:
        """Close all sockets."""
        for server in self._connecting:
            server.close()
        self._entrances.close()

    def _reason_to_bypass(self, destination: Destination, thread_id: int, status: ThreadStatus) -> str | None:
        if not shares_our_network(thread_id):
            return "the client is in another network namespace"
        if isinstance(destination, UnixDestination) and status.effective_uid != os.geteuid():
            return "the client runs as another user"  # The server would grant it our user's rights.
        return self._policy.reason_to_bypass(destination)

    def _start(self, call: Notification, inode: int, pid: int, destination: Destination) -> None:
        with self._borrowed(call, pid, inode) as theirs:
            is_proxyable = _is_unconnected_stream(theirs, destination)
            source = theirs.getsockname()
        if not is_proxyable:
            self._sockets.release(inode)
            call.proceed()
            return
        server = socket.socket(destination.family)
        attempt = self._connecting[server] = _Attempt(call, inode, pid, destination, server)
        server.setblocking(False)
        try:
            if isinstance(destination, TcpDestination) and source[0] not in ("0.0.0.0", "::"):
                server.bind((source[0], 0, *source[2:]))
            _connect(server, destination, call.thread_id)
        except BlockingIOError as error:
            if error.errno != errno.EINPROGRESS:
                self._on_timeout(attempt)
                return
        except OSError:
            self._abandon(attempt).proceed()
            return
        self._loop.watch(server, WRITE, lambda _events: self._on_connected(attempt))
        self._loop.call_at(self._loop.now() + CONNECT_TIMEOUT_S, lambda: self._on_timeout(attempt))

    def _on_timeout(self, attempt: _Attempt) -> None:
        if attempt.server in self._connecting:
            call = self._abandon(attempt)
            self._bypass(call, attempt.inode, attempt.destination, "it did not accept the connection in time")

    def _on_connected(self, attempt: _Attempt) -> None:
        call, inode, destination, server = attempt.call, attempt.inode, attempt.destination, attempt.server
        # A server that has accepted and closed already must see only this one connection.
        if server.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) not in (0, errno.ECONNRESET, errno.EPIPE):
            self._abandon(attempt).proceed()
            return
        try:
            with self._borrowed(call, attempt.pid, inode) as theirs:
                options = SocketOptions.of(theirs)
                client, result = self._entrances.connect(theirs, destination)
        except OSError as error:
            self._bypass(self._abandon(attempt), inode, destination, f"it could not be redirected ({error})")
            return
        self._loop.forget(server)
        del self._connecting[server]
        self._sockets.release(inode)
        if isinstance(destination, UnixDestination):
            client, server = passing_descriptors(client, server)
        record = self._record(destination)
        record.proxied_connections += 1
        was_interrupted = not call.finish(result)
        self._on_redirected(
            Redirection(
                inode=inode,
                pid=attempt.pid,
                destination=destination,
                server_record=record,
                options=options,
                client=client,
                server=server,
                server_credentials=server.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED_BYTES),  # type: ignore[attr-defined, unused-ignore]
                was_interrupted=was_interrupted,
            )
        )

    def _abandon(self, attempt: _Attempt) -> Notification:
        del self._connecting[attempt.server]
        self._loop.drop(attempt.server)
        return attempt.call

    def _bypass(self, call: Notification, inode: int, destination: Destination, reason: str) -> None:
        # glibc tries sockets such as nscd's in every process. One that does not exist is not worth listing.
        if not isinstance(destination, UnixDestination) or _exists(destination, call.thread_id):
            record = self._record(destination)
            record.bypassed_connections += 1
            record.bypass_reason = reason
        self._sockets.release(inode)
        call.proceed()

    def _record(self, destination: Destination) -> ServerRecord:
        address = str(destination)
        return self.servers.setdefault(address, ServerRecord(address))

    @contextmanager
    def _borrowed(self, call: Notification, pid: int, inode: int) -> Iterator[socket.socket]:
        # With this flag, the constructor leaves the blocking mode, which the owner shares, alone, even if a
        # default timeout is set.
        descriptor = self._sockets.borrow(pid, call.int_argument(0), inode)
        sock = _socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK, fileno=descriptor)  # type: ignore[attr-defined, unused-ignore]
        try:
            yield cast("socket.socket", sock)
        finally:
            sock.close()


def _is_unconnected_stream(sock: socket.socket, destination: Destination) -> bool:
    family = sock.getsockopt(socket.SOL_SOCKET, socket.SO_DOMAIN)  # type: ignore[attr-defined, unused-ignore]
    kind = sock.getsockopt(socket.SOL_SOCKET, socket.SO_TYPE)
    if (family, kind) != (destination.family, socket.SOCK_STREAM):
        return False
    if isinstance(destination, TcpDestination):
        return sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == _TCP_CLOSE  # type: ignore[attr-defined, unused-ignore]
    with suppress(OSError):
        sock.getpeername()
        return False
    return True


def _connect(server: socket.socket, destination: Destination, thread_id: int) -> None:
    if isinstance(destination, TcpDestination) or destination.path.startswith(b"\0"):
        syscall("connect", server.fileno(), destination.sockaddr, len(destination.sockaddr))
        return
    socket_file = os.open(_path_from_here(destination, thread_id), os.O_PATH)  # type: ignore[attr-defined, unused-ignore]
    try:
        server.connect(f"/proc/self/fd/{socket_file}")  # The full path may exceed the limit of 107 bytes.
    finally:
        os.close(socket_file)


def _exists(destination: UnixDestination, thread_id: int) -> bool:
    is_abstract = destination.path.startswith(b"\0")
    return is_abstract or os.access(_path_from_here(destination, thread_id), os.F_OK)


def _path_from_here(destination: UnixDestination, thread_id: int) -> bytes:
    start = b"root" if destination.path.startswith(b"/") else b"cwd"
    return b"/proc/%d/%b/%b" % (thread_id, start, destination.path)
