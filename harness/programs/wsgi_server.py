"""Serves a user's WSGI application with waitress, and responds to cutheal's probes on the same port.

Probes never reach the application, so links can be verified whatever the application does. After SIGTERM, the
server finishes every request that it has received completely.
"""

import json
import logging
import os
import signal
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Any
from urllib.parse import parse_qs

from waitress import wasyncore
from waitress.server import create_server
from waitress.task import ThreadedTaskDispatcher

from cutheal.harness.machine.kernel.linux import raise_open_file_limit
from cutheal.harness.programs.protocol import PROBE_PATH

WsgiApplication = Callable[[dict[str, Any], Callable[..., Any]], Iterable[bytes]]

THREADS = 8
"""The number of requests that are handled concurrently. Further ones are queued."""
CONNECTIONS_MAX = 1000
"""The number of open connections. Further ones wait to be accepted. waitress's default allows only 98."""
PROBES_REMEMBERED = 1024

DRAIN_REAL_S = 5.0
"""The grace period after SIGTERM. Requests that take longer are abandoned."""

_POLL_REAL_S = 10.0
"""The interval for checking idle connections. I/O and signals wake the loop earlier."""
_DRAIN_POLL_REAL_S = 0.01
_FD_SETSIZE = 1024
"""`select` is cheaper for waitress than `poll`, but handles only descriptors below this number."""


def serve(application: WsgiApplication, host: str, port: int) -> int:
    """Serve until SIGTERM, finish the requests in flight, and return the exit status."""
    raise_open_file_limit()
    socket_map: dict[int, Any] = {}
    server: Any = create_server(
        ProbeMiddleware(application),
        map=socket_map,
        host=host,
        port=port,
        threads=THREADS,
        connection_limit=CONNECTIONS_MAX + 2,  # waitress counts its listener and its wake-up pipe too
        clear_untrusted_proxy_headers=False,
        ident="cutheal",
    )
    _serve_probes_apart(server)
    terminating = threading.Event()
    signal.signal(signal.SIGTERM, lambda _signal, _frame: terminating.set())
    # Signals write to the wake-up pipe, so one that arrives just before the loop blocks is not missed.
    os.set_blocking(server.trigger.trigger, False)
    signal.set_wakeup_fd(server.trigger.trigger, warn_on_full_buffer=False)
    while not terminating.is_set():
        _poll(socket_map, _POLL_REAL_S)
    _drain(server, socket_map)
    return 0


def _serve_probes_apart(server: Any) -> None:
    """Give probes their own thread, because all of the application's may be waiting behind a partition."""
    probes = ThreadedTaskDispatcher()
    probes.queue_logger = logging.Logger("probes", logging.ERROR)
    probes.set_thread_count(1)
    queue_for_application = server.add_task

    def add_task(channel: Any) -> None:
        if getattr(channel.requests[0], "path", None) == PROBE_PATH:  # A malformed request has no path.
            probes.add_task(channel)
        else:
            queue_for_application(channel)

    server.add_task = add_task


def _drain(server: Any, socket_map: dict[int, Any]) -> None:
    """Stop accepting connections, and respond to the requests that clients have already sent."""
    # Close only the listener. `server.close()` would also close the pipe through which the worker threads
    # signal that a response is ready.
    wasyncore.dispatcher.close(server)
    deadline_s = time.monotonic() + DRAIN_REAL_S
    # waitress does not read from a connection while it handles a request on it. So the loop ends only after
    # one more pass in the idle state has found no further request.
    was_busy = True
    while (was_busy or _is_busy(server)) and time.monotonic() < deadline_s:
        was_busy = _is_busy(server)
        _poll(socket_map, _DRAIN_POLL_REAL_S if was_busy else 0)


def _is_busy(server: Any) -> bool:
    return any(channel.requests or channel.total_outbufs_len for channel in server.active_channels.values())


def _poll(socket_map: dict[int, Any], timeout_real_s: float) -> None:
    use_poll = max(socket_map) >= _FD_SETSIZE
    wasyncore.loop(timeout=timeout_real_s, use_poll=use_poll, map=socket_map, count=1)


class ProbeMiddleware:
    """WSGI middleware that handles `PROBE_PATH` itself and passes all other requests to the application."""

    def __init__(self, application: WsgiApplication) -> None:
        self._application = application
        self._arrival_times: OrderedDict[str, float] = OrderedDict()
        self._lock = threading.Lock()

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        """Handle one request."""
        if environ["PATH_INFO"] != PROBE_PATH:
            return self._application(environ, start_response)
        probe_ids = parse_qs(environ["QUERY_STRING"]).get("id", [""])[0].split(",")
        with self._lock:
            body = json.dumps(self._respond(environ["REQUEST_METHOD"], probe_ids))
        headers = [("Content-Type", "application/json"), ("Content-Length", str(len(body)))]
        start_response("200 OK", headers)
        return [body.encode()]

    def _respond(self, method: str, probe_ids: list[str]) -> dict[str, object]:
        """Record the probe of a POST. For any other method, report when the probes arrived."""
        if method != "POST":
            return {"seen": {probe_id: self._arrival_times.get(probe_id) for probe_id in probe_ids}}
        self._arrival_times[probe_ids[0]] = time.monotonic()
        if len(self._arrival_times) > PROBES_REMEMBERED:
            self._arrival_times.popitem(last=False)
        return {"id": probe_ids[0]}
