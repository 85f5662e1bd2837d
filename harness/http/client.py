"""An HTTP client for one node. It connects directly to the node, so cuts do not affect it.

An error status raises `ApiError`, and a missing response raises `Unreachable`. `get`, `put`, `post`,
`delete`, `call` and `document` use `requests`, which is imported on first use. `ask` and `read` are for the
harness's own requests, and take a fraction of the CPU time (`cutheal bench libraries`).
"""

import json
import math
import re
from collections.abc import Mapping
from http import HTTPStatus
from http.client import HTTPException, HTTPMessage
from io import BytesIO
from types import UnionType
from typing import Any
from urllib.parse import urlencode

from cutheal import lazy_types
from cutheal.execution.clock import monotonic_ns
from cutheal.harness.http.own_requests import OwnRequests
from cutheal.harness.http.pool import ConnectionPool, HttpReply, InvalidRequest, NotConnected
from cutheal.harness.http.request_count import note_request, note_response
from cutheal.outcomes.errors import CuthealError
from cutheal.output.masking import learn_from

__tracebackhide__ = True  # pytest shows errors at the test's own line; --full-trace shows these frames

TIMEOUT_REAL_S = 5.0
"""Longer than any stall that a valid run may have, and than a node's own timeout for forwarded requests."""

NO_HEADERS: Mapping[str, str] = {}
ACCEPT_ANY = {"Accept": "*/*"}

OUTCOME_HEADER = "X-Outcome"
"""Sent with an error: `definite` if the request had no effect, `indefinite` if it may have or may yet."""

_INTERRUPTED = (HTTPStatus.REQUEST_TIMEOUT, 499)
"""Servers and gateways send these when a running request times out or is canceled."""

_ETCD_NO_SPACE = "mvcc: database space exceeded"
"""etcd sends this with status 429, also for a write that it has applied."""

_FOREIGN_ROUTE = re.compile(r"no such api:\w+:/(?!nacos|cutheal)")
"""Matches nodecore's response to a path that is nothing like one of its own."""
_MISSING_MARK = (
    "this node runs the built-in nodecore, so for your own program add @pytest.mark.cluster(program=...)"
)


class ApiError(CuthealError):
    """The node responded with an error status.

    `is_definite` is true if the request certainly had no effect and never will: either the node says so in
    the header `X-Outcome`, or the status is a 4xx. The exceptions are 408, 499 and etcd's "database space
    exceeded", which a server may send after it has begun the work.

    Example:
        with pytest.raises(ApiError) as caught:
            node.api.get("/no-such-page")
        assert caught.value.status == 404
    """

    def __init__(self, status: int, message: str, url: str, outcome: str = "") -> None:
        super().__init__(f"{status} {message} ({url})")
        if status == HTTPStatus.NOT_FOUND and _FOREIGN_ROUTE.match(message):
            self.args = (f"{self}; {_MISSING_MARK}",)
        self.status = status
        self.message = message
        may_take_effect = leaves_outcome_open(status) or _ETCD_NO_SPACE in str(message)
        self.is_definite = outcome == "definite" or not (outcome or may_take_effect)


class Unreachable(CuthealError):
    """The node did not respond, because it is dead, paused, or not listening yet.

    `is_definite` is true if no connection could be opened, so that the request was certainly not sent.

    Example:
        node.kill()
        with pytest.raises(Unreachable):
            node.api.get("/")
    """

    def __init__(self, message: str, *, is_definite: bool = False) -> None:
        super().__init__(message)
        self.is_definite = is_definite


def leaves_outcome_open(status: int) -> bool:
    """Return whether a status is an error after which the request may have taken effect, or still may."""
    return status >= HTTPStatus.INTERNAL_SERVER_ERROR or status in _INTERRUPTED


def redirect_error(status: int, headers: Mapping[str, str], url: str) -> ApiError:
    """Return the error for a redirect where a node's own state was expected."""
    return ApiError(status, f"redirect to {headers.get('location', 'another page')}", url)


