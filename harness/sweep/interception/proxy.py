"""Answers the suspended system calls of the filtered processes, and owns their connections.

Everything here runs in the thread of one event loop.
"""

import socket
import struct
from contextlib import suppress
from functools import partial
from itertools import count
from threading import get_native_id

from cutheal.execution.clock import monotonic_ns
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.kernel.blocked_calls import read_memory
from cutheal.harness.machine.kernel.seccomp import CallFilter, Notification
from cutheal.harness.network.protocols.commands import CommandEffect
from cutheal.harness.sweep.interception import journal_format
from cutheal.harness.sweep.interception.caller_sockets import Handlers, caller_sockets
from cutheal.harness.sweep.interception.connection import ProxiedConnection, ProxyState
from cutheal.harness.sweep.interception.destinations import ServerPolicy
from cutheal.harness.sweep.interception.journal_reader import JournalReader
from cutheal.harness.sweep.interception.records import (
    CONNECT_LABEL,
    ConnectionRecord,
    Request,
    ServerRecord,
    Stack,
)
from cutheal.harness.sweep.interception.redirector import Redirection, Redirector
from cutheal.harness.sweep.interception.senders import AnnouncedSends, Send
from cutheal.harness.sweep.interception.stack_dumps import Frames, StackDumps
from cutheal.harness.sweep.interception.threads import (
    ThreadStatus,
    busy_ns,
    inode_of,
    runs_python,
    thread_status,
    write_memory,
)

_SOCKLEN = struct.Struct("I")
_ALL_BITS = 0xFFFFFFFF


