"""The table of all routes of a node.

The paths are those of Nacos, except for `distro/digest`, `health/instances` and the observer routes.
"""

import functools
from collections.abc import Mapping

from msgspec.structs import replace

from cutheal.nodecore.core.model import messages, operations, records
from cutheal.nodecore.runtime.wire import bodies
from cutheal.nodecore.runtime.wire.http_messages import HttpResponse, json_response
from cutheal.nodecore.runtime.wire.json_codec import encode_json
from cutheal.nodecore.runtime.wire.nacos_constants import CLUSTER_PREFIX, NAMING_PREFIX
from cutheal.nodecore.web import catalog_api, client_api, observer_api, operator_api, peer_api
from cutheal.nodecore.web.api_schemas import DatumMap, DialMap, HealthMap, NonEmptyDatumMap
from cutheal.nodecore.web.openapi import build_document
from cutheal.nodecore.web.route_spec import OK, Api, Route, RouteTable
from cutheal.nodecore.web.wsgi_request import Request


def openapi_document(_request: Request) -> HttpResponse:
    """Return the OpenAPI document that describes all routes."""
    return json_response(_encoded_document())


@functools.cache
def _encoded_document() -> bytes:
    return encode_json(build_document(ROUTES))


_PAGE = ("pageNo", "pageSize")
_SERVICE_NAME = (operations.ReadServices,)  # This binds namespaceId, groupName and serviceName.
_SERVICE = (operations.ReadServices, records.Service)

_REGISTER = Route(
    client_api.register_instance,
    binds=(operations.RegisterInstance, records.Instance),
    response_type=OK,
    errors=(501,),
    inline=True,
)
_SET_HEALTH = Route(
    client_api.set_health,
    binds=(operations.SetHealth,),
    required=("healthy",),
    response_type=OK,
    errors=(404,),
)
_UPDATE_METADATA = Route(
    client_api.update_metadata,
    binds=_SERVICE_NAME,
    required=("metadata",),
    optional=("consistencyType", "instances"),
    errors=(404,),
)

_CLIENT_ROUTES = {
    "POST /instance": _REGISTER,
    "PUT /instance": _REGISTER,
    "PATCH /instance": replace(_REGISTER, handler=client_api.patch_instance),
    "DELETE /instance": Route(
        client_api.deregister_instance,
        binds=(operations.DeregisterInstance,),
        response_type=OK,
        errors=(501,),
        inline=True,
    ),
    "GET /instance": Route(
        client_api.get_instance, binds=(operations.GetInstance,), errors=(404,), inline=True
    ),
    "GET /instance/list": Route(
        client_api.list_instances,
        binds=(operations.ListInstances,),
        optional=("clusters", "healthyOnly", "isCheck", "udpPort", "clientIP", "app"),
        inline=True,
    ),
    "PUT /instance/beat": Route(
        client_api.beat, binds=(operations.Beat,), optional=("beat",), errors=(501,), inline=True
    ),
    "PUT /instance/metadata/batch": _UPDATE_METADATA,
    "DELETE /instance/metadata/batch": replace(_UPDATE_METADATA, handler=client_api.remove_metadata),
    "POST /service": Route(
        client_api.create_service, binds=_SERVICE, optional=("selector",), response_type=OK
    ),
    "PUT /service": Route(
        client_api.update_service,
        binds=_SERVICE,
        required=("protectThreshold",),
        optional=("selector",),
        response_type=OK,
    ),
    "GET /service": Route(client_api.get_service, binds=(operations.GetService,), errors=(404,)),
    "DELETE /service": Route(client_api.delete_service, binds=(operations.DeleteService,), response_type=OK),
    "GET /service/subscribers": Route(client_api.list_subscribers, binds=(operations.ListSubscribers,)),
    "PUT /cluster": Route(
        client_api.set_health_check,
        binds=(operations.SetChecks, records.ClusterChecks),
        required=("clusterName",),
        response_type=OK,
        errors=(501,),
    ),
    "PUT /health": _SET_HEALTH,
    "PUT /health/instance": _SET_HEALTH,
}

_CATALOG_ROUTES = {
    "GET /instance/statuses": Route(catalog_api.instance_statuses, required=("key",), errors=(404,)),
    "GET /service/list": Route(
        catalog_api.service_list, required=_PAGE, optional=("namespaceId", "groupName")
    ),
    "GET /service/names": Route(
        catalog_api.service_names, optional=("namespaceId", "expr", "responsibleOnly")
    ),
    "PUT /service/checksum": Route(catalog_api.service_checksum, binds=_SERVICE_NAME, errors=(404,)),
    "GET /catalog/services": Route(
        catalog_api.catalog_services,
        required=_PAGE,
        optional=(
            "namespaceId",
            "withInstances",
            "serviceNameParam",
            "groupNameParam",
            "instance",
            "hasIpCount",
        ),
        response_type=dict | list,
    ),
    "GET /catalog/service": Route(catalog_api.catalog_service, binds=_SERVICE_NAME, errors=(404,)),
    "GET /catalog/instances": Route(
        catalog_api.catalog_instances,
        binds=_SERVICE_NAME,
        required=_PAGE,
        optional=("clusterName",),
        errors=(404,),
    ),
}