class HttpClient:
    """A keep-alive HTTP client for one node. This is `node.api`, unless the program supplies its own client.

    `get`, `put`, `post` and `delete` send their keywords as query parameters, except for these:

    - `json=` is the body, as JSON. `None` means no body, as in `requests`.
    - `headers=` is a mapping of headers.
    - `params=` is a mapping of query parameters, whose names may be any of these.
    - `timeout=` is the timeout of this request, in wall-clock seconds.

    A string as `headers=`, `params=` or `timeout=` is a query parameter of that name.

    Example:
        node.api.post("/messages", json={"text": "hello"}, headers={"Authorization": "Token abc"})
        assert node.api.get("/messages", limit=1).json() == [{"text": "hello"}]

    Args:
        url: the node's base URL, `http://ip:port`.
        timeout_real_s: wall-clock seconds after which a request raises `Unreachable`.
    """

    _own_requests: OwnRequests | None = None
    """Where requests are recorded for the report. A node sets this on its `api`."""

    def __init__(self, url: str, timeout_real_s: float = TIMEOUT_REAL_S) -> None:
        self.url = url
        self._timeout_real_s = timeout_real_s
        self._pool = ConnectionPool(url.removeprefix("http://"), timeout_real_s)
        self._requests_session: lazy_types.Session | None = None

    def close(self) -> None:
        """Close all connections."""
        self._pool.close()
        if self._requests_session is not None:
            self._requests_session.close()

    @property
    def has_cookies(self) -> bool:
        """Whether the node has set a cookie. `ask` and `read` never send cookies."""
        return self._requests_session is not None and bool(self._requests_session.cookies)

    def document(self, path: str) -> Any:
        """Send a GET request, and return the parsed JSON body.

        This raises the same errors as `call`, and `ApiError` for a redirect.

        Example:
            assert node.api.document("/status")["role"] == "leader"
        """
        response = self.get(path)
        if response.status_code >= HTTPStatus.MULTIPLE_CHOICES:
            raise redirect_error(response.status_code, response.headers, f"GET {self.url}{path}")
        if "charset=" in response.headers.get("Content-Type", "").lower():
            return json.loads(response.text.removeprefix("\N{BYTE ORDER MARK}"))
        # `response.json()` would decode text/plain as Latin-1.
        return json.loads(response.content)

    def read(self, path: str, parameters: Mapping[str, Any]) -> Any:
        """Send a GET request with `ask`, and return the parsed JSON body.

        Example:
            messages = node.api.read("/messages", {"limit": 10})
        """
        return json.loads(self.ask("GET", path, parameters).body)

    def ask(
        self,
        method: str,
        path: str,
        parameters: Mapping[str, Any],
        headers: Mapping[str, str] = NO_HEADERS,
        body: str | None = None,
    ) -> HttpReply:
        """Send one request with query parameters, bypassing `requests`, and return the response.

        Example:
            assert node.api.ask("GET", "/health", {}).text == "ok"

        Raises:
            ApiError: the status is 400 or above.
            Unreachable: the node did not respond.
        """
        reply = self._cutheal_send(method, path, parameters, headers, body)
        return _require_ok(f"{method} {self.url}{path}", reply)

    def _ask_keeping_cookies(
        self, method: str, path: str, headers: Mapping[str, str], body: str | None = None
    ) -> HttpReply:
        """Like `ask`, but keep the response's cookies for `call`, even if its status is an error."""
        reply = self._cutheal_send(method, path, {}, headers, body)
        if reply.cookies:
            self._keep_cookies(path, reply)
        return _require_ok(f"{method} {self.url}{path}", reply)

    def _cutheal_send(
        self,
        method: str,
        path: str,
        parameters: Mapping[str, Any],
        headers: Mapping[str, str],
        body: str | None,
    ) -> HttpReply:
        target = f"{path}?{urlencode(parameters, doseq=True)}" if parameters else path
        note_request()
        since_ns = monotonic_ns()
        try:
            response = self._pool.send(method, target, headers, body)
        except InvalidRequest as error:
            raise ValueError(f"{method} {path} was not sent: {error}") from None
        except (OSError, HTTPException) as error:
            self._record(since_ns, method, target, None)
            message = f"{method} {self.url}{target}: no answer: {str(error) or type(error).__name__}"
            raise Unreachable(message, is_definite=isinstance(error, NotConnected)) from None
        self._record(since_ns, method, target, response.status)
        note_response(method, path, response.status, response.headers)
        return response

    def get(self, path: str, **parameters: Any) -> lazy_types.Response:
        """Send a GET request. See `HttpClient` for the keywords, and `call` for the errors.

        Example:
            node.api.get("/messages", limit=10, timeout=1).json()
        """
        return self._call_with_keywords("GET", path, parameters)

    def put(self, path: str, body: str | bytes = b"", **parameters: Any) -> lazy_types.Response:
        """Send a PUT request with `body`, `data=` or `json=`. See `HttpClient` for the other keywords.

        Example:
            node.api.put("/keys/color", json="blue")
        """
        return self._call_with_keywords("PUT", path, parameters, body, parameters.pop("data", None))

    def post(self, path: str, body: str | bytes = b"", **parameters: Any) -> lazy_types.Response:
        """Send a POST request with `body`, `data=` or `json=`. See `HttpClient` for the other keywords.

        Example:
            node.api.post("/messages", json={"text": "hello"})
        """
        return self._call_with_keywords("POST", path, parameters, body, parameters.pop("data", None))

    def delete(self, path: str, **parameters: Any) -> lazy_types.Response:
        """Send a DELETE request. See `HttpClient` for the keywords, and `call` for the errors.

        Example:
            node.api.delete("/keys/color")
        """
        return self._call_with_keywords("DELETE", path, parameters)

    def call(
        self,
        method: str,
        path: str,
        parameters: dict[str, Any],
        body: str | bytes | Mapping[str, Any] = b"",
        headers: Mapping[str, str] | None = None,
        *,
        timeout_real_s: float | None = None,
    ) -> lazy_types.Response:
        """Send one request with query parameters, and return the response. Redirects are not followed.

        A mapping as `body` is sent as a form. `timeout_real_s` overrides the client's timeout this once,
        in wall-clock seconds.

        Example:
            node.api.call("GET", "/health", {}, timeout_real_s=1)

        Raises:
            ApiError: the status is 400 or above.
            Unreachable: the node did not respond.
            TypeError: the value of a query parameter is a mapping.
            ValueError: a header, the path or the timeout is invalid.
        """
        learn_from(f"{path} {parameters} {headers}")  # A response or a log may repeat a token.
        for name, value in parameters.items():
            if isinstance(value, Mapping):  # `requests` would silently send only its keys
                raise TypeError(
                    f"{method} {path}: the query parameter {name} must be a string or a number, got "
                    f"{value!r}; pass query parameters with params=, and a body with json="
                )
        if timeout_real_s is not None and not 0 < timeout_real_s < math.inf:
            raise ValueError(
                f"{method} {path}: expected a timeout above 0 seconds, got {timeout_real_s}; "
                "pass a query parameter of that name with params="
            )
        from requests import RequestException  # noqa: PLC0415 - the import takes 0.1 s

        note_request()
        since_ns = monotonic_ns()
        target = f"{path}?" if parameters else path
        try:
            response = self._session().request(
                method,
                self.url + path,
                params=parameters,
                data=body.encode() if isinstance(body, str) else body,  # urllib3 1 would use Latin-1.
                headers=headers,
                timeout=self._timeout_real_s if timeout_real_s is None else timeout_real_s,
                allow_redirects=False,
            )
        except RequestException as error:
            # An invalid header of the response has the same type, but comes with its request.
            if isinstance(error, ValueError) and error.request is None:
                raise ValueError(f"{method} {path} was not sent: {error}") from None
            self._record(since_ns, method, target, None)
            message = f"{method} {self.url}{path}: no answer: {error}"
            raise Unreachable(message, is_definite=_failed_to_connect(error)) from None
        self._record(since_ns, method, target, response.status_code)
        note_response(method, path, response.status_code, response.headers)
        if not response.ok:
            outcome = response.headers.get(OUTCOME_HEADER, "")
            raise ApiError(response.status_code, response.text.strip(), f"{method} {self.url}{path}", outcome)
        return response

    def _keep_cookies(self, path: str, reply: HttpReply) -> None:
        from urllib.request import Request  # noqa: PLC0415 - few stores set cookies
        from urllib.response import addinfourl  # noqa: PLC0415

        headers = HTTPMessage()
        for cookie in reply.cookies:
            headers["Set-Cookie"] = cookie
        response: Any = addinfourl(BytesIO(), headers, self.url + path)
        with response:
            self._session().cookies.extract_cookies(response, Request(self.url + path))

    def _record(self, since_ns: int, method: str, target: str, status: int | None) -> None:
        if self._own_requests is None:
            return
        path, has_query, _ = target.partition("?")
        request = f"{method} {path}?..." if has_query else f"{method} {path}"
        has_failed = status is None or status >= HTTPStatus.BAD_REQUEST
        self._own_requests.record(since_ns, request, str(status or "no response"), has_failed=has_failed)

    def _call_with_keywords(
        self, method: str, path: str, keywords: dict[str, Any], *bodies: Any
    ) -> lazy_types.Response:
        """Take the body, the headers and the timeout from the keywords, and send the rest as the query."""
        headers = _pop_option(keywords, "headers", Mapping) or {}
        timeout = _pop_option(keywords, "timeout", int | float)
        params = _pop_option(keywords, "params", Mapping) or {}
        given = [body for body in bodies if body]
        if (value := keywords.pop("json", None)) is not None:
            given.append(json.dumps(value))
            headers = {"Content-Type": "application/json", **headers}
        if len(given) > 1:
            raise TypeError(
                f"{method} {path}: expected only one of a body, data= and json=; "
                "pass a query parameter of such a name with params="
            )
        body = given[0] if given else b""
        return self.call(method, path, {**params, **keywords}, body, headers, timeout_real_s=timeout)

    def _session(self) -> lazy_types.Session:
        if self._requests_session is None:
            from requests import Session  # noqa: PLC0415

            self._requests_session = Session()
            self._requests_session.trust_env = False
        return self._requests_session


