"""The routes of Toxiproxy's HTTP API.

Statuses, bodies and content types match Toxiproxy 2.12. A client's mistake gets a 4xx with a message, except
that an address that is invalid or in use gets a 500, as it does in Toxiproxy.
"""

import json
import posixpath
import re
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from secrets import token_hex
from typing import Annotated, Any, NoReturn
from urllib.parse import quote

import msgspec
from msgspec import Meta, Struct

from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.network.proxies.embedded import API_VERSION, BACKEND, ApiRefused
from cutheal.harness.network.proxies.embedded.addresses import BadAddress, listen_address, upstream_addresses
from cutheal.harness.network.proxies.embedded.http_codec import (
    TEXT_PLAIN,
    ApiRequest,
    ApiResponse,
)
from cutheal.harness.network.proxies.embedded.proxy import Proxy
from cutheal.harness.network.proxies.embedded.toxics import TOXIC_TYPES, ToxicConfig, check_attributes

JSON = "application/json"

FLOAT32_MAX = 3.4028234663852886e38
Float32 = Annotated[float, Meta(ge=-FLOAT32_MAX, le=FLOAT32_MAX)]
Int64 = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]

_SURROGATE = re.compile("[\ud800-\udfff]")
"""JSON can contain an unpaired surrogate, but UTF-8 cannot encode one."""


PathNames = Mapping[str, str]
"""The names of the `proxy` and the `toxic` in a request's path, as far as it has them."""

Handler = Callable[[bytes, PathNames], ApiResponse]


class BadBody(ApiRefused):
    """The body is not valid JSON, or a field has the wrong type."""


class NotFound(ApiRefused):
    """The path names a proxy or a toxic that does not exist."""

    status = 404


class NameTaken(ApiRefused):
    """A proxy, or a toxic of the same proxy, already has this name."""

    status = 409


class ProxyBody(Struct):
    """The fields of a proxy in a request. None means that the field was omitted."""

    name: str = ""
    listen: str | None = None
    upstream: str | None = None
    enabled: bool | None = None


class ToxicUpdate(Struct):
    """The fields of a toxic that a request may change."""

    attributes: dict[str, object] = {}
    toxicity: Float32 | None = None


class ToxicBody(ToxicUpdate):
    """The fields of a new toxic in a request."""

    name: str = ""
    type: str = ""
    stream: str = "downstream"


