"""A client for Toxiproxy's HTTP API that pipelines requests over one keep-alive connection.

A cut needs dozens of requests, so a batch is written in one go and the responses are read in order. No HTTP
library does that; `cutheal bench libraries` compares it with `http.client`. Unlike toxiproxy-python, this
client raises for every status other than 2xx and times out after 2 s. No exception, not even a
KeyboardInterrupt, leaves an unread response on the connection.
"""

import json
import socket
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field
from http import HTTPStatus
from threading import RLock
from typing import Any

import msgspec
from msgspec import Struct

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.http.wire import ResponseReader, http_request, is_idle
from cutheal.outcomes.errors import CuthealError

CALL_TIMEOUT_S = 2.0

PIPELINE_DEPTH = 64
"""The number of requests in flight. Their responses must fit in the socket buffers, or both sides block."""

CLOSING_REQUEST = http_request("GET", "/version", extra_headers="Connection: close\r\n")

TOXIPROXY_HANG_HINT = (
    "; Toxiproxy 2.12 can hang when a client closes its connection during a cut or a heal, or when the "
    "server behind a link stops accepting connections: use --cutheal-links embedded to avoid this"
)


class LinkServerDied(CuthealError):
    """The proxy backend, or another process that carries traffic between nodes, stopped responding.

    The test that notices it gets an error. The session replaces the backend for the next test.

    Example:
        with pytest.raises(LinkServerDied):
            cluster.isolate("s1")  # after Toxiproxy was killed
    """


