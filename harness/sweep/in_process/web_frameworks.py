"""Tells the views of Django, Flask, Starlette, FastAPI and Litestar from their middleware, and names routes.

Routers are the project's code and can raise anything. A request is then named after its path.
"""

import re
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from inspect import getsource, iscoroutinefunction
from types import MethodType, ModuleType
from typing import Any

from cutheal.execution.signatures import signature_of
from cutheal.harness.sweep.in_process.arguments import copy_of_django_request
from cutheal.harness.sweep.in_process.calling import Method, as_awaitable, hook, run_blocking
from cutheal.harness.sweep.in_process.operations import CURRENT_REQUEST, Operations
from cutheal.harness.sweep.in_process.responses import django_flashes
from cutheal.harness.sweep.in_process.web_applications import names_of
from cutheal.harness.sweep.workers.messages import Phase

__tracebackhide__ = True

_VIEW_HOOKS = ("process_view", "process_exception", "process_template_response")

Around = Callable[..., Any]
"""A coroutine function that gets a call in the form of `Perform`, followed by the call's arguments."""


def _around(owner: object, name: str, around: Around) -> None:
    """Put a hook on a method, whether it is a coroutine function or not."""
    hook(owner, name, partial(_wrapped_in, around))


def _wrapped_in(around: Around, original: Method) -> Method:
    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await around(partial(original, *args, **kwargs), *args)

    def call(*args: Any, **kwargs: Any) -> Any:
        return run_blocking(around(as_awaitable(original, *args, **kwargs), *args))

    return call_async if iscoroutinefunction(original) else call


class FrameworkHooks:
    """The hooks in the web frameworks."""

    def __init__(self, operations: Operations) -> None:
        self._operations = operations

    async def _enter_framework(self, find_route: Callable[[], str | None]) -> None:
        request = CURRENT_REQUEST.get()
        if request is None or request.number is None or request.has_views:
            return
        request.has_views, route = True, None
        with suppress(Exception):
            route = find_route()
        await self._operations.change_phase(Phase.BEFORE_VIEW, route)

    async def _run_view(self, perform: Method, *_args: object, route: str | None = None) -> Any:
        request = CURRENT_REQUEST.get()
        if request is None or request.phase is not Phase.BEFORE_VIEW:  # A view may call another application.
            return await perform()
        await self._operations.change_phase(Phase.VIEW, route)
        try:
            return await perform()
        finally:
            await self._operations.change_phase(Phase.AFTER_VIEW)

    async def _run_in_phase(self, phase: Phase, perform: Method, *_args: object) -> Any:
        request = CURRENT_REQUEST.get()
        if request is None or request.phase is phase:
            return await perform()
        earlier_phase = request.phase
        await self._operations.change_phase(phase)
        try:
            return await perform()
        finally:
            await self._operations.change_phase(earlier_phase)

    def hook_django(self, module: ModuleType) -> None:
        """Hook `django.core.handlers.base`. Django's test client is not a WSGI application."""
        _around(module.BaseHandler, "get_response", partial(self._get_django_response, can_fork=True))
        _around(module.BaseHandler, "get_response_async", partial(self._get_django_response, can_fork=False))
        _around(module.BaseHandler, "_get_response", self._run_view)
        _around(module.BaseHandler, "_get_response_async", self._run_view)
        _around(sys.modules["django.core.handlers.exception"], "handle_uncaught_exception", _note_uncaught)
        hook(module.BaseHandler, "adapt_method_mode", self._wrap_middleware_loading)

    def _wrap_middleware_loading(self, original: Method) -> Method:
        def adapt(handler: object, is_async: bool, method: Method, *args: Any, **kwargs: Any) -> Any:
            if isinstance(method, MethodType) and _is_view_hook(method):
                in_phase = _wrapped_in(partial(self._run_in_phase, Phase.VIEW_HOOK), method.__func__)
                method = MethodType(in_phase, method.__self__)
            return original(handler, is_async, method, *args, **kwargs)

        return adapt

    async def _get_django_response(
        self, perform: Method, handler: Any, request: Any, *, can_fork: bool
    ) -> Any:
        if not self._operations.is_new_request():
            return await self._run_django(perform, request)
        names = names_of(request.method, request.path_info)
        operation = await self._operations.begin_request(request.method, names, can_fork=can_fork)
        token = CURRENT_REQUEST.set(operation)
        try:
            if self._operations.has_two_attempts(operation):
                base = sys.modules["django.core.handlers.base"].BaseHandler
                twin = copy_of_django_request(request)
                attempt = (
                    as_awaitable(base.get_response, handler, twin)
                    if can_fork
                    else partial(base.get_response_async, handler, twin)
                )
                await self._operations.make_first_attempt(operation, attempt)
            response = await self._run_django(perform, request)
            operation.response.start(response.status_code, response.items())
            if self._operations.is_watching and not response.streaming:
                operation.response.add_body(response.content)
            return response
        finally:
            CURRENT_REQUEST.reset(token)
            await self._operations.end_request(operation)

    async def _run_django(self, perform: Method, request: Any) -> Any:
        await self._enter_framework(partial(_django_route, request.path_info))
        response = await perform()
        self._note_flashed(django_flashes(request))
        return response

    def hook_flask(self, module: ModuleType) -> None:
        """Hook `flask.app`."""

        async def enter(perform: Method, application: Any, environ: dict[str, Any], *_args: object) -> Any:
            await self._enter_framework(partial(_flask_route, application, environ))
            return await perform()

        async def note_flashes(perform: Method, *_args: object) -> Any:
            # Reading the session through its own methods would add a Vary header.
            session = sys.modules["flask"].session._get_current_object()  # noqa: SLF001
            self._note_flashed(repr(dict.get(session, "_flashes")) if isinstance(session, dict) else "")
            return await perform()

        _around(module.Flask, "wsgi_app", enter)
        _around(module.Flask, "dispatch_request", self._run_view)
        _around(module.Flask, "handle_exception", _note_uncaught)
        _around(module.Flask, "process_response", note_flashes)

    def _note_flashed(self, text: str) -> None:
        if (request := CURRENT_REQUEST.get()) is not None:
            request.response.flashed = text

    def hook_asgi_framework(self, application_type: type) -> None:
        """Hook the application class of Starlette or Litestar."""

        async def enter(
            perform: Method, application: object = None, scope: Any = None, *_args: object
        ) -> Any:
            await self._enter_framework(partial(_starlette_route, application, scope))
            return await perform()

        _around(application_type, "__call__", enter)

    def hook_asgi_route(self, route_type: type) -> None:
        """Hook the class whose method `handle` runs a view."""

        async def handle(perform: Method, _route: object, scope: Any = None, *_args: object) -> Any:
            return await self._run_view(perform, route=_route_from_parameters(scope) if scope else None)

        if "handle" in vars(route_type):
            _around(route_type, "handle", handle)

    def hook_background_tasks(self, module: ModuleType) -> None:
        """Hook the tasks that Starlette and Litestar run after the response."""
        _around(module.BackgroundTask, "__call__", partial(self._run_in_phase, Phase.BACKGROUND))
        _around(module.BackgroundTasks, "__call__", partial(self._run_in_phase, Phase.BACKGROUND))