class Proxy:
    """The connections of one process tree.

    Attributes:
        rules: The system calls that the filter must suspend.
        environment: The variables with which `hooks` finds the proxy.
        connections: The open connections, by the inode of the client's socket.
        last_failure: Why the last call that could not be examined was left to the kernel.
    """

    def __init__(self, loop: EventLoop, policy: ServerPolicy, *, keeps_previews: bool, late_reply_s: float):
        self._sockets = caller_sockets(loop)
        self._journal = JournalReader(self._sends_of)
        self._dumps = StackDumps(loop)
        self._connection_ids = count(1)
        self.redirector = Redirector(loop, policy, self._sockets, self._on_redirected)
        self.state = ProxyState(
            loop=loop,
            journal=self._journal,
            keeps_previews=keeps_previews,
            late_reply_s=late_reply_s,
            on_closed=self._on_closed,
        )
        handlers: Handlers = {
            CallFilter("sendto", 3, journal_format.ANNOUNCED_FLAG, 0): self._on_unannounced_send,
            CallFilter("connect"): self._on_connect,
            CallFilter("getpeername"): self._on_getpeername,
            CallFilter("getsockopt", 2, _ALL_BITS, socket.SO_PEERCRED): self._on_getsockopt,  # type: ignore[attr-defined, unused-ignore]
            CallFilter("setsockopt", 1, _ALL_BITS, socket.SOL_SOCKET): self._on_setsockopt,
            **self._sockets.handlers(),
        }
        self._handlers = {rule.syscall: handler for rule, handler in handlers.items()}
        self.rules = list(handlers)
        self.environment = {
            journal_format.JOURNAL_VARIABLE: self._journal.path,
            journal_format.STACK_DUMP_VARIABLE: self._dumps.path,
        }
        self.connections: dict[int, ProxiedConnection] = {}
        self.last_failure: OSError | None = None

    def answer_next_call(self, listener: int) -> None:
        """Receive one suspended call, and see to it that it gets an answer."""
        try:
            call = Notification(listener)
        except OSError:  # Its thread was interrupted or killed.
            return
        try:
            self._handlers[call.syscall](call)
        except OSError as error:  # Usually an argument is invalid, which the kernel is about to report.
            self.last_failure = error
            call.proceed()
        except Exception:
            call.proceed()
            raise

    def drain(self) -> None:
        """Process everything that the clients and servers have sent so far."""
        self._journal.read()
        for connection in list(self.connections.values()):
            connection.drain()

    def close(self) -> None:
        """Reset all connections, and release everything."""
        for connection in list(self.connections.values()):
            connection.reset_client()
        for lingering in list(self.state.lingering):
            lingering.finish()
        self.redirector.close()
        self._sockets.close()
        self._dumps.close()
        self._journal.close()

    def _on_redirected(self, redirection: Redirection) -> None:
        connection = ProxiedConnection(self.state, next(self._connection_ids), redirection)
        connection.record.scope = self._journal.scope
        connection.record.started_by = self._starter_of(redirection.pid)
        self.connections[redirection.inode] = connection

    def _starter_of(self, pid: int) -> Stack:
        """A Python program may be the project itself, even if a test has started it."""
        journal = self._journal
        with suppress(OSError):
            if pid in journal.hooked_pids or runs_python(pid):
                return ()
            while pid not in journal.spawns:
                pid = thread_status(pid).parent_pid
                if pid in journal.hooked_pids:
                    return journal.spawns.get(journal_format.NEXT_PROCESS, ())
            return journal.spawns[pid]
        return ()

    def _on_closed(self, connection: ProxiedConnection) -> None:
        self.connections.pop(connection.redirection.inode, None)

    def _sends_of(self, inode: int) -> AnnouncedSends | None:
        connection = self.connections.get(inode)
        return connection.sends if connection is not None else None

    def _connection_of(self, call: Notification) -> ProxiedConnection | None:
        return self.connections.get(inode_of(call.thread_id, call.int_argument(0)))

    def _on_connect(self, call: Notification) -> None:
        try:
            self._answer_connect(call)
        except PermissionError:
            self.redirector.note_unreadable_client()
            raise

    def _answer_connect(self, call: Notification) -> None:
        is_restarted = self._dumps.complete(call)
        self._journal.read()
        announced = self._journal.connects.pop(call.thread_id, None)
        connection = self._connection_of(call)
        if connection is None:
            needs_stack = self.state.connect_chooser is not None and not (announced or is_restarted)
            if needs_stack and self._can_dump(status := thread_status(call.thread_id)):
                self._dumps.request(call, status.pid, partial(self._announce_connect, call.thread_id))
            else:
                self.redirector.on_connect(call, partial(self._is_refused, call.thread_id, announced))
        elif connection.redirection.was_interrupted:
            connection.redirection.was_interrupted = not call.finish()
        else:  # Some clients call connect() again to learn how the first call has ended.
            call.proceed()

    def _announce_connect(self, thread_id: int, frames: Frames) -> None:
        self._journal.connects[thread_id] = Send(0, None, self._journal.shared_stack(frames))

    def _is_refused(self, thread_id: int, announced: Send | None, server: ServerRecord) -> bool:
        if self.state.connect_chooser is None:
            return False
        pid, now_ns = thread_status(thread_id).pid, monotonic_ns()
        attempt = Request(
            ConnectionRecord(0, server.address, pid, now_ns, started_by=self._starter_of(pid)),
            now_ns,
            self._journal.scope,
            announced.stack if announced else (),
            announced.call_ids if announced else (),
            protocol=server.protocol,
            label=CONNECT_LABEL,
            effect=CommandEffect.HANDSHAKE,
            busy_ns=busy_ns(thread_id) + busy_ns(get_native_id()),
        )
        return self.state.connect_chooser(attempt)

    def _on_getpeername(self, call: Notification) -> None:
        """Report the address that the caller connected to, and not the proxy's."""
        if (connection := self._connection_of(call)) is None:
            call.proceed()
        else:
            _return_buffer(call, 1, connection.redirection.destination.sockaddr)

    def _on_getsockopt(self, call: Notification) -> None:
        """Report the credentials of the server, and not the proxy's."""
        if call.int_argument(1) != socket.SOL_SOCKET or (connection := self._connection_of(call)) is None:
            call.proceed()
        else:
            _return_buffer(call, 3, connection.redirection.server_credentials)

    def _on_setsockopt(self, call: Notification) -> None:
        if (connection := self._connection_of(call)) is not None:
            connection.redirection.options.update(call)
        call.proceed()

    def _on_unannounced_send(self, call: Notification) -> None:
        if self._dumps.complete(call):
            call.proceed()
            return
        connection = self._connection_of(call)
        if connection is not None:
            self._journal.read()
        if connection is None or connection.sends.is_in_driver_call:
            call.proceed()
            return
        connection.drain()  # An earlier request that expects no reply must not be merged with this one.
        if connection.is_inside_request:
            call.proceed()
            return
        status = thread_status(call.thread_id)
        connection.sends.pid = status.pid
        if self._can_dump(status):
            self._dumps.request(call, status.pid, partial(self._announce, connection))
        else:
            self._announce(connection, [])
            call.proceed()

    def _can_dump(self, status: ThreadStatus) -> bool:
        has_handler = status.handles(journal_format.STACK_DUMP_SIGNAL)
        return self._journal.wants_stacks and has_handler and status.pid in self._journal.hooked_pids

    def _announce(self, connection: ProxiedConnection, frames: Frames) -> None:
        stack = self._journal.shared_stack(frames)
        connection.sends.add(Send(journal_format.UNKNOWN_SIZE, self._journal.scope, stack))


def _return_buffer(call: Notification, position: int, content: bytes) -> None:
    """Answer a call whose arguments at this position are the addresses of a buffer and of its size."""
    buffer_address, size_address = call.arguments[position : position + 2]
    (capacity_bytes,) = _SOCKLEN.unpack(read_memory(call.thread_id, size_address, _SOCKLEN.size))
    if call.is_waiting():
        write_memory(call.thread_id, buffer_address, content[:capacity_bytes])
        write_memory(call.thread_id, size_address, _SOCKLEN.pack(len(content)))
        call.finish()
