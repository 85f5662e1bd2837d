"""An in-process WSGI client for a standalone node, so that API tests need no sockets."""

import io
import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.config import Limits, NodeConfig
from cutheal.nodecore.consistency.distro import DistroProtocol
from cutheal.nodecore.consistency.service import ConsistencyService
from cutheal.nodecore.consistency.service_manager import ServiceManager
from cutheal.nodecore.core.model.operations import ReadState
from cutheal.nodecore.core.node import Node
from cutheal.nodecore.runtime.driver import Runtime
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.runtime.wire.nacos_constants import NAMING_PREFIX
from cutheal.nodecore.web.application import Application
from cutheal.nodecore.web.backend import Backend
from cutheal.nodecore.web.route_table import ROUTES
from tests.doubles.local_cp import LocalCp
from tests.nodecore.runtime.scripted import Core, config

LOADED_WITHIN_REAL_S = 30.0
INSTANCE = f"{NAMING_PREFIX}/instance"
LIST = f"{INSTANCE}/list"
BEAT = f"{INSTANCE}/beat"
A1: dict[str, object] = {"serviceName": "a", "ip": "10.0.0.1", "port": 80}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
_COMMENT = re.compile(r"\n\s*#.*")
_REQUEST = re.compile(r"\n\s*(?=(?:GET|HEAD|POST|PUT|PATCH|DELETE) )")


@dataclass(frozen=True, slots=True, kw_only=True)
class WsgiResponse:
    status: int
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def text(self) -> str:
        return self.body.decode()

    def missing_words(self, names: str) -> list[str]:
        """Return those of the space-separated words that the body does not contain."""
        return [name for name in names.split() if name not in self.text]

    def matches(self, expected: str) -> bool:
        """Return whether the body matches an expectation, as described in `WsgiClient.assert_exchanges`."""
        mode, _, operand = expected.partition(" ")
        if mode == "naming":
            return "\n" not in self.text and self.missing_words(operand) == []
        if mode == "having":
            return _contains(self.json(), json.loads(operand))
        if expected.startswith(("{", "[")):
            return bool(self.json() == json.loads(expected))
        return expected in ("", self.text)


@dataclass(frozen=True, slots=True)
class WsgiClient:
    """Calls a WSGI application, and validates every request and response against PEP 3333."""

    application: Application

    def __call__(
        self,
        method: str,
        path: str,
        query: dict[str, object] | str | bytes | None = None,
        form: dict[str, object] | None = None,
        body: bytes = b"",
        headers: dict[str, str] | None = None,
    ) -> WsgiResponse:
        content = urlencode(form).encode() if form is not None else body
        environ: dict[str, Any] = {
            "REQUEST_METHOD": method,
            "SCRIPT_NAME": "",
            "PATH_INFO": path,
            "QUERY_STRING": _query(query),
            "REMOTE_ADDR": "127.0.0.1",
            "wsgi.input": io.BytesIO(content),
        }
        if content:
            environ["CONTENT_LENGTH"] = str(len(content))
        if form is not None:
            environ["CONTENT_TYPE"] = "application/x-www-form-urlencoded"
        for name, value in (headers or {}).items():
            key = name.upper().replace("-", "_")
            environ[key if key == "CONTENT_TYPE" else f"HTTP_{key}"] = value
        setup_testing_defaults(environ)
        return _call_application(self.application, environ)

    def assert_exchanges(
        self, script: str, headers: dict[str, str] | None = None, *, in_form: bool = False
    ) -> None:
        """Send each request of a script and assert its response.

        An exchange is written `METHOD path?query -> expectation`. The expectation is a status (200 if
        omitted), followed by the exact JSON or text of the body. `having JSON` matches a subset of the keys
        of an object, including objects in its lists. `naming WORDS` matches a one-line error that contains
        all of the words.

        A query may continue on the next line after an `&`. In a query, `A1` expands to the parameters of that
        constant. A parameter written before `A1` overrides it.
        """
        for line in _REQUEST.split(_COMMENT.sub("", f"\n{script}"))[1:]:
            request, _, expected = " ".join(line.split()).replace("& ", "&").partition(" -> ")
            method, _, target = request.partition(" ")
            path, _, query = target.replace("A1", urlencode(A1)).partition("?")
            path = path if path.startswith("/") else f"{NAMING_PREFIX}/{path}"
            if in_form:
                response = self(method, path, body=query.encode(), headers=FORM | (headers or {}))
            else:
                response = self(method, path, query, headers=headers)
            status, expected = (
                (int(expected[:3]), expected[4:]) if expected[:3].isdigit() else (200, expected)
            )
            assert response.status == status, f"{request}: {response}"
            assert response.matches(expected), f"{request}: expected {expected}, got {response.text}"


