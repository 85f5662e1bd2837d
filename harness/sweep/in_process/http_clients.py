"""Injects faults into requests, httpx and aiohttp while a mock keeps their requests from reaching a socket.

Mocks replace methods of the clients' classes, at any time. The hooks are therefore attributes of each client
object, which take precedence, and they look up what the class has when a request is made. If the project
overrides such a method, the hook is a base class of its own, so that the project's code sees the fault.
"""

import errno
import inspect
import os
import sys
from collections.abc import Callable, Mapping
from functools import partial
from io import SEEK_END, IOBase
from pathlib import Path
from traceback import walk_tb
from types import ModuleType
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import Reply, WireProtocol
from cutheal.harness.network.protocols.exchange import new_hasher
from cutheal.harness.network.protocols.http1 import http_command
from cutheal.harness.sweep.in_process import client_responses
from cutheal.harness.sweep.in_process.calling import Method, Perform, after_init, as_awaitable, run_blocking
from cutheal.harness.sweep.in_process.reporter import Destination, Reporter
from cutheal.harness.sweep.interception.error_responses import ERROR_RESPONSES, ErrorResponse

__tracebackhide__ = True

_RESET = errno.ECONNRESET, os.strerror(errno.ECONNRESET)
_IDEMPOTENT_METHODS = ("GET", "HEAD", "OPTIONS", "TRACE", "PUT", "DELETE")
_HOOKED_METHOD = "method_hooked_by_cutheal"


class _Reset(Exception):
    """The fault has fired. Each client turns this into its own exception."""


class _Rejected(Exception):
    """The fault is an error response. Each client turns this into its own kind of response."""

    def __init__(self, response: ErrorResponse) -> None:
        self.response = response


class _Request(NamedTuple):
    method: str
    url: str
    headers: Mapping[str, object]
    body: object


