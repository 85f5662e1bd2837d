"""Reads `data=` and the like through any HTTP client. An error, or another node's response, is no result."""

import inspect
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from http import HTTPStatus
from http.client import HTTP_PORT, HTTPS_PORT
from typing import Any
from urllib.parse import urlsplit

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.http.client import ApiError, HttpClient, redirect_error
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Observed

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_redirect_targets: ContextVar[list[str]] = ContextVar("redirect_targets")


@contextmanager
def followed_redirects() -> Iterator[list[str]]:
    """Collect the other paths of the same node at which the reads of a block end. One may be a login page."""
    targets: list[str] = []
    token = _redirect_targets.set(targets)
    try:
        yield targets
    finally:
        _redirect_targets.reset(token)


def get_json(api: Any, path: str, node: Observed | None = None) -> Any:
    """Return the parsed body of a GET request. Raises ApiError unless the node itself has responded 2xx."""
    if isinstance(api, HttpClient):
        return api.document(path)
    response = _checked(resolve_awaitable(api.get(path)), node)
    try:
        return resolve_awaitable(response.json())
    except ValueError:
        if _other_path_of(response):  # The route may be right, and the node only busy for now.
            raise _followed_redirect_error(response) from None
        raise


def get_text(api: Any, path: str, node: Observed | None) -> str:
    """Like `get_json`, but return the body as it is."""
    return _text_of(_checked(resolve_awaitable(api.get(path)), node))


def call_reader(read: Callable[[Any], Any], api: Any, node: Observed | None) -> Any:
    """Call a function of `node.api`. Raises ApiError if it returns the body of an error or a redirect.

    The function may well handle such a response itself, as when a 404 means that a key is absent.
    """
    with _responses_of(api) as responses:
        result = read(api)
    if responses and (error := _error_of(responses[-1], node)) and _is_body(result, responses[-1]):
        raise error
    if responses:
        _note_redirect(responses[-1])
    return result


def body_if_response(value: Any, node: Observed | None) -> Any:
    """Replace a response with its body, because the object's own text has only the status."""
    is_response = hasattr(type(value), "raise_for_status")
    return _text_of(_checked(value, node)) if is_response else value


def _checked(response: Any, node: Observed | None) -> Any:
    if error := _error_of(response, node):
        raise error
    _note_redirect(response)
    return response


def _note_redirect(response: Any) -> None:
    if path := _other_path_of(response):
        _redirect_targets.get([]).append(path)


def _first_response_of(response: Any) -> Any:
    """Return the first redirect that the client has followed, or else the response itself."""
    return next(iter(getattr(response, "history", ())), response)


def url_of(response: Any) -> str:
    """Return the URL at which a response of any client was requested."""
    return str(getattr(response, "url", ""))


def _other_path_of(response: Any) -> str | None:
    """Return the path at which redirects have ended, unless it is the one that was requested."""
    asked, reached = (urlsplit(url_of(each)).path for each in (_first_response_of(response), response))
    return None if asked.rstrip("/") == reached.rstrip("/") else reached or "/"


def _followed_redirect_error(response: Any) -> ApiError:
    first = _first_response_of(response)
    return redirect_error(status_of(first), {"location": url_of(response)}, url_of(first))


def _error_of(response: Any, node: Observed | None) -> ApiError | None:
    status = status_of(response)
    url = url_of(response)
    if status >= HTTPStatus.BAD_REQUEST:
        reason = getattr(response, "reason", None) or getattr(response, "reason_phrase", "")
        return ApiError(status, str(reason), url)
    if status >= HTTPStatus.MULTIPLE_CHOICES:
        return redirect_error(status, getattr(response, "headers", {}), url)
    # The client may have followed a redirect to the leader, whose data all nodes would then share.
    asked_url = url_of(_first_response_of(response))
    if url == asked_url or is_same_node(url, asked_url, node.plan if node else None):
        return None
    return _followed_redirect_error(response)


def is_same_node(location: str, asked_url: str, node: NodePlan | None) -> bool:
    """Return whether the target of a redirect is on the node that got the request."""
    try:
        target = _address_in(location)
    except ValueError:
        return False
    if target in ("", _address_in(asked_url)):
        return True
    if node is None:
        return False
    advertised = node.doors.get(node.name, {}).values()
    own = (node.address, node.client_address, node.peer_address, *node.ports.values(), *advertised)
    return target in (*own, _address_in(f"//{node.name}:{node.port}"))


def status_of(response: Any) -> int:
    """Return the status of a response of any client."""
    candidates = (getattr(response, name, None) for name in ("status_code", "status"))
    return next((status for status in candidates if isinstance(status, int)), HTTPStatus.OK)


def _address_in(url: str) -> str:
    """Return the `host:port` of a URL, or "" if the URL is relative."""
    parts = urlsplit(url)
    if not parts.hostname:
        return ""
    host = "127.0.0.1" if parts.hostname == "localhost" else parts.hostname
    return f"{host}:{parts.port or (HTTPS_PORT if parts.scheme == 'https' else HTTP_PORT)}"


def _text_of(response: Any) -> str:
    text = response.text
    return str(resolve_awaitable(text()) if callable(text) else text)


def _is_body(result: object, response: Any) -> bool:
    with suppress(ValueError, RuntimeError):  # The body is not JSON, or has been streamed.
        if status_of(response) == HTTPStatus.NOT_FOUND and not result:  # The function's word for "absent".
            return False
        return bool(result in (response.text, response.content) or result == json.loads(response.text))
    return False


@contextmanager
def _responses_of(api: Any) -> Iterator[list[Any]]:
    """Collect the responses that a client of requests or httpx receives during a block."""
    responses: list[Any] = []

    def collect(response: Any, **_: object) -> None:
        responses.append(response)

    async def collect_async(response: Any) -> None:
        responses.append(response)

    hooks = _response_hooks(api)
    hook = collect_async if inspect.iscoroutinefunction(getattr(type(api), "send", None)) else collect
    hooks.append(hook)
    try:
        yield responses
    finally:
        hooks.remove(hook)


def _response_hooks(api: Any) -> list[Any]:
    if isinstance(api, HttpClient):
        api = api._session()  # noqa: SLF001 - it is not meant for tests
    packages = {base.__module__.partition(".")[0] for base in type(api).__mro__}
    for package, attribute in (("requests", "hooks"), ("httpx", "event_hooks")):
        if package in packages and isinstance(hooks := getattr(api, attribute, {}).get("response"), list):
            return hooks
    return []
