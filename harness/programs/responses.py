"""Reads `data=` and the like through any HTTP client, and never takes an error for a result.

Nor does it take the response of another node. `own` has the further addresses of the node that is asked.
"""

import inspect
import json
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Any
from urllib.parse import urlsplit

from cutheal.coroutines import resolve_awaitable
from cutheal.harness.http.client import ApiError, HttpClient, redirect_error

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def get_json(api: Any, path: str, own: Collection[str] = ()) -> Any:
    """Return the parsed body of a GET request. Raises ApiError unless the node itself has responded 2xx."""
    if isinstance(api, HttpClient):
        return api.document(path)
    return resolve_awaitable(_checked(resolve_awaitable(api.get(path)), own).json())


def get_text(api: Any, path: str, own: Collection[str]) -> str:
    """Like `get_json`, but return the body as it is."""
    return _text_of(_checked(resolve_awaitable(api.get(path)), own))


def call_reader(read: Callable[[Any], Any], api: Any, own: Collection[str]) -> Any:
    """Call a function of `node.api`. Raises ApiError if it returns the body of an error or a redirect.

    The function may well handle such a response itself, as when a 404 means that a key is absent.
    """
    with _responses_of(api) as responses:
        result = read(api)
    if responses and (error := _error_of(responses[-1], own)) and _is_body(result, responses[-1]):
        raise error
    return result


def body_if_response(value: Any, own: Collection[str]) -> Any:
    """Replace a response with its body, because the object's own text has only the status."""
    is_response = hasattr(type(value), "raise_for_status")
    return _text_of(_checked(value, own)) if is_response else value


def _checked(response: Any, own: Collection[str]) -> Any:
    if error := _error_of(response, own):
        raise error
    return response


def _error_of(response: Any, own: Collection[str]) -> ApiError | None:
    status = _status_of(response)
    url = str(getattr(response, "url", ""))
    if status >= HTTPStatus.BAD_REQUEST:
        reason = getattr(response, "reason", None) or getattr(response, "reason_phrase", "")
        return ApiError(status, str(reason), url)
    if status >= HTTPStatus.MULTIPLE_CHOICES:
        return redirect_error(status, getattr(response, "headers", {}), url)
    # The client may have followed a redirect to the leader, whose data all nodes would then share.
    for first in list(getattr(response, "history", ()))[:1]:
        if _address_in(url) not in (_address_in(str(first.url)), *own):
            return redirect_error(_status_of(first), {"location": url}, str(first.url))
    return None


def _status_of(response: Any) -> int:
    candidates = (getattr(response, name, None) for name in ("status_code", "status"))
    return next((status for status in candidates if isinstance(status, int)), HTTPStatus.OK)


def _address_in(url: str) -> str:
    return urlsplit(url).netloc.rpartition("@")[2].replace("localhost:", "127.0.0.1:")


def _text_of(response: Any) -> str:
    text = response.text
    return str(resolve_awaitable(text()) if callable(text) else text)


def _is_body(result: object, response: Any) -> bool:
    with suppress(ValueError, RuntimeError):  # The body is not JSON, or has been streamed.
        if _status_of(response) == HTTPStatus.NOT_FOUND and not result:  # The function's word for "absent".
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