async def _note_uncaught(perform: Method, *_args: object) -> Any:
    if (request := CURRENT_REQUEST.get()) is not None:
        request.response.is_uncaught = True
    return await perform()


def _is_view_hook(method: MethodType) -> bool:
    """Django's own hooks write nothing. One that calls the view itself has to count as the view."""
    if method.__name__ not in _VIEW_HOOKS or method.__module__.startswith("django."):
        return False
    with suppress(OSError, IndexError):
        view_parameter = list(signature_of(method).parameters)[1]
        return not re.search(rf"(?<![\w.]){view_parameter}\(", getsource(method))
    return True


def _django_route(path: str) -> str:
    route = sys.modules["django.urls"].resolve(path).route
    return "/" + re.sub(r"\(\?P(<\w+>)[^)]*\)", r"\1", route).strip("^$")


def _flask_route(application: Any, environ: dict[str, Any]) -> str:
    rule, _ = application.url_map.bind_to_environ(environ).match(return_rule=True)
    return str(rule.rule)


def _starlette_route(application: Any, scope: dict[str, Any]) -> str | None:
    """Return the route if the application has it directly, and not in a router that it includes."""
    for route in application.routes:
        if scope["method"] in (getattr(route, "methods", None) or ()) and route.path_regex.match(
            scope["path"]
        ):
            return str(route.path)
    return None


def _route_from_parameters(scope: dict[str, Any]) -> str | None:
    """Put the name of each parameter in the place of its value. Routers keep prefixes in many places."""
    route, position = scope["path"] + "/", 0
    for name, value in scope.get("path_params", {}).items():
        position = route.find(f"/{value}/", position)
        if position < 0:
            return None
        route = f"{route[:position]}/{{{name}}}{route[position + len(str(value)) + 1 :]}"
        position += 1
    return str(route[:-1])
