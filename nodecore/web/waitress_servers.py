"""The two waitress servers of a node, which share one event loop on the main thread.

The client port and the peer port have separate worker pools. With a shared pool, blocked client requests
starve the peers: a peer call took 2.7 s instead of 1 ms.
"""

import encodings.idna  # noqa: F401 - Otherwise each forked node spends 5 ms importing it on its first lookup.
import math
import os
import signal
import socket
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from waitress import wasyncore
from waitress.channel import HTTPChannel
from waitress.server import create_server
from waitress.task import WSGITask
from waitress.trigger import trigger

from cutheal.nodecore.config import Limits
from cutheal.nodecore.runtime.nonblocking import this_thread
from cutheal.nodecore.web.application import Application
from cutheal.nodecore.web.inline_dispatcher import InlineDispatcher
from cutheal.nodecore.web.socket_map import SocketMap

_DRAIN_TIMEOUT_S = 5.0
"""How long a shutdown waits for requests in flight. It exceeds the timeout of a forward at time_scale 1."""

_POLL_TIMEOUT_S = 10.0
"""How often an idle loop wakes up to close idle connections."""

_DRAIN_POLL_TIMEOUT_S = 0.01
_BACKLOG = 1024  # This is the default of waitress.

_DEFER_ACCEPT_S = 1
"""How long the kernel holds back a connection without data. This saves one wake-up per connection."""


