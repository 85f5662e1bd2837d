"""A client for the HTTP API of one nodecore node: the Nacos naming API and cutheal's introspection endpoints.

It connects directly to the node, so cuts do not affect it. Its methods raise `ApiError` and `Unreachable`.
"""

import json
import math
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field, fields
from typing import Any

from cutheal.harness.http.client import TIMEOUT_REAL_S, HttpClient

__tracebackhide__ = True  # pytest shows errors at the test's own line; --full-trace shows these frames

DEFAULT_GROUP = "DEFAULT_GROUP"

IDENTITY_HEADER = "X-Cutheal-Identity"
DEFAULT_NAMESPACE = "public"

LINEARIZABLE = "linearizable"
STALE = "stale"
"""The consistency levels of a read of data that Raft replicates."""


@dataclass(frozen=True, slots=True, order=True)
class Instance:
    """An instance of a service. Two instances are equal if their `ip`, `port` and `cluster` are.

    To compare their other fields too, use `exactly`.

    The three timeouts are in scaled seconds. `NodeApi.register` converts them to wall-clock milliseconds and
    sends them as `preserved.*` metadata, as Nacos clients do.

    Args:
        unhealthy_after_s: the time without a heartbeat after which it becomes unhealthy (default: 15).
        remove_after_s: the time without a heartbeat after which it is removed (default: 30).
        beat_every_s: the heartbeat interval that its client is told to use (default: 5).

    Example:
        node.api.register("web", Instance("10.0.0.1", 8080, weight=2.0, remove_after_s=60))
    """

    ip: str
    port: int
    cluster: str = "DEFAULT"
    healthy: bool = field(default=True, compare=False)
    weight: float = field(default=1.0, compare=False)
    enabled: bool = field(default=True, compare=False)
    metadata: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    unhealthy_after_s: float | None = field(default=None, compare=False, repr=False)
    remove_after_s: float | None = field(default=None, compare=False, repr=False)
    beat_every_s: float | None = field(default=None, compare=False, repr=False)

    def __str__(self) -> str:
        return f"{self.ip}:{self.port}" + ("" if self.healthy else " unhealthy")

    def exactly(self) -> Instance:
        """Return a copy that is equal only to instances with the same health, weight, `enabled` and metadata.

        The order of the metadata does not matter. The three timeouts are not compared, and neither is the
        metadata that carries them, because its values depend on the time scale.

        Example:
            assert node.api.instances("web") == [Instance("10.0.0.1", 8080, weight=2.0).exactly()]
        """
        return _ExactInstance(*(getattr(self, member.name) for member in fields(Instance)))


class _ExactInstance(Instance):
    """The result of `Instance.exactly`. Python prefers a subclass's `__eq__` on either side of `==`."""

    __slots__ = ()
    __hash__ = Instance.__hash__

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Instance):
            return NotImplemented
        timeouts = _timeouts_s(self) | _timeouts_s(other)
        return _compared_fields(self, timeouts) == _compared_fields(other, timeouts)

    def __repr__(self) -> str:
        # A failed assertion shows a diff of two reprs, which should differ only in their values.
        return super().__repr__().removeprefix("_Exact")


def _compared_fields(instance: Instance, ignored_metadata: Container[str]) -> tuple[object, ...]:
    metadata = {key: value for key, value in dict(instance.metadata).items() if key not in ignored_metadata}
    identity = instance.ip, instance.port, instance.cluster
    return identity, instance.healthy, instance.weight, instance.enabled, metadata


def instance_from_json(entry: dict[str, Any]) -> Instance:
    """Parse one entry of an instance list or of a node's state."""
    return Instance(
        ip=entry["ip"],
        port=entry["port"],
        cluster=entry.get("clusterName") or entry.get("cluster", "DEFAULT"),
        healthy=entry["healthy"],
        weight=entry["weight"],
        enabled=entry["enabled"],
        metadata=tuple(sorted(entry.get("metadata", {}).items())),
    )


