"""Client functions for a key-value store behind one HTTP route."""

import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from cutheal.harness.checkers.history import Json
from cutheal.harness.http.client import ACCEPT_ANY, ApiError, HttpClient
from cutheal.harness.http.request_count import Redirect
from cutheal.harness.programs.rejections import login_rejection
from cutheal.harness.programs.responses import url_of
from cutheal.harness.workload.clients import REGISTER_MODELS, Functions, Store
from cutheal.harness.workload.clients.http_outcomes import raise_if_redirected_away, require_known_outcome
from cutheal.harness.workload.workload import Refused

_NOT_PERFORMED = (HTTPStatus.TEMPORARY_REDIRECT, HTTPStatus.PERMANENT_REDIRECT)
"""These ask the client to repeat its request, wherever they lead."""

_MOVED = (HTTPStatus.MOVED_PERMANENTLY, *_NOT_PERFORMED)
"""On the same node, a 301 does so too. A 302 or 303 to that node follows a write, or asks for a login."""

_REDIRECTS = range(HTTPStatus.MULTIPLE_CHOICES, HTTPStatus.BAD_REQUEST)

_JSON_REQUEST = {**ACCEPT_ANY, "Content-Type": "application/json"}


def http_route(path: str) -> Store:
    """Return a store that reads with GET, writes with PUT, adds with POST and deletes with DELETE.

    Values are sent and received as JSON. Status 404 means that the key has no value.

    Example:
        with cluster.check("map", http_route("/items/{key}")):
            ...

    Args:
        path: The route, with `{key}` in place of the key. A key is a piece of the URL, so write `%3F` for a
            `?` that is not meant to begin a query. A key with a `#` is quoted.

    """
    if not path.startswith("/") or re.findall(r"\{(\w*)\}", path) != ["key"]:
        raise ValueError(f"http_route: expected a path such as '/items/{{key}}', got {path!r}")

    def read(api: HttpClient, key: str, get: Callable[[HttpClient, str], Json] = _get) -> Json:
        try:
            return get(api, _target(path, key))
        except ApiError as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return None
            raise

    def read_set(api: HttpClient, key: str) -> Json:
        return read(api, key) or []

    def write(api: HttpClient, key: str, value: Json) -> None:
        _require_handled(api.put(_target(path, key), json.dumps(value), **_json_header(api)))

    def add(api: HttpClient, key: str, value: Json) -> None:
        _require_handled(api.post(_target(path, key), json.dumps(value), **_json_header(api)))

    def delete(api: HttpClient, key: str) -> None:
        _require_handled(api.delete(_target(path, key)))

    register: Functions = {"read": read, "write": write, "delete": delete}
    eventual: Functions = {
        "read": partial(read, get=_get_quickly),
        "write": partial(_change_quickly, write, path),
        "delete": partial(_change_quickly, delete, path),
    }
    elements: Functions = {"read": read_set, "add": add}
    return {
        **dict.fromkeys(REGISTER_MODELS, register),
        "eventual": eventual,
        "set": elements,
        "counter": {"read": read, "add": add},
    }


def _target(path: str, key: object) -> str:
    """Put a key into a route. It is quoted only if a part of it, or of the route, would otherwise be lost.

    Any other key is a piece of the URL as it stands, so it may have slashes, a query or escapes of its own.
    """
    text = f"{key}"
    before, _, after = path.partition("{key}")
    _, mark, query = text.partition("?")
    begins_query = bool(mark) and "?" not in before
    is_cut_off = "#" in text or (begins_query and (bool(after) or not query))
    return path.format(key=quote(text) if is_cut_off else key)


def _get(api: HttpClient, target: str) -> Json:
    return _require_handled(api.get(target)).json()


def _get_quickly(api: HttpClient, target: str) -> Json:
    """Bypass `requests` for a plain response, because a replication check makes thousands of reads."""
    if _can_ask(api, target):
        reply = api._ask_keeping_cookies("GET", target, ACCEPT_ANY)  # noqa: SLF001 - it is not meant for tests
        if reply.status == HTTPStatus.OK:
            with suppress(ValueError):
                return json.loads(reply.body)
    return _get(api, target)


def _change_quickly(change: Callable[..., None], path: str, api: HttpClient, key: str, *values: Json) -> None:
    """Write a value, or delete without one. Bypass `requests` until the node sets a cookie."""
    target = _target(path, key)
    if not _can_ask(api, target):
        change(api, key, *values)
        return
    from requests.utils import default_user_agent  # noqa: PLC0415 - the import takes 0.1 s

    request = ("PUT", _JSON_REQUEST, json.dumps(values[0])) if values else ("DELETE", ACCEPT_ANY, "")
    method, headers, body = request
    headers = {**headers, "User-Agent": default_user_agent()}
    reply = api._ask_keeping_cookies(method, target, headers, body)  # noqa: SLF001
    _refuse_login(reply.status, reply.headers, target)
    raise_if_redirected_away(reply.status, reply.headers, api.url + target)
    if reply.status in _MOVED:
        raise Refused(f"{reply.status}, a redirect to {reply.headers.get('location')}")


def _can_ask(api: HttpClient, target: str) -> bool:
    """`ask` sends no cookies, and does not quote its path."""
    return type(api) is HttpClient and not api.has_cookies and quote(target) == target


def _json_header(api: object) -> dict[str, Any]:
    """Return the keyword that declares a JSON body, unless the client is the user's own."""
    return {"headers": {"Content-Type": "application/json"}} if type(api) is HttpClient else {}


def _refuse_login(status: int, headers: Mapping[str, str], url: str) -> None:
    redirect = Redirect("", url, status, headers.get("location", ""))
    if status in _REDIRECTS and (description := login_rejection(redirect)):
        raise Refused(description)


def _require_handled(response: Any) -> Any:
    status: Any = getattr(response, "status_code", None)
    if status in _REDIRECTS:
        _refuse_login(status, response.headers, url_of(response))
    if status not in _NOT_PERFORMED:
        require_known_outcome(response)
    if status in _MOVED:
        raise Refused(f"{status}, a redirect to {response.headers.get('Location')}")
    return response
