"""The control API: an HTTP server that accepts commands for a running cluster and streams its events.

Access is restricted in four ways:

1. The server listens on loopback only.
2. Every path begins with 128 random bits. Without them, the response is 404.
3. `Host` must name this machine, which defeats DNS rebinding.
4. A command must have `Content-Type: application/json`. A page of another site can send that only after a
   CORS preflight, which this server never allows.

Details that docs/reference/control-api.md leaves out:

- The body of a command can be chunked.
- A node's name wins over a role of the same name, such as `leader`.
- A role that no node has, `resume` of a node that is down, and a `save` while another is running get status
  400.
- The `fault` in the response to `fail_over` by `partition` is the number of the leader's cut.
- The output of a program that is not UTF-8 is escaped with backslashes.
"""

import secrets
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

import msgspec

from cutheal.harness.cluster import Cluster
from cutheal.harness.interactive.cluster_watcher import ClusterWatcher
from cutheal.harness.interactive.command_json import parse_json_command
from cutheal.harness.interactive.console import USER_ERRORS, Console, describe_error
from cutheal.harness.interactive.live_events import LiveEvent
from cutheal.harness.interactive.recorded_session import ClusterSetup
from cutheal.harness.interactive.request_body import BadBody, read_body

LISTEN_HOST = "127.0.0.1"
ALLOWED_HOSTS = (LISTEN_HOST, "localhost")
SECRET_BYTES = 16
IDLE_TIMEOUT_REAL_S = 60.0

KEEPALIVE_INTERVAL_REAL_S = 15.0
"""An idle event stream gets a comment this often, because only a write reveals that the client has gone."""

_KEEPALIVE_COMMENT = b":\n\n"
_EVENT_ID_DIGITS_MAX = len(str(2**63))

_JSON_TYPE = "application/json"
_EVENT_STREAM_TYPE = "text/event-stream"
_HTML_TYPE = "text/html; charset=utf-8"

_SECURITY_HEADERS = {
    "Cache-Control": "no-store",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}

_Routes = Mapping[str, Callable[[], None]]


@contextmanager
def serve_control_api(cluster: Cluster, setup: ClusterSetup) -> Iterator[tuple[Console, str]]:
    """Serve the control API and the web UI of a cluster, and yield its console and its secret URL.

    Example:
        with serve_control_api(cluster, setup) as (console, url):
            requests.post(f"{url}/commands", json={"command": "kill", "node": "s1"})
    """
    with ClusterWatcher(cluster) as watcher, _ControlServer(Console(cluster, watcher, setup)) as server:
        threading.Thread(target=server.serve_forever, name="cutheal-control", daemon=True).start()
        try:
            yield server.console, f"http://{LISTEN_HOST}:{server.server_port}/{server.secret}"
        finally:
            server.shutdown()


class _ControlServer(ThreadingHTTPServer):
    """Listens on a free port, and holds the state that all connections share."""

    block_on_close = False

    def __init__(self, console: Console) -> None:
        super().__init__((LISTEN_HOST, 0), _ControlHandler)
        self.console = console
        self.secret = secrets.token_urlsafe(SECRET_BYTES)