@contextmanager
def wsgi_client_with_cp(**limits: int) -> Iterator[tuple[WsgiClient, LocalCp]]:
    """Yield a client of a node with a single-node CP layer, and that layer. No health checks are sent."""
    with _started(None, config(raft_port=1, limits=Limits(**limits)), no_outbound=True) as runtime:
        cp = LocalCp(runtime.deliver)
        yield _client_of(runtime, cp), cp


@contextmanager
def wsgi_client(
    core: Core | None = None, node_config: NodeConfig | None = None, *, no_outbound: bool = False
) -> Iterator[WsgiClient]:
    """Yield a client of a started node, which runs the real core unless you pass another.

    A standalone node has finished loading. With `no_outbound`, the node sends no health checks or pushes, so
    tests can register any address.
    """
    with _started(core, node_config or config(), no_outbound=no_outbound) as runtime:
        yield _client_of(runtime)


def _client_of(runtime: Runtime, cp: Any = None) -> WsgiClient:
    distro = DistroProtocol(runtime)
    distro.init(runtime.config)
    consistency = ConsistencyService(runtime.listeners, distro, cp, runtime.config.limits.cp_waiting_max)
    return WsgiClient(Application(ROUTES, Backend(ServiceManager(runtime, consistency))))


@contextmanager
def _started(core: Core | None, settings: NodeConfig, *, no_outbound: bool) -> Iterator[Runtime]:
    runtime = Runtime(core or Node(settings), settings, LogWriter("s1", "debug", io.StringIO()))
    if no_outbound:  # Disable health checks and pushes.
        runtime.health_prober.send = lambda _probe: None  # type: ignore[method-assign]
        runtime.push_socket.put = lambda _push: None  # type: ignore[method-assign]
    runtime.start()
    try:
        if core is None and settings.members == (settings.address,):
            _await_loaded(runtime)
        yield runtime
    finally:
        runtime.stop()


def _await_loaded(runtime: Runtime) -> None:
    """Wait for the first tick, which runs on another thread and could otherwise follow the first request."""

    def state() -> object:
        return runtime.submit(ReadState()).result(LOADED_WITHIN_REAL_S)

    wait_for("the node to load", state, lambda seen: seen.loaded, LOADED_WITHIN_REAL_S)  # type: ignore[attr-defined]


def _call_application(application: Application, environ: dict[str, Any]) -> WsgiResponse:
    caught: list[tuple[str, list[tuple[str, str]]]] = []

    def start_response(status: str, headers: list[tuple[str, str]], _exc_info: object = None) -> Any:
        caught.append((status, headers))
        return lambda _data: None

    chunks = validator(application)(environ, start_response)
    try:
        body = b"".join(chunks)
    finally:
        chunks.close()  # type: ignore[attr-defined]
    ((status, headers),) = caught
    return WsgiResponse(status=int(status[:3]), headers=dict(headers), body=body)


def _contains(found: Any, expected: Any) -> bool:
    """Return whether `found` contains everything in `expected`, comparing lists element by element."""
    if isinstance(expected, list):
        return len(found) == len(expected) and all(map(_contains, found, expected, strict=False))
    if not isinstance(expected, dict):
        return bool(found == expected)
    return all(
        name in found and (_contains(found[name], value) if isinstance(value, list) else found[name] == value)
        for name, value in expected.items()
    )


def _query(query: dict[str, object] | str | bytes | None) -> str:
    if isinstance(query, bytes):
        return query.decode("latin-1")
    if isinstance(query, str):
        return query.encode().decode("latin-1")
    return urlencode(query or {})
