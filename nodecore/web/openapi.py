"""The OpenAPI 3.1 document of a node, made of its table of routes: what `GET /openapi.json` answers.

Invariant: it has one operation for each route, says of it what its handler's docstring says, and names every
status that can be answered; a value that fits its schema is taken. What Nacos' leniency takes beside these is
not described.
"""

import inspect
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Any, get_args

import msgspec

from cutheal.nodecore.runtime.wire.members import NS
from cutheal.nodecore.runtime.wire.parameters import FIELDS
from cutheal.nodecore.web.application import Route
from cutheal.nodecore.web.routes import IPV4, NAME, OK, ROUTES, WORD, text

Schema = Mapping[str, Any]

_HOST = r"[0-9.]*[A-Za-z:_-][0-9A-Za-z.:_-]*"


def _json(description: str, *examples: str) -> dict[str, Any]:
    said = {"type": "string", "contentMediaType": "application/json"}
    return {**said, "enum": list(examples), "description": description}


_FLAG: Schema = {"type": "boolean"}
_ANY_TEXT: Schema = {"type": "string"}
_COUNT: Schema = {"type": "integer", "minimum": 1, "maximum": 999_999_999}
_PORT: Schema = {"type": "integer", "minimum": 0, "maximum": 65535}

SCHEMAS: Mapping[str, Schema] = {
    "namespaceId": text(WORD),
    "serviceName": {**text(f"(?:{NAME}@@)?{NAME}"), "description": "bare, or group@@name"},
    "groupName": text(NAME),
    "clusterName": text("[0-9a-zA-Z-]+"),
    "ip": text(f"{IPV4}|{_HOST}"),
    **dict.fromkeys(("port", "checkPort"), _PORT),
    "weight": {"type": "number", "minimum": 0, "maximum": 10000},
    **dict.fromkeys(("healthy", "enabled", "healthyOnly", "isCheck", "useInstancePort4Check"), _FLAG),
    **dict.fromkeys(("responsibleOnly", "hasIpCount"), _FLAG),
    "ephemeral": {"enum": [True], "description": "false, a persistent instance, needs CP: 501 without"},
    "consistency": {
        "enum": ["linearizable", "stale"],
        "description": "of persistent data: linearizable (default) goes through the log of CP, stale is what "
        "this node has applied; lists are always stale",
    },
    "healthChecker": {
        "type": "string",
        "enum": ["TCP", "NONE", '{"type":"HTTP","path":"/health","headers":"","expectedResponseCode":200}'],
        "description": "a JSON object or a type: TCP, HTTP, MYSQL (with user, pwd, cmd), NONE; examples",
    },
    "debug": {**_FLAG, "description": "true: on this node alone"},
    "protectThreshold": {"type": "number", "minimum": 0, "maximum": 1},
    "metadata": text(f"{WORD}={WORD}(?:,{WORD}={WORD})*") | {"description": "`k=v,k=v` or a JSON object"},
    "clusters": {**text("[0-9a-zA-Z-]+(?:,[0-9a-zA-Z-]+)*"), "description": "none: all"},
    "udpPort": {**_PORT, "description": "where to be pushed what changes; 0: nowhere"},
    "clientIP": text(IPV4),
    "app": text(WORD),
    "beat": _json(
        "a full beat: the instance as a JSON object; these are examples",
        '{"ip":"10.0.0.1","port":8080}',
        '{"ip":"10.0.0.1","port":8080,"cluster":"c1","weight":2.0,"ephemeral":true,"metadata":{"k":"v"}}',
    ),
    "consistencyType": {"enum": ["ephemeral", "persist"]},
    "instances": _json(
        "a JSON list of objects with ip, port and clusterName; these are examples",
        *('[{"ip":"10.0.0.1","port":8080}]', "[]"),
    ),
    "selector": {"enum": ["none", '{"type":"none"}']},
    **dict.fromkeys(("pageNo", "pageSize"), _COUNT),
    **dict.fromkeys(("expr", "serviceNameParam", "groupNameParam", "instance", "keyword"), _ANY_TEXT),
    "key": {**text(f"{WORD}##{NAME}@@{NAME}"), "description": "namespace##group@@name"},
    "withInstances": {**_FLAG, "default": True},
    "entry": {"enum": ["lightBeatEnabled", "pushEnabled", "check"]},
    "value": {"enum": ["true", "false"]},
    "source": text(r"[0-9.]{1,40}:[0-9]{1,5}"),
    "data": {**_FLAG, "description": "false: without services, persistent instances and digest"},
    "id": text("[A-Za-z0-9._-]+", 128),
}
"""What a parameter may be; one name means the same everywhere."""