class HttpHooks:
    """The hooks in the HTTP clients."""

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._lost_responses: dict[tuple[int, str, str], object] = {}
        self._real_aiohttp_request: Method | None = None

    def _is_ours(self, is_mocked: Callable[[], bool]) -> bool:
        """A test may use the same client to call the application."""
        return self._reporter.is_recording and is_mocked() and self._reporter.is_called_by_application()

    async def _send(self, request: _Request, perform: Perform) -> Any:
        url = urlsplit(request.url)
        target = f"{url.path or '/'}?{url.query}".removesuffix("?")
        headers = {str(name).lower().encode(): str(value).encode() for name, value in request.headers.items()}
        digest = new_hasher(
            f"{request.method} {request.url} {request.body!r}".encode(errors="replace")
        ).digest()
        command = http_command(request.method, target, headers)
        command = command._replace(digest=digest, body_bytes=_size_of(request.body))
        destination = Destination(WireProtocol.HTTP, url.netloc.rpartition("@")[2], is_forkable=True)
        call = self._reporter.announce(destination, [command], f"{request.method} {target}")
        if call.fault is not None and call.fault is not SweepFault.LOSE_REPLY:
            if isinstance(request.body, IOBase):
                request.body.read()  # The real client has sent it by the time that it notices the fault.
            raise _Rejected(ERROR_RESPONSES[call.fault]) if call.fault in ERROR_RESPONSES else _Reset
        key = self._reporter.epoch, request.method, request.url
        try:
            with self._reporter.hiding(WireProtocol.HTTP):
                response = await perform()
        except Exception as error:
            # Many mocks give each response only once, but a server would respond to the retry too.
            if key not in self._lost_responses:
                self._reporter.complete(call, Reply(is_error=True))
                raise
            response = self._lost_responses.pop(key)
            _withdraw_unexpected_request(error)
        status = getattr(response, "status_code", None) or getattr(response, "status", None)
        status = status if isinstance(status, int) else None
        self._reporter.complete(call, Reply(is_error=(status or 0) >= 400, status=status))
        if call.fault is SweepFault.LOSE_REPLY:
            self._lost_responses = {key: response}
            raise _Reset
        return response

    def hook_requests(self, module: ModuleType) -> None:
        """Intercept `Session.send`, which lies above responses, requests-mock and vcrpy."""
        adapter_type = module.adapters.HTTPAdapter

        def from_session(session: Any, send: Method, request: Any, **options: Any) -> Any:
            adapter = _mounted_adapter(session, request.url)
            is_hooked_below = _is_overridden(type(adapter), adapter_type, "send") and not _is_replaced(
                module.Session, "send"
            )
            if is_hooked_below or not self._is_ours(partial(_is_requests_mocked, module, adapter)):
                return send(request, **options)
            response, is_injected = self._send_with_requests(module, adapter, send, request, options)
            return (
                module.hooks.dispatch_hook("response", request.hooks, response, **options)
                if is_injected
                else response
            )

        def from_adapter(adapter: Any, send: Method, request: Any, *args: Any, **options: Any) -> Any:
            if not self._is_ours(partial(_is_requests_mocked, module, adapter)):
                return send(request, *args, **options)
            return self._send_with_requests(
                module, adapter, lambda *_, **__: send(request, *args, **options), request, {}
            )[0]

        def hook_adapter(adapter: object) -> None:
            if _is_overridden(type(adapter), adapter_type, "send"):
                _shadow(adapter, adapter_type, "send", from_adapter)

        after_init(module.Session, lambda session: _shadow(session, module.Session, "send", from_session))
        after_init(adapter_type, hook_adapter)

    def _send_with_requests(
        self, module: ModuleType, adapter: object, send: Method, request: Any, options: dict[str, Any]
    ) -> tuple[Any, bool]:
        """Return the response, and whether it is an injected one."""
        errors = sys.modules["urllib3.exceptions"]
        retries = getattr(adapter, "max_retries", None)
        retries = retries or module.adapters.Retry(0, read=False)
        start = request.body.tell() if isinstance(request.body, IOBase) and request.body.seekable() else None
        described = _Request(request.method, request.url, request.headers, request.body)
        while True:  # urllib3's retries lie below the mock, so they are applied here.
            try:
                return run_blocking(self._send(described, as_awaitable(send, request, **options))), False
            except _Reset:
                error = errors.ProtocolError("Connection aborted.", ConnectionResetError(*_RESET))
                try:
                    retries = retries.increment(request.method, request.url, error=error)
                except errors.HTTPError as last_error:
                    raise module.ConnectionError(last_error, request=request) from None
                retries.sleep()
            except _Rejected as rejected:
                response = client_responses.for_requests(module, rejected.response, request)
                if (retries := _retries_after(module, retries, response)) is None:
                    return response, True
            if start is not None:
                request.body.seek(start)

    def hook_httpx(self, module: ModuleType) -> None:
        """Intercept the transports, which lie above respx, pytest-httpx and vcrpy, and below any retries."""

        def shadow(owner: type, names: tuple[str, ...], instance: object) -> None:
            for name in names:
                is_async = name == "handle_async_request" or owner is module.AsyncClient
                send = self._send_with_async_httpx if is_async else self._send_with_httpx
                is_mocked = partial(_is_httpx_mocked, module, owner, name)
                _shadow(instance, owner, name, partial(send, module, is_mocked))

        for owner, names in (
            (module.HTTPTransport, ("handle_request",)),
            (module.AsyncHTTPTransport, ("handle_async_request",)),
            (module.MockTransport, ("handle_request", "handle_async_request")),
            (module.Client, ("_send_single_request",)),  # vcrpy replaced this method up to version 7.
            (module.AsyncClient, ("_send_single_request",)),
        ):
            after_init(owner, partial(shadow, owner, names))

    def _send_with_httpx(
        self, module: ModuleType, is_mocked: Callable[[Any], bool], client: Any, send: Method, request: Any
    ) -> Any:
        if not self._is_ours(partial(is_mocked, client)):
            return send(request)
        return run_blocking(self._send_httpx_request(module, request, as_awaitable(send, request)))

    async def _send_with_async_httpx(
        self, module: ModuleType, is_mocked: Callable[[Any], bool], client: Any, send: Method, request: Any
    ) -> Any:
        if not self._is_ours(partial(is_mocked, client)):
            return await send(request)
        return await self._send_httpx_request(module, request, partial(send, request))

    async def _send_httpx_request(self, module: ModuleType, request: Any, perform: Perform) -> Any:
        described = _Request(request.method, str(request.url), request.headers, vars(request).get("_content"))
        try:
            return await self._send(described, perform)
        except _Reset:
            raise module.ReadError(str(ConnectionResetError(*_RESET)), request=request) from None
        except _Rejected as rejected:
            return client_responses.for_httpx(module, rejected.response)

    def hook_aiohttp(self, module: ModuleType) -> None:
        """Intercept `ClientSession._request`, which vcrpy and aioresponses replace."""
        self._real_aiohttp_request = vars(module.ClientSession)["_request"]
        send = partial(self._send_with_aiohttp, module)
        after_init(
            module.ClientSession, lambda session: _shadow(session, module.ClientSession, "_request", send)
        )

    async def _send_with_aiohttp(
        self, module: ModuleType, session: Any, send: Method, method: str, url: object, **options: Any
    ) -> Any:
        perform = partial(send, method, url, **options)
        if not self._is_ours(partial(_is_replaced, module.ClientSession, "_request")):
            return await perform()
        headers = {**session.headers, **dict(options.get("headers") or {})}
        described = _Request(method.upper(), str(url), headers, (options.get("data"), options.get("json")))
        try:
            return await self._send(described, perform)
        except _Reset:
            if described.method in _IDEMPOTENT_METHODS and getattr(session, "_retry_connection", False):
                return await self._send(described, perform)  # aiohttp repeats these once.
            raise module.ClientOSError(*_RESET) from None
        except _Rejected as rejected:
            assert self._real_aiohttp_request is not None
            request = partial(self._real_aiohttp_request, session, method)
            with self._reporter.hiding(WireProtocol.HTTP):
                return await client_responses.for_aiohttp(rejected.response, request, options)