class Routes:
    """Owns the proxies, and routes requests to the handlers that act on them."""

    def __init__(self, loop: EventLoop, seed: int) -> None:
        self._loop = loop
        self._seed = seed
        self._proxies: dict[str, Proxy] = {}
        proxy = "/proxies/(?P<proxy>[^/]+)"
        toxic = "/toxics/(?P<toxic>[^/]+)"
        self._routes: Mapping[str, Mapping[str, Handler]] = {
            "/version": {"GET": self._version},
            "/reset": {"POST": self._reset},
            "/populate": {"POST": self._populate},
            "/proxies": {"GET": self._list, "POST": self._create},
            proxy: {"GET": self._show, "POST": self._update, "PATCH": self._update, "DELETE": self._delete},
            f"{proxy}/toxics": {"GET": self._list_toxics, "POST": self._add_toxic},
            proxy + toxic: {
                "GET": self._show_toxic,
                "POST": self._update_toxic,
                "PATCH": self._update_toxic,
                "DELETE": self._remove_toxic,
            },
        }

    def handle(self, request: ApiRequest) -> ApiResponse:
        """Execute a request and return its response."""
        normalized = posixpath.normpath("/" + request.path.lstrip("/"))
        if normalized != (request.path.rstrip("/") or "/"):
            # An example is `//proxies`, from a base URL with a trailing slash.
            return ApiResponse(301, headers=(("Location", quote(normalized)),))
        for path, handlers in self._routes.items():
            if found := re.fullmatch(path, request.path):
                if request.method not in handlers:
                    return ApiResponse(405)
                response = self._run_handler(handlers[request.method], request, found.groupdict())
                return response._replace(headers=(("X-Toxiproxy-Request-Id", token_hex(8)),))
        return ApiResponse(404, b"404 page not found\n", TEXT_PLAIN)

    def close(self) -> None:
        """Stop every proxy."""
        for proxy in self._proxies.values():
            proxy.stop()

    def _run_handler(self, handler: Handler, request: ApiRequest, names: PathNames) -> ApiResponse:
        if request.user_agent.startswith("Mozilla/"):
            # Like Toxiproxy, keep web pages from changing proxies (CSRF).
            return ApiResponse(403, b"User agent not allowed\n", TEXT_PLAIN)
        try:
            return handler(request.body, names)
        except ApiRefused as refused:
            error = _json(refused.status, {"error": str(refused), "status": refused.status})
            return error._replace(body=error.body + b"\n", content_type=TEXT_PLAIN)

    def _version(self, _body: bytes, _names: PathNames) -> ApiResponse:
        response = _json(200, {"version": API_VERSION, "backend": BACKEND})
        return response._replace(body=response.body + b"\n", content_type=f"{JSON};charset=utf-8")

    def _reset(self, _body: bytes, _names: PathNames) -> ApiResponse:
        for proxy in self._proxies.values():
            proxy.start()
            for config in proxy.toxics:
                proxy.remove_toxic(config)
        return ApiResponse(204)

    def _list(self, _body: bytes, _names: PathNames) -> ApiResponse:
        return _json(200, {name: self._proxies[name].as_json() for name in sorted(self._proxies)})

    def _create(self, body: bytes, _names: PathNames) -> ApiResponse:
        fields = _parse_body(body, ProxyBody)
        proxy = self._new_proxy(fields)
        if proxy.name in self._proxies:
            raise NameTaken("proxy already exists")
        return _json(201, self._add_or_replace(proxy, fields).as_json())

    def _populate(self, body: bytes, _names: PathNames) -> ApiResponse:
        created: list[Proxy] = []
        status = 201
        error: dict[str, object] = {}
        try:
            fields = [entry or ProxyBody() for entry in _parse_body(body, list[ProxyBody | None])]
            proxies = [
                self._new_proxy(entry, f" at proxy {number}") for number, entry in enumerate(fields, 1)
            ]
            for proxy, entry in zip(proxies, fields, strict=True):
                created.append(self._add_or_replace(proxy, entry))
        except ApiRefused as refused:
            status, error = refused.status, {"error": str(refused), "status": refused.status}
        return _json(status, error | {"proxies": [proxy.as_json() for proxy in created] or None})

    def _show(self, _body: bytes, names: PathNames) -> ApiResponse:
        proxy = self._find_proxy(names)
        return _json(200, proxy.as_json())

    def _update(self, body: bytes, names: PathNames) -> ApiResponse:
        proxy = self._find_proxy(names)
        fields = _parse_body(body, ProxyBody)
        listen = proxy.listen if fields.listen is None else fields.listen
        upstream = proxy.upstream if fields.upstream is None else fields.upstream
        _check_loopback(listen, upstream)
        proxy.update(listen, upstream, enabled=proxy.enabled if fields.enabled is None else fields.enabled)
        return _json(200, proxy.as_json())

    def _delete(self, _body: bytes, names: PathNames) -> ApiResponse:
        proxy = self._find_proxy(names)
        self._proxies.pop(proxy.name).stop()
        return ApiResponse(204)

    def _list_toxics(self, _body: bytes, names: PathNames) -> ApiResponse:
        proxy = self._find_proxy(names)
        return _json(200, proxy.toxics)

    def _add_toxic(self, body: bytes, names: PathNames) -> ApiResponse:
        proxy = self._find_proxy(names)
        config = _new_toxic(_parse_body(body, ToxicBody), {config.name for config in proxy.toxics})
        proxy.add_toxic(config)
        return _json(200, config)

    def _show_toxic(self, _body: bytes, names: PathNames) -> ApiResponse:
        _, config = self._find_toxic(names)
        return _json(200, config)

    def _update_toxic(self, body: bytes, names: PathNames) -> ApiResponse:
        proxy, config = self._find_toxic(names)
        _apply_update(config, _parse_body(body, ToxicUpdate))
        proxy.update_toxic(config)
        return _json(200, config)

    def _remove_toxic(self, _body: bytes, names: PathNames) -> ApiResponse:
        proxy, config = self._find_toxic(names)
        proxy.remove_toxic(config)
        return ApiResponse(204)

    def _find_proxy(self, names: PathNames) -> Proxy:
        return _look_up(self._proxies, names["proxy"], "proxy")

    def _find_toxic(self, names: PathNames) -> tuple[Proxy, ToxicConfig]:
        proxy = self._find_proxy(names)
        toxics = {config.name: config for config in proxy.toxics}
        return proxy, _look_up(toxics, names["toxic"], "toxic")

    def _new_proxy(self, fields: ProxyBody, where: str = "") -> Proxy:
        """Validate the fields, and return a proxy that is not yet started."""
        for field in ("name", "upstream"):
            if not getattr(fields, field):
                raise ApiRefused(f"missing required field: {field}{where}")
        listen, upstream = fields.listen or "", fields.upstream or ""
        _check_loopback(listen, upstream)
        return Proxy(self._loop, self._seed, fields.name, listen, upstream)

    def _add_or_replace(self, proxy: Proxy, fields: ProxyBody) -> Proxy:
        existing = self._proxies.get(proxy.name)
        if existing is not None:
            if not existing.differs(proxy.listen, proxy.upstream):
                return existing
            existing.stop()
        if fields.enabled is not False:
            proxy.start()
        self._proxies[proxy.name] = proxy
        return proxy


