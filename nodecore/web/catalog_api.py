"""The handlers that browse the services on this node, as the Nacos console does. They sort by name."""

from collections.abc import Sequence

from cutheal.nodecore.core.model import operations
from cutheal.nodecore.core.model.datum_keys import bare_name, group_of
from cutheal.nodecore.core.model.operations import ServiceView
from cutheal.nodecore.core.model.records import DEFAULT_GROUP
from cutheal.nodecore.errors import BadRequest, NotFound
from cutheal.nodecore.runtime.wire import naming_json, parameters
from cutheal.nodecore.runtime.wire.http_messages import HttpResponse, json_response
from cutheal.nodecore.runtime.wire.instance_formats import datum_instance_body
from cutheal.nodecore.runtime.wire.json_codec import wall_clock_ms
from cutheal.nodecore.runtime.wire.parameter_binding import PARAMETER_BY_FIELD
from cutheal.nodecore.runtime.wire.parameters import Parameters
from cutheal.nodecore.web.admin_calls import run_query
from cutheal.nodecore.web.wsgi_request import Request

_read_namespace = PARAMETER_BY_FIELD["namespace"].read
_read_cluster = PARAMETER_BY_FIELD["cluster"].read


def service_list(request: Request) -> HttpResponse:
    """Return one page of the service names in a group. `groupName=*` selects all groups."""
    params = request.parameters()
    page = _parse_page(params)
    group = parameters.optional(params, "groupName", DEFAULT_GROUP)
    views = _find_services(request, _read_namespace(params))
    names = [bare_name(view.service.name) for view in views if group in ("*", group_of(view.service.name))]
    return json_response({"doms": names[page], "count": len(names)})


def service_names(request: Request) -> HttpResponse:
    """Return service names by namespace. `expr` filters by a substring of `group@@service`."""
    params = request.parameters()
    namespace = _read_namespace(params) if parameters.optional(params, "namespaceId") else None
    substring = parameters.optional(params, "expr")
    owned_only = parameters.flag(params, "responsibleOnly", default=False)
    by_namespace: dict[str, list[str]] = {} if namespace is None else {namespace: []}
    for view in _find_services(request, namespace):
        if substring in view.service.name and (view.responsible or not owned_only):
            names = by_namespace.setdefault(view.service.namespace, [])
            name = bare_name(view.service.name)
            if name not in names:  # Several groups can have a service of this name.
                names.append(name)
    return json_response({"services": by_namespace, "count": sum(map(len, by_namespace.values()))})


def service_checksum(request: Request) -> HttpResponse:
    """Return the checksum of a service's instance list, which Distro's verify task compares."""
    return json_response({"checksum": _requested_service(request, request.parameters()).checksum})


def instance_statuses(request: Request) -> HttpResponse:
    """Return the health of each instance of the service `key`, given as `namespace##group@@service`."""
    key = parameters.required(request.parameters(), "key")
    namespace, separator, service = key.partition("##")
    if not separator:
        raise BadRequest(f"key: expected namespace##group@@service, got {key[:80]!r}")
    view = _get_service(request, namespace, parameters.validate_service(service))
    statuses = [
        f"{instance.ip}:{instance.port}_{str(instance.healthy).lower()}" for instance in view.instances
    ]
    return json_response({"ips": statuses})


def catalog_services(request: Request) -> HttpResponse:
    """Return one page of services with their instances, or only summaries if `withInstances=false`."""
    params = request.parameters()
    page = _parse_page(params)
    with_instances = parameters.flag(params, "withInstances", default=True)
    views = _filter_services(_find_services(request, _read_namespace(params)), params)
    if with_instances:
        return json_response([naming_json.catalog_detail(view) for view in views[page]])
    summaries = [naming_json.catalog_summary(view) for view in views[page]]
    return json_response({"serviceList": summaries, "count": len(views)})


def catalog_service(request: Request) -> HttpResponse:
    """Return a service and its clusters."""
    view = _requested_service(request, request.parameters())
    return json_response(naming_json.catalog_service_body(view))


def catalog_instances(request: Request) -> HttpResponse:
    """Return one page of the instances in a cluster, including disabled and unhealthy ones."""
    params = request.parameters()
    cluster = _read_cluster(params)
    page = _parse_page(params)
    view = _requested_service(request, params)
    instances = [instance for instance in view.instances if instance.cluster == cluster]
    now_ms = wall_clock_ms()
    bodies = [datum_instance_body(instance, now_ms) for instance in instances[page]]
    return json_response({"list": bodies, "count": len(instances)})


def _find_services(
    request: Request, namespace: str | None, service: str | None = None
) -> Sequence[ServiceView]:
    operation = operations.ReadServices(namespace=namespace, service=service)
    return run_query(request, operation, operations.ServicesAnswer).services


def _get_service(request: Request, namespace: str, service: str) -> ServiceView:
    views = _find_services(request, namespace, service)
    if not views:
        raise NotFound(f"service {service} is not found!")  # This is Nacos' wording.
    return views[0]


def _requested_service(request: Request, params: Parameters) -> ServiceView:
    return _get_service(request, _read_namespace(params), parameters.grouped_service(params))


def _parse_page(params: Parameters) -> slice:
    """Return the slice that `pageNo` and `pageSize` select. Pages are numbered from 1."""
    number = _parse_positive_integer(params, "pageNo")
    size = _parse_positive_integer(params, "pageSize")
    return slice((number - 1) * size, number * size)


def _parse_positive_integer(params: Parameters, name: str) -> int:
    text = parameters.required(params, name)
    if not (text.isascii() and text.isdigit() and len(text) <= 9 and int(text) > 0):
        raise BadRequest(f"{name}: expected an integer of at least 1, got {text[:80]!r}")
    return int(text)


def _filter_services(views: Sequence[ServiceView], params: Parameters) -> Sequence[ServiceView]:
    """Apply the search fields of the console."""
    name_substring = parameters.optional(params, "serviceNameParam")
    group_substring = parameters.optional(params, "groupNameParam")
    address = parameters.optional(params, "instance")
    hide_empty = parameters.flag(params, "hasIpCount", default=False)
    return [
        view
        for view in views
        if name_substring in bare_name(view.service.name)
        and group_substring in group_of(view.service.name)
        and (not address or _has_instance_at(view, address))
        and (view.instances or not hide_empty)
    ]


def _has_instance_at(view: ServiceView, address: str) -> bool:
    return any(address in (instance.ip, f"{instance.ip}:{instance.port}") for instance in view.instances)
