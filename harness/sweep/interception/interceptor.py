"""The supervising process's interface to interception."""

import subprocess
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, Self

from cutheal.harness.machine.kernel import linux
from cutheal.harness.sweep.interception.connection import ProxiedConnection
from cutheal.harness.sweep.interception.destinations import ServerPolicy
from cutheal.harness.sweep.interception.records import (
    BlockedWait,
    ConnectChooser,
    ConnectionRecord,
    FaultChooser,
    Request,
    ServerRecord,
    Stack,
)
from cutheal.harness.sweep.interception.self_check import check_interception
from cutheal.harness.sweep.interception.supervisor import Supervisor
from cutheal.harness.sweep.interception.waits import blocked_wait


class Interceptor:
    """Starts processes whose TCP and Unix connections go through a proxy, which records and faults requests.

    Its methods may be called from any thread, but not from a fault chooser.

    Args:
        other_servers: Servers that may be faulted although they are on other machines. See `ServerPolicy`.
        keeps_previews: Whether to record the start of each request, without credentials.
        late_reply_s: How long `LATE_REPLY` holds a reply if the client sends nothing.

    Raises:
        ValueError: A server's name is malformed, or cannot be resolved.
        InterceptionUnavailable: On entering, if the self-check fails.

    Example:
        with Interceptor() as interceptor:
            interceptor.arm(lambda request: SweepFault.LOSE_REPLY if request.label == "INCR" else None)
            interceptor.start(["redis-cli", "incr", "visits"]).wait()
            requests = interceptor.take_requests()
    """

    def __init__(
        self, other_servers: Sequence[str] = (), *, keeps_previews: bool = False, late_reply_s: float = 2.0
    ) -> None:
        self._policy = ServerPolicy(other_servers)
        self._keeps_previews = keeps_previews
        self._late_reply_s = late_reply_s
        self._is_open = False

    def __enter__(self) -> Self:
        check_interception()
        linux.raise_open_file_limit()
        self._supervisor = Supervisor(
            self._policy, keeps_previews=self._keeps_previews, late_reply_s=self._late_reply_s
        )
        self._proxy = self._supervisor.proxy
        self._is_open = True
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Kill the started processes and their descendants, except daemons, and reset all connections."""
        if self._is_open:
            self._is_open = False
            self._supervisor.close()

    def start(
        self, command: Sequence[str], *, env: Mapping[str, str] | None = None, **popen_options: Any
    ) -> subprocess.Popen[Any]:
        """Start a process under the filter. The options are those of `subprocess.Popen`."""
        return self._supervisor.start(command, env, popen_options)

    def arm(self, chooser: FaultChooser, connect_chooser: ConnectChooser | None = None) -> None:
        """Hold each later request until `chooser` has returned its fault, and likewise each connect()."""
        self._set_choosers(chooser, connect_chooser)

    def disarm(self) -> None:
        """Start no more faults. A connection that is half-open stays so."""
        self._set_choosers(None, None)

    def take_requests(self) -> list[Request]:
        """Return the requests since the last call, in the order in which they began."""

        def take() -> list[Request]:
            self._proxy.drain()
            requests, self._proxy.state.requests = self._proxy.state.requests, []
            return requests

        return self._supervisor.call(take)

    def stack(self, stack_id: int) -> Stack:
        """Return a stack that `hooks.capture_stack` had captured before the last `take_requests`."""
        return self._proxy.state.journal.stacks.get(stack_id, ())

    def servers(self) -> list[ServerRecord]:
        """Return every server that was connected to, including those that cannot be faulted."""
        return self._supervisor.call(lambda: list(map(replace, self._proxy.redirector.servers.values())))

    def open_connections(self) -> list[ConnectionRecord]:
        """Return the connections that no side has closed."""

        def find() -> list[ConnectionRecord]:
            self._proxy.drain()
            return [
                connection.record for connection in self._proxy.connections.values() if connection.is_usable
            ]

        return self._supervisor.call(find)

    def close_connection(self, connection_id: int, *, reset: bool = False) -> None:
        """Close a connection with a FIN, as a server closes an idle one, or with a reset, if it is open."""

        def close() -> None:
            connection = self._connection(connection_id)
            if connection is not None and reset:
                connection.reset_client()
            elif connection is not None:
                connection.close_like_idle_server()

        self._supervisor.call(close)

    def reset_soon(self, connection_ids: Collection[int]) -> None:
        """Reset the connections that are still open, without waiting for that. A chooser may call this."""

        def reset() -> None:
            for connection in filter(None, map(self._connection, connection_ids)):
                connection.reset_client()

        self._supervisor.post(reset)

    def blocked_wait(self, request: Request) -> BlockedWait | None:
        """Return how the client waits on the connection of a request, or None if it is not waiting."""
        connection = self._supervisor.call(lambda: self._connection(request.connection.id))
        if connection is None:
            return None
        return blocked_wait(
            connection.sends.pid, connection.redirection.inode, connection.redirection.options
        )

    def _set_choosers(self, chooser: FaultChooser | None, connect_chooser: ConnectChooser | None) -> None:
        def set_choosers() -> None:
            self._proxy.drain()
            self._proxy.state.chooser, self._proxy.state.connect_chooser = chooser, connect_chooser

        self._supervisor.call(set_choosers)

    def _connection(self, connection_id: int) -> ProxiedConnection | None:
        connections = self._proxy.connections.values()
        return next((connection for connection in connections if connection.record.id == connection_id), None)