_TEXT = "text/plain"
_JSON = "application/json"
_TITLE = "nodecore, a service registry with the API of Nacos 1.4"
_DESCRIPTION = (
    "Parameters may stand in the query or in a form body; the query wins. "
    "Calls between members need the cluster's identity header where one is configured."
)


def document() -> dict[str, Any]:
    """Return the document."""
    paths: dict[str, dict[str, Any]] = {}
    for (method, path), route in ROUTES.items():
        paths.setdefault(path, {})[method.lower()] = _operation(method, path, route)
    routes = [ROUTES[asked] for asked in sorted(ROUTES, key=lambda asked: asked[1].startswith(NS))]
    kinds = [kind for route in routes for kind in (route.body, route.answer)]  # those of naming come last
    return {
        "openapi": "3.1.0",
        "info": {"title": _TITLE, "version": "1.4", "description": _DESCRIPTION},
        "paths": paths,
        "components": {"schemas": _schemas(kinds)[1]},
    }


def parameters_of(route: Route) -> dict[str, bool]:
    """Return whether each parameter is required: first those that are, then in the order of `SCHEMAS`."""
    fields = {name for kind in get_args(route.says) or (route.says,) for name in kind.__struct_fields__}
    said = {FIELDS[name].names[0]: FIELDS[name].required for name in fields if name in FIELDS}
    said |= {"groupName": False} if "service" in fields else {}
    said |= dict.fromkeys(route.optional.split(), False) | dict.fromkeys(route.required.split(), True)
    order = [*SCHEMAS]
    return dict(sorted(said.items(), key=lambda entry: (not entry[1], order.index(entry[0]))))


def _operation(method: str, path: str, route: Route) -> dict[str, Any]:
    doc = inspect.getdoc(route.handler) or ""
    parameters = parameters_of(route)
    statuses = {*route.refusals, *((403,) if route.api in ("client", "peer") else ())}
    statuses |= {400, 413} if parameters or route.body is not None else set()
    statuses |= {503} if route.asks_core else set()
    done = {"description": "done, or what was asked for", "content": _content(route.answer)}
    operation: dict[str, Any] = {
        "operationId": f"{method.lower()} {path}",
        "tags": [route.api],
        "summary": doc.partition("\n")[0].rpartition(f"{method} ")[2],
        "parameters": [
            {"name": parameter, "in": "query", "required": required, "schema": SCHEMAS[parameter]}
            for parameter, required in parameters.items()
        ],
        "responses": {"200": done} | {str(status): _refusal(status) for status in sorted(statuses)},
    }
    if route.body is not None:
        operation["requestBody"] = {"required": True, "content": _content(route.body)}
    return operation


def _content(kind: Any) -> dict[str, Any]:
    return {_TEXT if kind in (OK, str) else _JSON: {"schema": _schemas([kind])[0][0]}}


def _schemas(kinds: Iterable[Any]) -> tuple[tuple[dict[str, Any], ...], dict[str, Any]]:
    """Return the schemas of types, and by name those of the structures in them."""
    return msgspec.json.schema_components(kinds, ref_template="#/components/schemas/{name}")


def _refusal(status: int) -> dict[str, Any]:
    said = {_TEXT: {"schema": {"type": "string"}}}
    if status == HTTPStatus.SERVICE_UNAVAILABLE:
        said[_JSON] = {"schema": {"type": "object"}}
    return {"description": _REASONS[status], "content": said}


_REASONS = {
    400: "the request makes no sense; the sentence says why",
    403: "not the identity of a member",
    404: "there is no such thing here",
    409: "not now; the sentence says why",
    413: "the body is too large",
    501: "it needs CP, which this node has not",
    503: "not loaded yet, switched off, too busy, or the responsible node did not answer",
}
