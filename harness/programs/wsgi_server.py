"""Serves a user's WSGI application on one port by waitress, and answers probes beside it.

Invariant: a probe never reaches the application, so that links are proved whatever the application does; and
what was received whole before SIGTERM is answered before the process ends.
"""

import json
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

from cutheal.harness.processes.kernel import allow_all_files
from cutheal.harness.programs.protocol import PROBE_PATH

WsgiApplication = Callable[[dict[str, Any], Callable[..., Any]], Iterable[bytes]]

THREADS = 8
"""As many requests are answered at once; the next ones wait."""
CONNECTIONS_MAX = 1000
"""As many are open at once; the next ones wait to be accepted. waitress by itself takes 98."""
BODY_MAX_BYTES = 64 * 1024 * 1024
PROBES_REMEMBERED = 1024

DRAIN_REAL_S = 5.0
"""How long answers may take after SIGTERM; then a request that hangs is given up."""

_POLL_REAL_S = 10.0
"""How often idle connections are looked at; work and signals wake the loop."""
_DRAIN_POLL_REAL_S = 0.01
_SELECT_DESCRIPTORS_MAX = 1024
"""The kernel's limit of select, which costs waitress less than poll."""


def serve(application: WsgiApplication, host: str, port: int) -> int:
    """Serve until SIGTERM, then answer what is in flight; return the exit status."""
    allow_all_files()
    opened: dict[int, Any] = {}
    server: Any = create_server(
        WithProbes(application),
        map=opened,
        host=host,
        port=port,
        threads=THREADS,
        connection_limit=CONNECTIONS_MAX + 2,  # waitress counts its listener and its wake-up pipe too
        max_request_body_size=BODY_MAX_BYTES,
        ident="cutheal",
    )
    is_ending = threading.Event()
    signal.signal(signal.SIGTERM, lambda _signal, _frame: is_ending.set())
    os.set_blocking(server.trigger.trigger, False)
    signal.set_wakeup_fd(server.trigger.trigger, warn_on_full_buffer=False)  # also just before the loop waits
    while not is_ending.is_set():
        _poll(opened, _POLL_REAL_S)
    _drain(server, opened)
    return 0


def _drain(server: Any, opened: dict[int, Any]) -> None:
    """Answer what was received, for a while.

    1. Nobody else is accepted: the listener closes. The server itself does not, whose pipe is how the
       threads tell that an answer is ready.
    2. What clients sent before is read.
    3. The loop goes on until every answer has left, and a look after that has found nothing more: who is
       being answered is not read from.
    """
    wasyncore.dispatcher.close(server)
    deadline_s = time.monotonic() + DRAIN_REAL_S
    was_busy = True
    while (was_busy or _is_busy(server)) and time.monotonic() < deadline_s:
        was_busy = _is_busy(server)
        _poll(opened, _DRAIN_POLL_REAL_S if was_busy else 0)


def _is_busy(server: Any) -> bool:
    return any(channel.requests or channel.total_outbufs_len for channel in server.active_channels.values())


def _poll(opened: dict[int, Any], timeout_real_s: float) -> None:
    use_poll = max(opened) >= _SELECT_DESCRIPTORS_MAX
    wasyncore.loop(timeout=timeout_real_s, use_poll=use_poll, map=opened, count=1)


class WithProbes:
    """A WSGI application that keeps PROBE_PATH for itself and hands the rest on."""

    def __init__(self, application: WsgiApplication) -> None:
        self._application = application
        self._seen: OrderedDict[str, float] = OrderedDict()
        self._lock = threading.Lock()

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        """Answer one request."""
        if environ["PATH_INFO"] != PROBE_PATH:
            return self._application(environ, start_response)
        ids = parse_qs(environ["QUERY_STRING"]).get("id", [""])[0].split(",")
        with self._lock:
            body = json.dumps(self._answer(environ["REQUEST_METHOD"], ids))
        headers = [("Content-Type", "application/json"), ("Content-Length", str(len(body)))]
        start_response("200 OK", headers)
        return [body.encode()]

    def _answer(self, method: str, ids: list[str]) -> dict[str, object]:
        """Remember the probe of a POST; tell all others when probes came."""
        if method != "POST":
            return {"seen": {probe_id: self._seen.get(probe_id) for probe_id in ids}}
        self._seen[ids[0]] = time.monotonic()
        if len(self._seen) > PROBES_REMEMBERED:
            self._seen.popitem(last=False)
        return {"id": ids[0]}