def bind(host: str, port: int) -> socket.socket:
    """Return a listening socket. This also works on a port that the harness reserved with SO_REUSEADDR.

    The socket listens immediately, so that members that start together queue up instead of being refused.

    Raises:
        OSError: The port is in use, or the host is not a local address.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if hasattr(socket, "TCP_DEFER_ACCEPT"):  # Only Linux has it.
            listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, _DEFER_ACCEPT_S)
        listener.bind((host, port))
        listener.listen(_BACKLOG)
    except OSError:
        listener.close()
        raise
    return listener


class Servers:
    """Serves one application on the client port and the peer port.

    Shutdown is graceful. After `stop`, no connection is accepted, and every request that was received
    completely gets its response before `run` returns, unless that takes longer than `_DRAIN_TIMEOUT_S`.
    """

    def __init__(
        self, application: Application, client: socket.socket, peer: socket.socket, limits: Limits
    ) -> None:
        self._sockets = SocketMap()
        client_dispatcher = InlineDispatcher(limits.client_threads)
        peer_dispatcher = InlineDispatcher(limits.peer_threads)
        self._dispatchers = (client_dispatcher, peer_dispatcher)
        # waitress counts the connections of both servers together. Reserve a fifth of them for members.
        client_limits = replace(limits, connections_max=limits.connections_max * 4 // 5)
        self._servers = [
            self._create_server(application, client, client_dispatcher, client_limits),
            self._create_server(application, peer, peer_dispatcher, limits),
        ]
        self._has_wakeup_fd = False
        self._stopping = False

    def requests_in_flight(self) -> int:
        """Return how many requests are queued or running. Any thread may call this."""
        return sum(dispatcher.requests_in_flight() for dispatcher in self._dispatchers)

    def wake_on_signals(self) -> None:
        """Make every signal wake the loop, so that its handler runs promptly. Call it from the main thread.

        CPython runs signal handlers only between bytecodes of the main thread. Without a wakeup descriptor, a
        signal that arrives just before `poll` would go unnoticed until the next event, up to 10 s later.
        """
        wakeup: Any = trigger(self._sockets)  # type: ignore[arg-type]  # The stubs are for another version.
        os.set_blocking(wakeup.trigger, False)
        signal.set_wakeup_fd(wakeup.trigger, warn_on_full_buffer=False)
        self._has_wakeup_fd = True

    def run(self) -> None:
        """Serve until `stop` is called, then drain and return."""
        this_thread.may_block = False
        next_idle_check_s = 0.0
        while not self._stopping:
            if (now_s := time.monotonic()) >= next_idle_check_s:
                next_idle_check_s = now_s + _POLL_TIMEOUT_S
                self._close_idle_connections(now_s)
            self._run_once(_POLL_TIMEOUT_S)
        self._drain()
        this_thread.may_block = True

    def stop(self) -> None:
        """Make `run` return. A signal handler may call this."""
        if self._stopping:
            return  # This is a second signal, and the triggers may be closed already.
        self._stopping = True
        for server in self._servers:
            # `server.pull_trigger` does nothing on the loop's thread, which is where signal handlers run.
            server.trigger.pull_trigger()

    def _create_server(
        self, application: Application, listener: socket.socket, dispatcher: InlineDispatcher, limits: Limits
    ) -> Any:
        server: Any = create_server(
            application,
            map=self._sockets,
            sockets=[listener],
            _dispatcher=dispatcher,  # type: ignore[arg-type]  # It has all the methods that waitress calls.
            connection_limit=limits.connections_max,
            channel_timeout=limits.channel_idle_real_s,
            max_request_body_size=limits.body_bytes_max,
            clear_untrusted_proxy_headers=False,  # Nothing reads them, and clearing them adds a middleware.
            ident="nodecore",
        )
        server.channel_class = _Channel
        server.next_channel_cleanup = math.inf  # waitress would time it by the wall clock, which can jump.
        server.pull_trigger = skip_on_loop_thread(server.pull_trigger)
        return server

    def _close_idle_connections(self, now_s: float) -> None:
        for server in self._servers:
            server.maintenance(now_s)
        self._sockets.mark_all_dirty()

    def _drain(self) -> None:
        for server in self._servers:
            wasyncore.dispatcher.close(
                server
            )  # Close only the listener. `server.close` closes the trigger too.
        deadline_s = time.monotonic() + _DRAIN_TIMEOUT_S
        was_busy = True
        while (was_busy or self._is_busy()) and time.monotonic() < deadline_s:
            was_busy = self._is_busy()
            self._sockets.mark_all_dirty()  # A connection is not read while its request is running.
            self._run_once(_DRAIN_POLL_TIMEOUT_S if was_busy else 0)
        for dispatcher in self._dispatchers:
            dispatcher.shutdown(deadline_s - time.monotonic())
        if self._has_wakeup_fd:
            signal.set_wakeup_fd(-1)
        for open_socket in list(self._sockets.values()):
            open_socket.close()

    def _is_busy(self) -> bool:
        return any(
            channel.requests or channel.total_outbufs_len
            for server in self._servers
            for channel in server.active_channels.values()
        )

    def _run_once(self, timeout_s: float) -> None:
        self._sockets.poll(timeout_s)
        for dispatcher in self._dispatchers:
            dispatcher.run_queued()


class _SingleWriteTask(WSGITask):
    """Sends the head and the body together. waitress sends them separately, which wakes the client twice."""

    def write(self, data: bytes) -> None:
        if self.wrote_header or not self.has_body or len(data) != self.content_length:
            super().write(data)
            return
        head = self.build_response_header()
        self.wrote_header = True
        self.channel.write_soon(head + data)
        self.content_bytes_written = len(data)


class _Channel(HTTPChannel):
    task_class = _SingleWriteTask

    @property
    def last_activity(self) -> float:
        """The monotonic time of the last read or write, in place of the time of day that waitress assigns."""
        return self._last_activity_s

    @last_activity.setter
    def last_activity(self, _time_of_day: float) -> None:
        self._last_activity_s = time.monotonic()


def skip_on_loop_thread(wake_loop: Callable[[], None]) -> Callable[[], None]:
    """Wrap the function that wakes the loop, so that it does nothing when the loop itself calls it.

    waitress calls it after each response, at the cost of a pipe write, a pipe read and a full refresh.
    """

    def wake_from_worker() -> None:
        if this_thread.may_block:
            wake_loop()

    return wake_from_worker
