"""Finds WSGI and ASGI applications by their signature, and reports each request that reaches one."""

import functools
import inspect
import re
from collections.abc import Iterable, Iterator
from functools import partial
from io import BytesIO
from itertools import chain, islice
from types import FunctionType, ModuleType
from typing import Any

from cutheal.harness.network.protocols.http1 import path_template
from cutheal.harness.sweep.in_process.calling import Method, after_init, as_awaitable, hook, run_blocking
from cutheal.harness.sweep.in_process.operations import CURRENT_REQUEST, Operations, WebRequest
from cutheal.harness.sweep.workers.messages import Phase

__tracebackhide__ = True

_IDENTIFIER_SEGMENT = re.compile(r"(?<=/)(?!v\d+(?:/|$))[^/]*\d[^/]*")
"""A path segment with a digit, other than a version such as `v2`."""
CHUNKS_MAX = 1000
_HEADERS_OF_WHOLE_BODIES = ("content-length", "content-encoding")
_WRAPPER_MARK = "is_observed_by_cutheal"
_RESPONSE_CLASS = re.compile(r"(Response|Exception|Redirect)$")
"""Responses are applications too, but they are never the outermost one."""


def names_of(method: str, path: str) -> tuple[str, ...]:
    """Name a request whose route is not known yet. Only the first name is sure to contain no secret."""
    return f"{method} {path_template(path)}", f"{method} {_IDENTIFIER_SEGMENT.sub('*', path)}"


class ApplicationHooks:
    """Wraps applications and middleware alike. The outermost one that a request reaches marks it."""

    def __init__(self, operations: Operations) -> None:
        self._operations = operations

    def hook_module(self, module: ModuleType) -> None:
        """Wrap the applications that a module defines: functions, and classes with `__call__`."""
        for name, value in list(vars(module).items()):
            if type(value) is FunctionType:
                if value.__module__ == module.__name__ and (
                    wrapper := self._wrap(value, parameters_before=0)
                ):
                    setattr(module, name, wrapper)
            elif issubclass(type(value), type) and type(call := vars(value).get("__call__")) is FunctionType:
                wrapper = None if _RESPONSE_CLASS.search(name) else self._wrap(call, parameters_before=1)
                if wrapper is not None:
                    value.__call__ = wrapper

    def _wrap(self, function: FunctionType, *, parameters_before: int) -> Method | None:
        if _WRAPPER_MARK in vars(function):
            return None
        code = getattr(inspect.unwrap(function), "__code__", function.__code__)
        parameters = code.co_varnames[parameters_before : code.co_argcount]
        if parameters[1:] == ("start_response",):
            return self._wrap_wsgi(function)
        if parameters[1:] == ("receive", "send") and inspect.iscoroutinefunction(function):
            return self._wrap_asgi(function)
        return None

    def _wrap_closure(self, application: Any) -> Any:
        """A function that another one has created is not in any module, so its test client must find it."""
        if type(application) is not FunctionType:
            return application
        return (self._wrap_asgi if inspect.iscoroutinefunction(application) else self._wrap_wsgi)(application)

    def hook_client_function(self, owner: object, name: str, position: int) -> None:
        """Wrap the application that a test client passes as a positional argument."""

        def wrap(original: Method) -> Method:
            def call(*args: Any, **kwargs: Any) -> Any:
                wrapped = [
                    self._wrap_closure(value) if index == position else value
                    for index, value in enumerate(args)
                ]
                return original(*wrapped, **kwargs)

            return call

        hook(owner, name, wrap)

    def hook_transport(self, owner: type) -> None:
        """Wrap the application in the attribute `app` of a test client's transport."""
        after_init(owner, lambda transport: setattr(transport, "app", self._wrap_closure(transport.app)))

    def _wrap_wsgi(self, original: Method) -> Method:
        @functools.wraps(original)
        def application(*args: Any, **kwargs: Any) -> Any:
            is_request = (
                not kwargs and len(args) > 1 and isinstance(args[-2], dict) and "REQUEST_METHOD" in args[-2]
            )
            if not (is_request and self._operations.is_new_request()):
                return original(*args, **kwargs)
            *instance, environ, start_response = args
            method = environ["REQUEST_METHOD"]
            names = names_of(method, environ.get("PATH_INFO", ""))
            request = run_blocking(self._operations.begin_request(method, names, can_fork=True))
            token = CURRENT_REQUEST.set(request)
            try:
                if self._operations.has_two_attempts(request):
                    attempt = as_awaitable(_handle_copy, partial(original, *instance), environ)
                    run_blocking(self._operations.make_first_attempt(request, attempt))
                chunks = original(*instance, environ, _observed_start(request, start_response))
                return self._peek(request, chunks)
            finally:
                CURRENT_REQUEST.reset(token)
                run_blocking(self._operations.end_request(request))

        vars(application)[_WRAPPER_MARK] = True
        return application

    def _peek(self, request: WebRequest, chunks: Iterable[bytes]) -> Iterable[bytes]:
        """Take the body early, since the request ends here. Of a stream, take only one chunk."""
        if request.number is None or (request.response.status and not self._operations.is_watching):
            return chunks
        remaining = iter(chunks)
        taken: list[Any] = list(islice(remaining, 1))  # A faulty application may yield anything.
        if isinstance(chunks, list | tuple) or any(map(request.response.header, _HEADERS_OF_WHOLE_BODIES)):
            taken += islice(remaining, CHUNKS_MAX)
        request.response.add_body(b"".join(chunk for chunk in taken if isinstance(chunk, bytes)))
        return _Chunks(chain(taken, remaining), chunks)

    def _wrap_asgi(self, original: Method) -> Method:
        @functools.wraps(original)
        async def application(*args: Any, **kwargs: Any) -> Any:
            is_http = (
                not kwargs and len(args) > 2 and isinstance(args[-3], dict) and args[-3].get("type") == "http"
            )
            if not (is_http and self._operations.is_new_request()):
                return await original(*args, **kwargs)
            *instance, scope, receive, send = args
            names = names_of(scope.get("method", "GET"), scope.get("path", ""))
            request = await self._operations.begin_request(scope.get("method", "GET"), names, can_fork=False)
            token = CURRENT_REQUEST.set(request)
            try:
                if self._operations.has_two_attempts(request):
                    received: list[object] = []
                    attempt = partial(
                        original, *instance, _copy_of(scope), _recording(receive, received), _discard
                    )
                    await self._operations.make_first_attempt(request, attempt)
                    receive = _replaying(received, receive)
                return await original(*instance, scope, receive, partial(self._send, request, send))
            finally:
                CURRENT_REQUEST.reset(token)
                await self._operations.end_request(request)

        vars(application)[_WRAPPER_MARK] = True
        return application

    async def _send(self, request: WebRequest, send: Method, message: dict[str, Any]) -> None:
        if message["type"] == "http.response.start":
            headers = [
                (name.decode("latin-1"), value.decode("latin-1"))
                for name, value in message.get("headers", ())
            ]
            request.response.start(message["status"], headers)
        elif message["type"] == "http.response.body":
            if self._operations.is_watching:
                request.response.add_body(bytes(message.get("body", b"")))
            if not message.get("more_body") and not request.has_views:
                await self._operations.change_phase(Phase.BACKGROUND)
        await send(message)


