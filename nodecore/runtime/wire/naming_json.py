"""The JSON responses of the client and catalog APIs, as Nacos 1.4 writes them.

The formats are described in README.md, "Requests and responses".
"""

from collections.abc import Iterable

from msgspec import Struct

from cutheal.nodecore.core.model import answers, operations
from cutheal.nodecore.core.model.datum_keys import bare_name, group_of
from cutheal.nodecore.core.model.records import ClusterChecks, Instance, Service
from cutheal.nodecore.runtime.wire.checker_codec import checker_body
from cutheal.nodecore.runtime.wire.instance_formats import catalog_host_body, host_body
from cutheal.nodecore.runtime.wire.json_codec import wall_clock_ms

JAVA_AGENT = "Nacos-Java-Client"
"""The User-Agent prefix of the Java client. The npm client sends it too, and expects the same responses."""

CODE_OK = 10200
CODE_UNKNOWN_INSTANCE = 20404


class ListFormat(Struct, frozen=True):
    """The parts of a request that affect how its list is formatted (README.md, "Clients of Nacos")."""

    agent: str = ""
    clusters: str = ""
    """The `clusters` parameter. It is echoed verbatim, because clients use it in their cache key."""


def list_body(answer: answers.InstancesAnswer, list_format: ListFormat) -> dict[str, object]:
    """Return the body of GET /instance/list. For an unknown service, it has only four fields."""
    # The Java client expects `group@@service` where the other clients expect the bare name.
    is_java = list_format.agent.startswith(JAVA_AGENT)
    body: dict[str, object] = {
        "name": answer.service,
        "clusters": list_format.clusters,
        "cacheMillis": round(answer.cache_s * 1000),
        "hosts": [host_body(instance, is_java=is_java) for instance in answer.instances if instance.enabled],
    }
    if not answer.known:
        return body
    return body | {
        "dom": answer.service if is_java else bare_name(answer.service),
        "lastRefTime": wall_clock_ms(),
        "checksum": answer.checksum,
        "useSpecifiedURL": False,
        "env": "",
        "metadata": {},
    }


def beat_body(answer: answers.BeatAnswer) -> dict[str, object]:
    """Return the body of PUT /instance/beat."""
    interval_ms = max(1, round(answer.interval_s * 1000))
    if not answer.known:
        return {"clientBeatInterval": interval_ms, "code": CODE_UNKNOWN_INSTANCE}
    return {"clientBeatInterval": interval_ms, "code": CODE_OK, "lightBeatEnabled": answer.light_beats}


def updated_instances_body(instances: Iterable[Instance]) -> dict[str, object]:
    """Return the body of a batch update of metadata, which lists the updated instances."""
    updated = []
    for instance in instances:
        consistency_type = "ephemeral" if instance.ephemeral else "persist"
        updated.append(f"{instance.ip}:{instance.port}:unknown:{instance.cluster}:{consistency_type}")
    return {"updated": updated}


def service_body(service: Service) -> dict[str, object]:
    """Return the body of GET /service."""
    clusters = [_cluster_body(service.checks_of(name)) for name in service.clusters]
    return _service_fields(service) | {"namespaceId": service.namespace, "clusters": clusters}


def subscribers_body(answer: answers.SubscribersAnswer) -> dict[str, object]:
    """Return the body of GET /service/subscribers."""
    subscribers = [
        {
            "agent": subscriber.agent,
            "app": subscriber.app,
            "ip": subscriber.ip,
            "addrStr": f"{subscriber.ip}:{subscriber.port}",
            "namespaceId": answer.request.namespace,
            "serviceName": answer.request.service,
        }
        for subscriber in answer.subscribers
    ]
    return {"subscribers": subscribers, "count": len(subscribers)}


def catalog_service_body(view: operations.ServiceView) -> dict[str, object]:
    """Return the body of GET /catalog/service: a service and its clusters."""
    clusters = [_catalog_cluster_body(view.service, name) for name in view.service.clusters]
    return {"service": _service_fields(view.service), "clusters": clusters}


def catalog_summary(view: operations.ServiceView) -> dict[str, object]:
    """Return an entry of GET /catalog/services, without instances."""
    total = len(view.instances)
    healthy = sum(instance.healthy for instance in view.instances)
    threshold = view.service.protect_threshold
    is_protection_triggered = total > 0 and threshold > 0 and healthy / total <= threshold
    return {
        "name": bare_name(view.service.name),
        "groupName": group_of(view.service.name),
        "clusterCount": len(view.service.clusters),
        "ipCount": total,
        "healthyInstanceCount": healthy,
        "triggerFlag": "true" if is_protection_triggered else "false",
    }


def catalog_detail(view: operations.ServiceView) -> dict[str, object]:
    """Return an entry of GET /catalog/services, with its clusters and their instances."""
    clusters = {}
    for name in view.service.clusters:
        hosts = [catalog_host_body(instance) for instance in view.instances if instance.cluster == name]
        clusters[name] = {"hosts": hosts}
    return {
        "serviceName": bare_name(view.service.name),
        "groupName": group_of(view.service.name),
        "clusterMap": clusters,
        "metadata": dict(view.service.metadata),
    }


def _cluster_body(checks: ClusterChecks) -> dict[str, object]:
    return {
        "name": checks.name,
        "healthChecker": checker_body(checks.checker),
        "metadata": dict(checks.metadata),
    }


def _catalog_cluster_body(service: Service, cluster_name: str) -> dict[str, object]:
    checks = service.checks_of(cluster_name)
    return _cluster_body(checks) | {
        "serviceName": service.name,
        "defaultPort": 80,
        "defaultCheckPort": checks.check_port,
        "useIPPort4Check": checks.use_instance_port,
    }


def _service_fields(service: Service) -> dict[str, object]:
    return {
        "name": bare_name(service.name),
        "groupName": group_of(service.name),
        "protectThreshold": service.protect_threshold,
        "selector": {"type": "none"},
        "metadata": dict(service.metadata),
    }
