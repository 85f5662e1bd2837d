"""The WSGI application of a node: routing, error handling and request metrics.

Both ports serve the same application. The peer port needs the client API so that forwarded requests cross the
link between the members. The client port needs the peer API because Nacos servers have only one port.

Every response has a Content-Length and a Content-Type. No client input causes a 500, and no response
contains a traceback.
"""

import time
import traceback
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Any
from wsgiref.types import StartResponse

from cutheal.nodecore.errors import NodeError
from cutheal.nodecore.runtime.nonblocking import WouldBlock, this_thread
from cutheal.nodecore.runtime.wire.http_messages import HttpResponse, error_response, text_response
from cutheal.nodecore.web.backend import Backend
from cutheal.nodecore.web.route_spec import Api, Route, RouteTable
from cutheal.nodecore.web.wsgi_request import Request

_REASON_PHRASES = {status.value: status.phrase for status in HTTPStatus}

_UNROUTED_LABELS = ("", "")
"""The method and path labels for requests without a route. Real values would make the labels unbounded."""


class Application:
    """A WSGI application that dispatches requests to the handlers in a route table."""

    def __init__(self, routes: RouteTable, backend: Backend) -> None:
        self._routes = routes
        self._backend = backend
        self._runtime = backend.manager.runtime

    def __call__(self, environ: Mapping[str, Any], start_response: StartResponse) -> Iterable[bytes]:
        """Handle one request.

        Raises:
            WouldBlock: This is the event loop's thread, and the request needs a worker thread.
        """
        cpu_start_s = time.thread_time()
        path = environ.get("PATH_INFO", "").encode("latin-1", "replace").decode(errors="replace")
        request = Request(environ["REQUEST_METHOD"], path, environ, self._backend, self._runtime)
        is_head = request.method == "HEAD"
        route_path = path.removesuffix("/")
        route_key = ("GET" if is_head else request.method, route_path)
        route = self._routes.get(route_key)
        if route is None:
            response = self._no_route_response(request, route_path)
            self._record_metrics(request, _UNROUTED_LABELS, response, cpu_start_s)
        else:
            response = self._dispatch(request, route)
            self._record_metrics(request, route_key, response, cpu_start_s)
        headers = [*response.headers.items(), ("Content-Length", str(len(response.body)))]
        start_response(f"{response.status} {_REASON_PHRASES.get(response.status, 'Unknown')}", headers)
        return [] if is_head else [response.body]

    def _dispatch(self, request: Request, route: Route) -> HttpResponse:
        is_peer_route = route.api is Api.PEER
        if not (route.inline or is_peer_route or this_thread.may_block):
            raise WouldBlock
        try:
            if is_peer_route:
                request.authenticate_peer()
            return route.handler(request)
        except NodeError as error:
            return error_response(error.status, str(error), definite=error.definite)
        except Exception as error:  # noqa: BLE001 - A bug must not show its traceback to a client.
            self._log_crash(request, error)
            return text_response(500, "internal error: see event=request_failed in the node's log")

    def _log_crash(self, request: Request, error: Exception) -> None:
        innermost_frames = traceback.format_tb(error.__traceback__)[-3:]
        self._runtime.log.write(
            "error",
            "request_failed",
            method=request.method,
            path=request.path,
            error=repr(error),
            where="".join(innermost_frames),
        )

    def _record_metrics(
        self, request: Request, labels: tuple[str, str], response: HttpResponse, cpu_start_s: float
    ) -> None:
        counters = self._runtime.counters
        counters.add("requests", *labels, str(response.status))
        counters.add("request_cpu_seconds", *labels, amount=time.thread_time() - cpu_start_s)
        counters.add("request_body_bytes", *labels, "received", amount=request.content_length)
        counters.add("request_body_bytes", *labels, "sent", amount=len(response.body))

    def _no_route_response(self, request: Request, route_path: str) -> HttpResponse:
        methods = {method for method, path in self._routes if path == route_path}
        if not methods:
            return text_response(404, f"no such api:{request.method}:{request.path}")  # Nacos' wording.
        if "GET" in methods:
            methods.add("HEAD")
        allowed = ", ".join(sorted(methods))
        message = f"{request.path} does not support {request.method}; use {allowed}"
        return text_response(405, message, Allow=allowed)
