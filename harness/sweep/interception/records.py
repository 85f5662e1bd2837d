"""What the interceptor reports: servers, connections, requests, and how a client reacted to a fault.

Times are CLOCK_MONOTONIC. The proxy's thread keeps updating a record while its connection is open.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import Command, CommandEffect, Reply, WireProtocol


class StackFrame(NamedTuple):
    """One frame of a Python stack. `function` is the qualified name, where that is known."""

    path: str
    line: int
    function: str


Stack = tuple[StackFrame, ...]
"""Frames from the innermost outward, up to pytest's own. The stack of an asyncio task, or of a job in a
thread pool, continues with the frames that created it.
"""


class ClientReaction(StrEnum):
    """What a client did with a connection that still owed it a reply."""

    CLOSED = "closed"
    SENT_AGAIN = "sent_again"


@dataclass(slots=True)
class ServerRecord:
    """An address that the processes have connected to.

    Attributes:
        address: "127.0.0.1:6379", "[::1]:6379", or the path of a Unix socket.
        proxied_connections: How many connections went through the proxy.
        bypassed_connections: How many did not, and so cannot be faulted.
        bypass_reason: Why the last of those did not, as a phrase such as "it is on another machine".
    """

    address: str
    protocol: WireProtocol = WireProtocol.UNKNOWN
    proxied_connections: int = 0
    bypassed_connections: int = 0
    bypass_reason: str | None = None


@dataclass(slots=True, eq=False)
class ConnectionRecord:
    """A proxied connection.

    Attributes:
        server: The address, as in `ServerRecord`.
        pid: The process that opened it.
        scope: As in `Request`, when it was opened.
        started_by: The stack that started the program that opened it, unless that program is Python.
        first_protocol: The protocol before the connection switched to another, as PostgreSQL does to TLS.
        handshake: The arguments of the last handshake command of each verb, such as Redis's AUTH and SELECT.
        is_idle: No reply is outstanding, and it has no subscription.
    """

    id: int
    server: str
    pid: int
    opened_ns: int
    protocol: WireProtocol = WireProtocol.UNKNOWN
    scope: str = ""
    started_by: Stack = field(default=(), repr=False)
    first_protocol: WireProtocol | None = None
    handshake: dict[str, tuple[bytes, ...]] = field(default_factory=dict, repr=False)
    is_idle: bool = True
    is_in_transaction: bool = False


@dataclass(slots=True, eq=False)
class Request:
    """The commands that a client sent at once: a single command, a pipeline, or a MULTI ... EXEC block.

    Attributes:
        scope: The last value that the test process had passed to `hooks.set_scope`.
        stack: Empty if stacks were off, or the sender is not a Python process with the hooks.
        call_ids: A number for each frame of `stack`, which is equal in two requests if and only
            if the frame is the same invocation. It is 0, or the tuple is empty, where that is not known.
        label: The distinct labels of the commands, such as "MULTI+INCRBY+EXEC" or "INSERT orders".
        commands: The first 100 commands. `effect` and `digest` cover all of them.
        expects_reply: If not, the only fault that applies is `LOSE_REQUEST`.
        is_delivered: Whether the server was sent the request.
        found_connection_closed: It was sent on a connection that `close_connection` had closed.
        reply: None until the server has sent all of it, even if the client never received it.
        reaction: Set after `HALF_OPEN` or `LATE_REPLY`, once the client has stopped waiting.
        preview: The start of the request without credentials, if the interceptor keeps previews.
        busy_ns: For an attempt to connect, how long its thread and the proxy's have run or waited for a CPU.
    """

    connection: ConnectionRecord
    time_ns: int
    scope: str
    stack: Stack
    call_ids: tuple[int, ...] = ()
    protocol: WireProtocol = WireProtocol.UNKNOWN
    label: str = ""
    commands: tuple[Command, ...] = ()
    effect: CommandEffect = CommandEffect.GOODBYE
    digest: bytes = b""
    size_bytes: int = 0
    expects_reply: bool = False
    fault: SweepFault | None = None
    is_delivered: bool = True
    found_connection_closed: bool = False
    reply: Reply | None = None
    reaction: ClientReaction | None = None
    preview: str | None = None
    busy_ns: int = 0


FaultChooser = Callable[[Request], SweepFault | None]
"""Called in the proxy's thread with each request, before any of it is forwarded. All connections wait."""

CONNECT_LABEL = "connect"
ConnectChooser = Callable[[Request], bool]
"""Called likewise with each attempt to connect, as a request with `CONNECT_LABEL`. True refuses it."""


@dataclass(frozen=True, slots=True)
class BlockedWait:
    """The system call in which a client waits for a reply.

    Attributes:
        system_call: "recv", "poll", "select" or "epoll".
        timeout_s: None if the call has no timeout. For "epoll", this is the event loop's next timer. Some
            clients, such as psycopg, wait forever in short slices, so a timeout does not prove a deadline.

    """

    system_call: str
    timeout_s: float | None