def _retries_after(module: ModuleType, retries: Any, response: Any) -> Any:
    """Wait as urllib3 does before it repeats a request, and return what is left of its retries, or None."""
    request = response.request
    if not retries.is_retry(request.method, response.status_code, "Retry-After" in response.headers):
        return None
    try:
        retries = retries.increment(request.method, request.url, response=response.raw)
    except sys.modules["urllib3.exceptions"].MaxRetryError as error:
        if retries.raise_on_status:
            raise module.exceptions.RetryError(error, request=request) from None
        return None
    retries.sleep(response.raw)
    return retries


def _size_of(body: object) -> int | None:
    if isinstance(body, IOBase) and body.seekable():
        start = body.tell()
        return body.seek(0, SEEK_END) - body.seek(start)
    return len(body) if isinstance(body, bytes | str) else None


def _withdraw_unexpected_request(error: Exception) -> None:
    """pytest-httpx remembers the request for which it has raised this error, and would fail the teardown."""
    for frame, _line in walk_tb(error.__traceback__):
        if frame.f_globals.get("__package__") == "pytest_httpx" and (
            unexpected := getattr(frame.f_locals.get("self"), "_requests_not_matched", None)
        ):
            unexpected.pop()
            return


def _shadow(instance: object, owner: type, name: str, send: Method) -> None:
    """Make calls of a method go to `send`, with the instance and the method that `owner` has by then."""

    def shadowing(instance: object, /, *args: Any, **kwargs: Any) -> Any:
        method = inspect.getattr_static(owner, name)
        bound = method.__get__(instance, type(instance)) if hasattr(type(method), "__get__") else method
        return send(instance, bound, *args, **kwargs)

    kind = type(instance)
    if not _is_overridden(kind, owner, name):
        vars(instance)[name] = partial(shadowing, instance)
    elif not any(vars(base).get(_HOOKED_METHOD) == name for base in kind.__mro__):
        hooked = type(owner)(owner.__name__, (owner,), {name: shadowing, _HOOKED_METHOD: name})
        for heir in [base for base in kind.__mro__ if owner in base.__bases__]:
            heir.__bases__ = tuple(hooked if base is owner else base for base in heir.__bases__)


def _is_overridden(kind: type, owner: type, name: str) -> bool:
    subclasses = (base for base in kind.__mro__ if base is not owner and issubclass(base, owner))
    return any(name in vars(base) for base in subclasses)


def _is_replaced(owner: type, name: str) -> bool:
    """Return whether a method was written outside of the package of its class."""
    package = sys.modules[owner.__module__.partition(".")[0]]
    code = getattr(inspect.getattr_static(owner, name), "__code__", None)
    return not str(getattr(code, "co_filename", "")).startswith(
        f"{Path(str(package.__file__)).parent}{os.sep}"
    )


def _mounted_adapter(session: Any, url: str) -> object:
    """requests-mock replaces `get_adapter` too."""
    return next(
        (adapter for prefix, adapter in session.adapters.items() if url.lower().startswith(prefix.lower())),
        None,
    )


def _is_requests_mocked(module: ModuleType, adapter: object) -> bool:
    adapter_type = module.adapters.HTTPAdapter
    connection_type = sys.modules["urllib3.connectionpool"].HTTPConnectionPool.ConnectionCls
    return (
        _is_replaced(module.Session, "send")
        or _is_replaced(adapter_type, "send")
        or not isinstance(adapter, adapter_type)
        or not connection_type.__module__.startswith("urllib3")
    )


def _is_httpx_mocked(module: ModuleType, owner: type, name: str, instance: object) -> bool:
    if owner is module.MockTransport or _is_replaced(owner, name):
        return True
    pool = getattr(instance, "_pool", None)
    return pool is not None and hasattr(pool, name) and _is_replaced(type(pool), name)