class LinkServerRefused(CuthealError):
    """The proxy backend rejected a request. `error` is the backend's own message."""

    def __init__(self, call: str, status: int, error: str) -> None:
        super().__init__(call, status, error)
        self.call = call
        self.status = status
        self.error = error

    def __str__(self) -> str:
        return f"the proxy backend responded with {self.status} to {self.call}: {self.error}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Toxic:
    """A toxic, as the API represents it."""

    name: str
    type: str
    stream: str
    toxicity: float = 1.0
    attributes: Mapping[str, object] = field(default_factory=dict, hash=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Proxy:
    """A proxy, as the API represents it."""

    name: str
    listen: str
    upstream: str
    enabled: bool
    toxics: tuple[Toxic, ...] = ()


class ApiCall(Struct, frozen=True):
    """One request to the API. `body` is sent as JSON."""

    method: str
    path: str
    body: object = None

    def __str__(self) -> str:
        return f"{self.method} {self.path}"

    def encode(self, host: str) -> bytes:
        """Return the bytes of the HTTP request."""
        body = b"" if self.body is None else msgspec.json.encode(self.body)
        return http_request(self.method, self.path, body, host)


LIST_PROXIES = ApiCall("GET", "/proxies")

RESET_ALL = ApiCall("POST", "/reset")
"""Removes every toxic on the backend and enables every proxy."""


def add_toxic(proxy: str, toxic: Toxic) -> ApiCall:
    """Return the call that adds a toxic to a proxy."""
    return ApiCall("POST", f"/proxies/{proxy}/toxics", asdict(toxic))


def update_toxic(proxy: str, toxic: Toxic) -> ApiCall:
    """Return the call that sets the attributes and the toxicity of the toxic with this name.

    Omitted attributes keep their values. No connection is closed and no queued data is lost, but each
    connection samples again whether the toxic applies to it.
    """
    body = {"toxicity": toxic.toxicity, "attributes": toxic.attributes}
    return ApiCall("PATCH", f"/proxies/{proxy}/toxics/{toxic.name}", body)


def remove_toxic(proxy: str, name: str) -> ApiCall:
    """Return the call that removes a toxic. Removing a `timeout` toxic closes the proxy's connections."""
    return ApiCall("DELETE", f"/proxies/{proxy}/toxics/{name}")


def set_enabled(proxy: str, *, enabled: bool) -> ApiCall:
    """Return the call that enables a proxy, or disables it and closes its connections."""
    return ApiCall("PATCH", f"/proxies/{proxy}", {"enabled": enabled})


def delete_proxy(name: str) -> ApiCall:
    """Return the call that deletes a proxy, along with its connections and toxics."""
    return ApiCall("DELETE", f"/proxies/{name}")


def parse_proxies(response: object) -> dict[str, Proxy]:
    """Return the proxies by name, given the response to `LIST_PROXIES`."""
    return msgspec.convert(_require_object(response), dict[str, Proxy])


class ToxiproxyApi:
    """A thread-safe client for the proxy backend at "127.0.0.1:PORT". Batches run one at a time.

    Every method that sends a request raises `LinkServerDied` if there is no valid HTTP response, and
    `LinkServerRefused` if the status is not a 2xx.
    """

    def __init__(self, api_address: str) -> None:
        self.api_address = api_address
        self._description = f"the proxy backend at {api_address}"
        self._version_info: dict[str, Any] = {}
        self._lock = RLock()
        self._reader: ResponseReader | None = None

    @property
    def version(self) -> str:
        """The version that the backend reports. It is requested only once."""
        return str(self._get_version_info()["version"])

    @property
    def backend(self) -> str:
        """`toxiproxy`, or the name that another implementation of the API reports."""
        return str(self._get_version_info().get("backend", "toxiproxy"))

    def proxies(self) -> dict[str, Proxy]:
        """Return all proxies on the backend by name."""
        return parse_proxies(self.call(LIST_PROXIES))

    def populate(self, proxies: Sequence[Proxy]) -> dict[str, Proxy]:
        """Create proxies without toxics, and return them as created.

        If one fails, for example because its port is in use, those before it in the list still exist.
        """
        response = _require_object(self.call(ApiCall("POST", "/populate", proxies)))
        created = msgspec.convert(response["proxies"] or (), list[Proxy])
        return {proxy.name: proxy for proxy in created}

    def call(self, call: ApiCall) -> object:
        """Send one request and return the parsed JSON of its response."""
        return self.batch([call])[0]

    def batch(self, calls: Sequence[ApiCall]) -> list[object]:
        """Pipeline requests and return their responses. If one is rejected, later ones may still have run."""
        responses: list[object] = []
        with self._lock:
            for start in range(0, len(calls), PIPELINE_DEPTH):
                responses += self._pipeline(calls[start : start + PIPELINE_DEPTH])
        return responses

    def close(self) -> None:
        """Close the connection. The next request opens a new one."""
        if self._reader is not None:
            self._reader.connection.close()
        self._reader = None

    def _get_version_info(self) -> dict[str, Any]:
        if not self._version_info:
            self._version_info = _require_object(self.call(ApiCall("GET", "/version")))
        return self._version_info

    def _pipeline(self, calls: Sequence[ApiCall]) -> list[object]:
        requests = b"".join(call.encode(self.api_address) for call in calls)
        responses: list[tuple[int, bytes]] = []
        try:
            reader = self._connect()
            reader.connection.sendall(requests)
            while len(responses) < len(calls):
                responses.append(reader.read())
        except (OSError, ValueError) as error:
            self.close()
            raise self._no_response(calls[len(responses)], error) from error
        except BaseException:
            # On Ctrl-C or a test timeout, the next batch must not receive the outstanding responses.
            self._drain_and_close()
            raise
        return [self._decode(call, *response) for call, response in zip(calls, responses, strict=True)]

    def _no_response(self, call: ApiCall, error: Exception) -> LinkServerDied:
        reason = str(error) or repr(error)
        is_toxiproxy = self._version_info.get("backend", "toxiproxy") == "toxiproxy"
        if isinstance(error, TimeoutError) and is_toxiproxy:
            reason += TOXIPROXY_HANG_HINT
        return LinkServerDied(f"{self._description} did not respond to {call}: {reason}")

    def _connect(self) -> ResponseReader:
        if self._reader is None or not is_idle(self._reader.connection):
            self.close()  # the backend closes idle connections after 60 s
            connection = socket.create_connection(socket_address(self.api_address), CALL_TIMEOUT_S)
            self._reader = ResponseReader(connection)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self._reader

    def _drain_and_close(self) -> None:
        """Wait until the backend has executed every request that was sent, and close the connection.

        Toxiproxy keeps executing requests after their connection has closed, so they would race with the next
        batch. It executes them in order, so they are all done when it honors a final `Connection: close`.
        """
        with closing(self), suppress(OSError):
            if self._reader is not None:
                self._reader.connection.sendall(CLOSING_REQUEST)
                self._reader.drain()

    def _decode(self, call: ApiCall, status: int, body: bytes) -> object:
        if status == HTTPStatus.SERVICE_UNAVAILABLE:
            # This is Toxiproxy's own timeout. The body is HTML, and the request may still take effect.
            self.close()
            raise LinkServerDied(f"{self._description} timed out on {call} after 25 s")
        if not 200 <= status < 300:
            raise LinkServerRefused(str(call), status, _error_message(body))
        try:
            return msgspec.json.decode(body) if body else None
        except msgspec.DecodeError:
            raise LinkServerDied(f"{self._description} did not respond to {call} with JSON") from None


def _require_object(response: object) -> dict[str, Any]:
    if not isinstance(response, dict):
        raise LinkServerDied(f"expected a JSON object from the proxy backend, got {response!r}")
    return response


def _error_message(body: bytes) -> str:
    text = body.decode("utf-8", "replace").strip()
    try:
        return str(json.loads(text)["error"])
    except ValueError, KeyError, TypeError:
        return text or "(empty body)"