class NodeApi(HttpClient):
    """The keep-alive client of one nodecore node. This is `node.api` in a nodecore cluster.

    The name of a service may include its group and its namespace, as in `dev##shop@@web` or `dev##web`.

    Example:
        s1, s2, s3 = cluster.nodes
        assert s1.api.instances("web") == s3.api.instances("web")

    Args:
        url: the base URL of the node's client port, `http://ip:port`.
        timeout_real_s: wall-clock seconds after which a request raises `Unreachable`.
        time_scale: the node's wall-clock seconds per scaled second.
    """

    def __init__(self, url: str, timeout_real_s: float = TIMEOUT_REAL_S, *, time_scale: float = 1.0) -> None:
        super().__init__(url, timeout_real_s)
        self._time_scale = time_scale

    def register(self, service: str, instance: Instance, *, ephemeral: bool = True, **more: Any) -> None:
        """Register or update an instance, without sending heartbeats. `more` takes Nacos parameters.

        A persistent instance (`ephemeral=False`) is written through Raft. If that fails, the error's
        `is_definite` tells you whether the write certainly did not happen.

        Example:
            node.api.register("web", Instance("10.0.0.1", 8080))
        """
        parameters = _service_query(service) | _instance_query(instance)
        parameters |= {"weight": instance.weight, "healthy": _format_bool(instance.healthy)}
        parameters |= {"enabled": _format_bool(instance.enabled), "ephemeral": _format_bool(ephemeral)}
        metadata = dict(instance.metadata) | self._timeout_metadata(instance)
        if metadata:
            parameters["metadata"] = _format_metadata(metadata)
        self.ask("POST", "/nacos/v1/ns/instance", parameters | more)

    def update(
        self,
        service: str,
        instance: Instance,
        *,
        ephemeral: bool = True,
        weight: float | None = None,
        enabled: bool | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> None:
        """Replace the given fields of a registered instance. If there is no such instance, the status is 400.

        Example:
            node.api.update("web", Instance("10.0.0.1", 8080), weight=0.5)
        """
        parameters = _service_query(service) | _instance_query(instance)
        parameters["ephemeral"] = _format_bool(ephemeral)
        if weight is not None:
            parameters["weight"] = weight
        if enabled is not None:
            parameters["enabled"] = _format_bool(enabled)
        if metadata is not None:
            parameters["metadata"] = _format_metadata({**metadata, **self._timeout_metadata(instance)})
        self.ask("PATCH", "/nacos/v1/ns/instance", parameters)

    def deregister(self, service: str, instance: Instance, *, ephemeral: bool = True) -> None:
        """Deregister an instance (R27).

        Example:
            node.api.deregister("web", Instance("10.0.0.1", 8080))
        """
        lifetime = {} if ephemeral else {"ephemeral": "false"}
        self.ask(
            "DELETE", "/nacos/v1/ns/instance", _service_query(service) | _instance_query(instance) | lifetime
        )

    def beat(self, service: str, instance: Instance, *, full: bool = False) -> dict[str, Any]:
        """Send one heartbeat.

        If the instance is unknown, a light heartbeat gets the `code` 20404, and a `full` one registers it.

        Example:
            node.api.beat("web", Instance("10.0.0.1", 8080))
        """
        parameters = _service_query(service) | _instance_query(instance)
        if full:
            identity = {"ip": instance.ip, "port": instance.port, "cluster": instance.cluster}
            metadata = dict(instance.metadata) | self._timeout_metadata(instance)
            parameters["beat"] = json.dumps(identity | {"weight": instance.weight, "metadata": metadata})
        return dict(json.loads(self.ask("PUT", "/nacos/v1/ns/instance/beat", parameters).body))

    def instances(self, service: str, **more: Any) -> list[Instance]:
        """Return the instances of a service as this node sees them, sorted by address.

        Example:
            assert node.api.instances("web") == [Instance("10.0.0.1", 8080)]
        """
        response = self.read("/nacos/v1/ns/instance/list", _service_query(service) | more)
        return sorted(instance_from_json(host) for host in response["hosts"])

    def instance(self, service: str, instance: Instance, *, consistency: str = LINEARIZABLE) -> Instance:
        """Look up one instance by its address and cluster.

        Example:
            assert node.api.instance("web", Instance("10.0.0.1", 8080)).healthy

        Args:
            service: the service in which the instance is registered.
            instance: supplies the address and the cluster.
            consistency: for a persistent instance, `linearizable`, or `stale` for this node's applied state.

        Raises:
            ApiError: 404 if there is no such instance, or 503 if the read found no majority.
            Unreachable: the node did not respond.
        """
        parameters = _service_query(service) | _instance_query(instance) | _consistency_query(consistency)
        return instance_from_json({"enabled": True} | self.read("/nacos/v1/ns/instance", parameters))

    def create_service(self, service: str, **more: Any) -> None:
        """Create a service, through Raft if it is enabled. `more` takes Nacos parameters.

        Example:
            node.api.create_service("web", protectThreshold=0.5)
        """
        self.ask("POST", "/nacos/v1/ns/service", _service_query(service) | more)

    def update_service(self, service: str, *, protect_threshold: float = 0.0, **metadata: str) -> None:
        """Replace a service's metadata. If there is no such service, the status is 404.

        Example:
            node.api.update_service("web", owner="payments")
        """
        changes = {"protectThreshold": protect_threshold, "metadata": _format_metadata(metadata)}
        self.ask("PUT", "/nacos/v1/ns/service", _service_query(service) | changes)

    def service(self, service: str, *, consistency: str = LINEARIZABLE) -> dict[str, Any]:
        """Return a service's metadata. With `stale`, or without Raft, this is the node's local copy.

        Example:
            node.api.service("web")["metadata"]
        """
        return dict(
            self.read("/nacos/v1/ns/service", _service_query(service) | _consistency_query(consistency))
        )

    def delete_service(self, service: str) -> None:
        """Delete a service through Raft, and its ephemeral instances on this node (R25, R26).

        Example:
            node.api.delete_service("web")
        """
        self.ask("DELETE", "/nacos/v1/ns/service", _service_query(service))

    def responsible(self, service: str) -> str:
        """Return the `ip:port` of the node that this node considers responsible for the service (R9)."""
        response = self.read("/nacos/v1/ns/operator/distro/server", _service_query(service))
        return str(response["responsibleServer"])

    def members(self) -> dict[str, str]:
        """Return the state of each member by its `ip:port`: `UP`, `SUSPICIOUS` or `DOWN`."""
        response = self.read("/nacos/v1/core/cluster/nodes", {})
        return {member["address"]: member["state"] for member in response["data"]}

    def state(self, *, data: bool = True) -> dict[str, Any]:
        """Return the node's internal state (`GET /cutheal/state`). This works before its initial load, too.

        Args:
            data: False omits everything that grows with the number of instances.
        """
        return dict(self.read("/cutheal/state", {} if data else {"data": "false"}))

    def raft(self) -> dict[str, Any]:
        """Return the node's Raft status (`GET /cutheal/raft`)."""
        return dict(self.read("/cutheal/raft", {}))

    def dial_instances(self, links: Mapping[str, str], identity: str) -> None:
        """Route the node's health checks through links (R19).

        Args:
            links: maps the address of each instance to the address of the link to it.
            identity: the secret that authenticates members of the cluster.
        """
        self.ask("PUT", "/cutheal/probe-dial", {}, {IDENTITY_HEADER: identity}, json.dumps(links))

    def metrics(self) -> str:
        """Return the node's metrics in the Prometheus text format (`GET /metrics`)."""
        return self.ask("GET", "/metrics", {}).text

    def _timeout_metadata(self, instance: Instance) -> dict[str, str]:
        """Return the metadata that carries an instance's timeouts, in wall-clock milliseconds."""
        metadata = {}
        for name, timeout_s in _timeouts_s(instance).items():
            if not 0 < timeout_s < math.inf:
                raise ValueError(f"{instance}: expected scaled seconds above 0, got {timeout_s}")
            metadata[name] = str(math.ceil(timeout_s * self._time_scale * 1000))
        return metadata


def _service_query(service: str) -> dict[str, Any]:
    namespace, _, name = service.rpartition("##")
    return {"serviceName": grouped_name(name), "namespaceId": namespace or DEFAULT_NAMESPACE}


def _instance_query(instance: Instance) -> dict[str, Any]:
    return {"ip": instance.ip, "port": instance.port, "clusterName": instance.cluster}


def _timeouts_s(instance: Instance) -> dict[str, float]:
    """Return the timeouts that an instance sets, by the metadata keys that carry them."""
    timeouts_s = {
        "preserved.heart.beat.timeout": instance.unhealthy_after_s,
        "preserved.ip.delete.timeout": instance.remove_after_s,
        "preserved.heart.beat.interval": instance.beat_every_s,
    }
    return {name: timeout_s for name, timeout_s in timeouts_s.items() if timeout_s is not None}


def _format_metadata(metadata: Mapping[str, object]) -> str:
    """Use JSON, because the form `key=value,key=value` cannot hold a comma or an equals sign."""
    return json.dumps({name: str(value) for name, value in metadata.items()})


def _consistency_query(consistency: str) -> dict[str, str]:
    """Omit the default level, because a real Nacos node does not know this parameter."""
    return {} if consistency == LINEARIZABLE else {"consistency": consistency}


def _format_bool(value: bool) -> str:
    return "true" if value else "false"


def grouped_names(argument: str, services: object) -> tuple[str, ...]:
    """Return `group@@service` for each service. `argument` names the value in the error message.

    Raises:
        TypeError: `services` is a single string, or contains something other than strings.
    """
    if isinstance(services, Iterable) and not isinstance(services, str):
        names = tuple(services)
        if all(isinstance(name, str) for name in names):
            return tuple(map(grouped_name, names))
    raise TypeError(f"{argument}: expected a list of names, got {services!r}")


def grouped_name(service: str, group: str = DEFAULT_GROUP) -> str:
    """Return `group@@service`. A name that already has a group keeps it."""
    return service if "@@" in service else f"{group}@@{service}"
