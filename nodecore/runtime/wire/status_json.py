"""The JSON responses that describe a node itself: Nacos' operator metrics, and `/cutheal/state`."""

import hashlib
import os
from collections.abc import Iterable

from msgspec import structs, to_builtins

from cutheal.nodecore.core.model import answers, operations
from cutheal.nodecore.core.model.datum_keys import namespace_of, service_of
from cutheal.nodecore.core.model.records import Datum, Instance, Instances, ServerStatus, Service
from cutheal.nodecore.core.raft.status import RaftStatus

_USUAL_FIELDS = ("ip", "port", "cluster", "healthy", "enabled", "weight", "metadata")
"""The fields of an instance that a state always shows."""

_RARE_FIELD_DEFAULTS = {
    field.name: field.default
    for field in structs.fields(Instance)
    if field.name not in (*_USUAL_FIELDS, "service", "ephemeral")  # These two follow from the list.
}
"""The other fields, which a state shows only if they differ from these defaults."""


def metrics_body(status: ServerStatus, metrics: operations.MetricsAnswer) -> dict[str, object]:
    """Return the body of GET /operator/metrics.

    `cpu` and `mem` are fractions of the whole machine. `cpu` covers the time since the previous request, so
    the first response reports 0. `load` is the one-minute load average, or -1 if it is unavailable.
    """
    import psutil  # noqa: PLC0415 - The import takes 0.1 s, and most nodes never need it.

    return {
        "status": status.value,
        "serviceCount": metrics.services,
        "instanceCount": metrics.instances,
        "raftNotifyTaskCount": 0,
        "responsibleServiceCount": metrics.services_owned,
        "responsibleInstanceCount": metrics.instances_owned,
        "cpu": round(psutil.cpu_percent() / 100, 4),
        "load": round(_load_average(), 2),
        "mem": round(psutil.virtual_memory().percent / 100, 4),
    }


def state_summary_body(state: answers.StateAnswer) -> dict[str, object]:
    """Return a node's state without its data. Its size does not depend on the number of instances."""
    return {
        "name": state.name,
        "address": state.address,
        "profile": state.profile,
        "loaded": state.loaded,
        "stalled": state.stalled,
        "members": state.members,
        "ring": state.ring,
        "pending": state.pending,
        "calls": state.calls,
        "merges_owed": state.merges_owed,
    }


def state_body(state: answers.StateAnswer) -> dict[str, object]:
    """Return a node's state with all its data. Nodes that hold the same data have the same `digest`."""
    ephemeral = {
        _service_id(datum.key): _instances_body(datum.value)
        for datum in state.data
        if isinstance(datum.value, Instances)
    }
    persistent = {_service_id(key): _instances_body(instances) for key, instances in state.persistent}
    backlog = {"pending_for": dict(state.pending_for)} if state.pending_for else {}
    return {
        **state_summary_body(state),
        **backlog,
        "services": ephemeral,
        "persistent": persistent,
        "digest": _digest(zip(state.data, state.checksums, strict=True)),
    }


def raft_body(state: answers.StateAnswer, status: RaftStatus) -> dict[str, object]:
    """Return the status of Raft, and the records that it replicates besides the persistent instances."""
    services = {f"{service.namespace}##{service.name}": _service_body(service) for service in state.services}
    return {**to_builtins(status), "services": services, "switches": dict(state.switches)}


def _service_body(service: Service) -> dict[str, object]:
    checks = {checks.name: to_builtins(checks) for checks in service.checks}
    for checker in (cluster["checker"] for cluster in checks.values()):
        del checker["password"]  # States end up in reports, where even a hash would let people guess it.
    return {
        "protect_threshold": service.protect_threshold,
        "metadata": dict(service.metadata),
        "checks": checks,
    }


def _load_average() -> float:
    try:
        return os.getloadavg()[0]
    except OSError:
        return -1.0


def _digest(checksums: Iterable[tuple[Datum, str]]) -> str:
    """Return the MD5 of the `key=checksum` lines of all instance lists, which come sorted by key."""
    lines = [
        f"{datum.key}={checksum}\n" for datum, checksum in checksums if isinstance(datum.value, Instances)
    ]
    return hashlib.md5("".join(lines).encode(), usedforsecurity=False).hexdigest()


def _service_id(key: str) -> str:
    return f"{namespace_of(key)}##{service_of(key)}"


def _instances_body(instances: Instances) -> list[dict[str, object]]:
    """Return the instances, sorted by IP address, port and cluster."""
    ordered = sorted(instances.instances, key=lambda instance: instance.identity)
    return [_instance_body(instance) for instance in ordered]


def _instance_body(instance: Instance) -> dict[str, object]:
    body = {name: getattr(instance, name) for name in _USUAL_FIELDS}
    body["metadata"] = dict(instance.metadata)
    for name, default in _RARE_FIELD_DEFAULTS.items():
        if (value := getattr(instance, name)) != default:
            body[name] = value
    return body
