"""Nacos' JSON formats of one instance: in a datum, in the responses to clients, and in a full heartbeat.

Each format has its own selection, names and order of fields, so they cannot be derived from `Instance`. The
tests in test_instance_fields.py name each format that lacks a field.
"""

from operator import attrgetter
from typing import Any

from msgspec import Struct, field

from cutheal.nodecore.core.model.datum_keys import bare_name
from cutheal.nodecore.core.model.records import DEFAULT_CLUSTER, Instance
from cutheal.nodecore.errors import Malformed
from cutheal.nodecore.runtime.wire import parameters
from cutheal.nodecore.runtime.wire.json_codec import LenientInt, MetadataJson, decode_json, to_metadata


class InstanceBody(Struct, rename="camel"):
    """An instance in a datum. Receivers ignore `lastBeat`, because only the owner tracks heartbeats."""

    ip: str
    port: LenientInt
    weight: float | None = None
    healthy: bool | None = None
    enabled: bool | None = None
    ephemeral: bool | None = None
    marked: bool | None = None
    cluster: str | None = field(default=None, name="clusterName")
    service: Any = field(default=None, name="serviceName")
    app: str | None = None
    metadata: MetadataJson | None = None
    instance_id: Any = None
    last_beat: Any = None  # This has to be the last field: see `_get_body_fields`.


_get_body_fields = attrgetter(*InstanceBody.__struct_fields__[:-1])
"""Read from an `Instance` all fields of `InstanceBody` except the last, `last_beat`, in one fast call."""

_COPIED_FIELDS = tuple(
    name
    for name in InstanceBody.__struct_fields__
    if name in Instance.__struct_fields__ and name not in ("ip", "port", "service", "metadata")
)
"""The optional fields of `InstanceBody` that need no conversion."""


def datum_instance_body(instance: Instance, now_ms: int) -> InstanceBody:
    """Return an instance as it appears in a datum."""
    body = InstanceBody(*_get_body_fields(instance))
    body.metadata = dict(instance.metadata)
    body.last_beat = now_ms
    return body


def datum_instance(body: InstanceBody, key: str) -> Instance:
    """Return an instance of the datum under `key`. Fields that are absent or null get their defaults."""
    service = key.partition("##")[2] or body.service
    if not isinstance(service, str):
        raise Malformed(f"{key}: expected the serviceName of an instance, got {service!r:.80}")
    present = {name: value for name in _COPIED_FIELDS if (value := getattr(body, name)) is not None}
    metadata = to_metadata(body.metadata, f"{key}.metadata")
    return Instance(ip=body.ip, port=int(body.port), service=service, metadata=metadata, **present)


def host_body(instance: Instance, *, is_java: bool) -> dict[str, object]:
    """Return an instance as it appears in GET /instance/list, and in a push."""
    return {
        "ip": instance.ip,
        "port": instance.port,
        "healthy": instance.healthy,
        "marked": instance.marked,
        "enabled": instance.enabled,
        "weight": instance.weight,
        "ephemeral": instance.ephemeral,
        "valid": instance.healthy,
        "instanceId": instance.instance_id,
        "clusterName": instance.cluster,
        "serviceName": instance.service if is_java else bare_name(instance.service),
        "metadata": dict(instance.metadata),
    }


def instance_body(instance: Instance) -> dict[str, object]:
    """Return the body of GET /instance."""
    return {
        "service": instance.service,
        "ip": instance.ip,
        "port": instance.port,
        "weight": instance.weight,
        "healthy": instance.healthy,
        "clusterName": instance.cluster,
        "instanceId": instance.instance_id,
        "metadata": dict(instance.metadata),
    }


def catalog_host_body(instance: Instance) -> dict[str, object]:
    """Return an instance as it appears in GET /catalog/services."""
    return {
        "ip": instance.ip,
        "port": instance.port,
        "weight": instance.weight,
        "enabled": instance.enabled,
        "valid": instance.healthy,
        "metadata": dict(instance.metadata),
    }


class BeatBody(Struct, kw_only=True, rename={"service": "serviceName"}):
    """The instance that a full heartbeat describes."""

    ip: str | None = None
    port: LenientInt
    cluster: str | None = None
    service: Any = None
    weight: float | None = None
    ephemeral: bool | None = None
    metadata: MetadataJson | None = None


def parse_full_beat(text: str, service: str) -> Instance:
    """Parse the instance in a full heartbeat. Its service comes from the request, not from the JSON."""
    beat = decode_json(BeatBody, text, "beat")
    return Instance(
        ip=parameters.validate_ip((beat.ip or "").strip()),
        port=parameters.validate_port(int(beat.port)),
        service=service,
        cluster=parameters.validate_cluster(beat.cluster or DEFAULT_CLUSTER),
        weight=1.0 if beat.weight is None else parameters.parse_weight(str(beat.weight)),
        ephemeral=beat.ephemeral is not False,
        metadata=to_metadata(beat.metadata, "beat.metadata"),
    )


def full_beat_body(instance: Instance) -> BeatBody:
    """Return an instance as it appears in a full heartbeat that is forwarded."""
    return BeatBody(
        ip=instance.ip,
        port=instance.port,
        cluster=instance.cluster,
        service=instance.service,
        weight=instance.weight,
        ephemeral=instance.ephemeral,
        metadata=dict(instance.metadata),
    )