_HEALTH_ROUTES = {
    "GET /health/server": Route(operator_api.health_server),
    "GET /health/checkers": Route(operator_api.health_checkers, uses_core=False),
}

_OPERATOR_ROUTES = {
    "GET /metrics": Route(operator_api.metrics),
    "GET /servers": Route(operator_api.servers, optional=("healthy",)),
    "GET /switches": Route(operator_api.get_switches),
    "PUT /switches": Route(
        operator_api.set_switch, required=("entry", "value"), optional=("debug",), response_type=OK
    ),
    "GET /distro/server": Route(operator_api.responsible_server, binds=(operations.FindResponsible,)),
}

_MEMBER_ROUTES = {
    "GET /nodes": Route(operator_api.list_members, optional=("keyword",)),
    "GET /simple/nodes": Route(operator_api.member_addresses),
    "GET /self": Route(operator_api.own_member),
    "GET /health": Route(operator_api.own_health),
    "GET /self/health": Route(operator_api.own_health),
    "GET /lookup": Route(operator_api.lookup_state, uses_core=False),
}

_REPORT_ROUTES = {"POST /report": Route(peer_api.member_report, body_type=bodies.MemberBody)}

_PEER_ROUTES = {
    "POST /service/status": Route(peer_api.service_status, body_type=bodies.StatusBody, response_type=OK),
    "PUT /distro/datum": Route(peer_api.put_datum, body_type=NonEmptyDatumMap, response_type=OK),
    "DELETE /distro/datum": Route(peer_api.delete_datum, body_type=bodies.KeysBody, response_type=OK),
    "GET /distro/datum": Route(peer_api.get_datum, body_type=bodies.KeysBody, response_type=DatumMap),
    "GET /distro/datums": Route(peer_api.get_snapshot, response_type=DatumMap),
    "PUT /distro/checksum": Route(
        peer_api.put_checksums, required=("source",), body_type=dict[str, str], response_type=OK
    ),
    "PUT /distro/digest": Route(
        peer_api.put_digest,
        required=("source",),
        body_type=messages.VerifyDigest,
        response_type=messages.DigestAnswer,
    ),
    "PUT /health/instances": Route(
        peer_api.instance_health, required=("source",), body_type=HealthMap, response_type=OK
    ),
}

_OBSERVER_ROUTES = {
    "GET /cutheal/state": Route(observer_api.node_state, optional=("data",), inline=True),
    "GET /cutheal/raft": Route(observer_api.raft_status, uses_core=False),
    "POST /cutheal/reset": Route(observer_api.reset_node, response_type=OK, errors=(403, 409)),
    "PUT /cutheal/drain": Route(
        observer_api.set_draining, optional=("enabled",), response_type=OK, errors=(403,)
    ),
    "POST /cutheal/probe": Route(observer_api.record_probe, required=("id",), uses_core=False, inline=True),
    "GET /cutheal/probe": Route(observer_api.probe_arrivals, required=("id",), uses_core=False, inline=True),
    "PUT /cutheal/probe-dial": Route(
        observer_api.set_probe_dial, body_type=DialMap, errors=(403,), uses_core=False
    ),
    "GET /openapi.json": Route(openapi_document, uses_core=False),
    "GET /metrics": Route(observer_api.prometheus_metrics, response_type=str),
}


def _mount(prefix: str, api: Api, routes: Mapping[str, Route]) -> RouteTable:
    """Put routes, keyed by "METHOD /path", below a path prefix and into an API."""
    mounted = {}
    for method_and_path, route in routes.items():
        method, path = method_and_path.split()
        mounted[method, prefix + path] = replace(route, api=api)
    return mounted


ROUTES: RouteTable = {
    **_mount(NAMING_PREFIX, Api.CLIENT, _CLIENT_ROUTES),
    **_mount(NAMING_PREFIX, Api.CATALOG, _CATALOG_ROUTES),
    **_mount(NAMING_PREFIX, Api.OPERATOR, _HEALTH_ROUTES),
    **_mount(f"{NAMING_PREFIX}/operator", Api.OPERATOR, _OPERATOR_ROUTES),
    **_mount(f"{NAMING_PREFIX}/ops", Api.OPERATOR, _OPERATOR_ROUTES),
    **_mount(CLUSTER_PREFIX, Api.OPERATOR, _MEMBER_ROUTES),
    **_mount(CLUSTER_PREFIX, Api.PEER, _REPORT_ROUTES),
    **_mount(NAMING_PREFIX, Api.PEER, _PEER_ROUTES),
    **_mount("", Api.OBSERVER, _OBSERVER_ROUTES),
}