class _HttpError(Exception):
    """Rejects the current request with this status."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class _ControlHandler(BaseHTTPRequestHandler):
    """Handles the requests of one connection."""

    server: _ControlServer
    protocol_version = "HTTP/1.1"
    timeout = IDLE_TIMEOUT_REAL_S
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        """Serve the cluster's state, its events or the web UI."""
        self._dispatch({"/cluster": self._send_state, "/events": self._stream_events, "/": self._send_web_ui})

    def do_POST(self) -> None:
        """Execute a command."""
        self._dispatch({"/commands": self._execute_command})

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Discard the access log, which would clutter the prompt."""

    def version_string(self) -> str:
        """Return the value of the `Server` header."""
        return "cutheal"

    def _dispatch(self, routes: _Routes) -> None:
        try:
            route = self._authorized_route(routes)
            routes[route]()
        except _HttpError as error:
            self.close_connection = True  # The request's body may not have been read.
            self._send_json(error.status, {"error": error.status.phrase, "said": str(error)})
        except ConnectionError, TimeoutError:
            self.close_connection = True  # The client has disconnected.

    def _authorized_route(self, routes: _Routes) -> str:
        """Check the secret and the `Host` header, and return the part of the path after the secret."""
        path = self.path.partition("?")[0]
        secret, _, rest = path.removeprefix("/").partition("/")
        if not secrets.compare_digest(secret.encode(), self.server.secret.encode()):
            raise _HttpError(HTTPStatus.NOT_FOUND, "unknown URL; use the one that `cutheal up` printed")
        host = self.headers.get("Host", "").partition(":")[0]
        if host.lower() not in ALLOWED_HOSTS:
            raise _HttpError(HTTPStatus.FORBIDDEN, f"Host: expected {' or '.join(ALLOWED_HOSTS)}")
        route = f"/{rest}"
        if route not in routes:
            message = f"{self.command}: expected {', '.join(routes)}, got {route}"
            raise _HttpError(HTTPStatus.NOT_FOUND, message)
        return route

    def _execute_command(self) -> None:
        if self.headers.get_content_type() != _JSON_TYPE:
            message = f"expected the header Content-Type: {_JSON_TYPE}"
            raise _HttpError(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, message)
        try:
            body = read_body(self.headers, self.rfile)
        except BadBody as error:
            raise _HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None
        try:
            event = self.server.console.execute(parse_json_command(body))
        except USER_ERRORS as error:
            self._send_json(HTTPStatus.BAD_REQUEST, describe_error(error))
        except Exception as error:  # noqa: BLE001 - the client gets whatever a test would have raised
            self._send_json(HTTPStatus.INTERNAL_SERVER_ERROR, describe_error(error))
        else:
            self._send_json(HTTPStatus.OK, event)

    def _send_state(self) -> None:
        self._send_json(HTTPStatus.OK, self.server.console.state())

    def _stream_events(self) -> None:
        """Send the events that the client has not seen, and then each new one, as server-sent events."""
        last_seen = self._last_seen_event()
        self.close_connection = True
        self._send_head(HTTPStatus.OK, {"Content-Type": _EVENT_STREAM_TYPE})
        event_log = self.server.console.events
        with event_log.listening():
            while True:
                if events := event_log.after(last_seen, KEEPALIVE_INTERVAL_REAL_S):
                    self.wfile.write(b"".join(map(_encode_event, events)))
                    last_seen = events[-1].number
                else:
                    self.wfile.write(_KEEPALIVE_COMMENT)

    def _last_seen_event(self) -> int:
        query = parse_qs(self.path.partition("?")[2])
        # A browser that reconnects repeats its original URL, and sends its position in this header.
        number = self.headers.get("Last-Event-ID", query.get("after", ["0"])[0])
        if not number.isdecimal() or len(number) > _EVENT_ID_DIGITS_MAX:
            raise _HttpError(HTTPStatus.BAD_REQUEST, f"after: expected an event number, got {number!r}")
        return int(number)

    def _send_web_ui(self) -> None:
        from cutheal.harness.report.page import live_page  # noqa: PLC0415 - takes 40 ms, and few runs need it

        page = live_page(netns=self.server.console.cluster.links.uses_namespaces)
        self._send(HTTPStatus.OK, page, _HTML_TYPE)

    def _send_json(self, status: HTTPStatus, document: Mapping[str, object]) -> None:
        self._send(status, msgspec.json.encode(document) + b"\n", _JSON_TYPE)

    def _send(self, status: HTTPStatus, body: bytes, content_type: str) -> None:
        self._send_head(status, {"Content-Type": content_type, "Content-Length": str(len(body))})
        self.wfile.write(body)

    def _send_head(self, status: HTTPStatus, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in (headers | _SECURITY_HEADERS).items():
            self.send_header(name, value)
        if self.close_connection:
            self.send_header("Connection", "close")
        self.end_headers()


def _encode_event(event: LiveEvent) -> bytes:
    data = msgspec.json.encode(event.data)
    return b"id: %d\nevent: %s\ndata: %s\n\n" % (event.number, event.kind.encode(), data)