def _require_ok(request: str, reply: HttpReply) -> HttpReply:
    if not reply.is_ok:
        raise ApiError(
            reply.status, reply.text.strip(), request, reply.headers.get(OUTCOME_HEADER.lower(), "")
        )
    return reply


def _pop_option(keywords: dict[str, Any], name: str, kind: type | UnionType) -> Any:
    """Remove and return a keyword's value if it has this type. A string stays, as a query parameter."""
    value = keywords.get(name)
    if isinstance(value, kind):
        return keywords.pop(name)
    if isinstance(value, list | tuple):  # `requests` accepts pairs here, which must not end up in the URL
        expected = "a mapping" if kind is Mapping else "a number"
        raise TypeError(
            f"{name}=: expected {expected}, got a {type(value).__name__}; "
            f"pass a query parameter of that name with params={{{name!r}: ...}}"
        )
    return None


def _failed_to_connect(error: lazy_types.RequestException) -> bool:
    """Return whether the request failed before there was a connection to send it over."""
    from requests import ConnectTimeout  # noqa: PLC0415
    from urllib3.exceptions import NewConnectionError  # noqa: PLC0415

    cause = error.args[0] if error.args else None
    return isinstance(error, ConnectTimeout) or isinstance(getattr(cause, "reason", None), NewConnectionError)