def _handle_copy(application: Method, environ: dict[str, Any]) -> None:
    """Call a WSGI application with a copy of a request, and leave the original as it was."""
    body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
    environ["wsgi.input"] = BytesIO(body)
    chunks = application(environ | {"wsgi.input": BytesIO(body)}, lambda *_args: lambda _chunk: None)
    try:
        list(islice(chunks, 1))
    finally:
        getattr(chunks, "close", lambda: None)()


def _copy_of(scope: dict[str, Any]) -> dict[str, Any]:
    return {name: value.copy() if type(value) in (dict, list) else value for name, value in scope.items()}


def _recording(receive: Method, received: list[object]) -> Method:
    async def record() -> object:
        received.append(await receive())
        return received[-1]

    return record


def _replaying(received: list[object], receive: Method) -> Method:
    async def replay() -> object:
        return received.pop(0) if received else await receive()

    return replay


async def _discard(_message: object) -> None:
    """Stand in for the client of a first attempt."""


def _observed_start(request: WebRequest, start_response: Method) -> Method:
    def start(status: str, headers: list[tuple[str, str]], *args: Any, **kwargs: Any) -> Any:
        request.response.start(int(status[:3]), headers)
        return start_response(status, headers, *args, **kwargs)

    return start


class _Chunks:
    """The body of a WSGI response, whose first chunk has been taken already."""

    def __init__(self, chunks: Iterator[bytes], original: object) -> None:
        self._chunks = chunks
        self.close = getattr(original, "close", lambda: None)

    def __iter__(self) -> Iterator[bytes]:
        return self._chunks