def _look_up[T](items: Mapping[str, T], name: str, noun: str) -> T:
    if name not in items:
        raise NotFound(f"{noun} not found")
    return items[name]


def _check_loopback(listen: str, upstream: str) -> None:
    """Reject addresses of other machines. As in Toxiproxy, invalid syntax fails only on use."""
    with suppress(BadAddress):
        listen_address(listen)
    with suppress(BadAddress):
        upstream_addresses(upstream)


def _new_toxic(fields: ToxicBody, taken: Container[str]) -> ToxicConfig:
    if fields.stream.lower() not in ("upstream", "downstream"):
        raise ApiRefused("stream was invalid, can be either upstream or downstream")
    if fields.type not in TOXIC_TYPES:
        raise ApiRefused("invalid toxic type")
    name = fields.name or f"{fields.type}_{fields.stream}"
    if name in taken:
        raise NameTaken("toxic already exists")
    zeros = dict.fromkeys(TOXIC_TYPES[fields.type].attributes, 0)
    config = ToxicConfig(name=name, type=fields.type, stream=fields.stream, toxicity=1.0, attributes=zeros)
    _apply_update(config, fields)
    return config


def _apply_update(config: ToxicConfig, update: ToxicUpdate) -> None:
    """Apply an update atomically. Attributes that the type does not have are ignored."""
    known = {name: value for name, value in update.attributes.items() if name in config.attributes}
    changed = {name: _convert(value, Int64, f"{name}: ") for name, value in known.items()}
    check_attributes(config.type, config.attributes | changed)
    config.attributes.update(changed)  # in place, because running toxics share the mapping
    if update.toxicity is not None:
        config.toxicity = update.toxicity


def _parse_body[T](body: bytes, type_: type[T]) -> T:
    """Parse JSON as Go does: `null` sets no fields, and anything after the first value is ignored."""
    try:
        value, _ = _DECODER.raw_decode(body.decode("utf-8", "replace").lstrip(" \t\r\n"))
    except (ValueError, RecursionError) as error:
        raise BadBody(f"bad request body: {error}") from error
    return type_() if value is None else _convert(value, type_)


def _convert(value: object, type_: Any, name: str = "") -> Any:
    try:
        return msgspec.convert(value, type_)
    except msgspec.ValidationError as error:
        raise BadBody(f"bad request body: {name}{error}") from error


def _go_style_object(pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object as Go reads it: keys are case-insensitive, and null values are omitted."""
    return {
        key.casefold(): _SURROGATE.sub("\ufffd", value) if isinstance(value, str) else value
        for key, value in pairs
        if value is not None
    }


def _refuse_constant(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not valid JSON")


_DECODER = json.JSONDecoder(object_pairs_hook=_go_style_object, parse_constant=_refuse_constant)


def _json(status: int, value: object) -> ApiResponse:
    body = msgspec.json.encode(value)
    for character in (b"<", b">", b"&"):  # Go's encoder escapes these for HTML safety
        body = body.replace(character, b"\\u%04x" % ord(character))
    return ApiResponse(status, body, JSON)
