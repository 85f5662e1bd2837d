"""nodecore as a store of keys and values, for replication checks.

A key is an instance, and its value is in the instance's metadata. The keys share a few services, because a
service's list of instances is the unit that nodecore replicates.
"""

from collections.abc import Sequence
from functools import partial
from hashlib import sha256
from http import HTTPStatus
from ipaddress import IPv4Address

from cutheal.harness.http.client import ApiError
from cutheal.harness.nodecore_program.client import Instance, NodeApi
from cutheal.harness.programs.replicated_store import ReplicatedStore

SERVICES = [f"cutheal-keys-{number}" for number in range(16)]

NEVER_S = 1_000_000
"""The instances send no heartbeats, and must not expire."""


def key_store(*, cp: bool) -> ReplicatedStore:
    """Return the functions for persistent instances with Raft, and for ephemeral ones without it."""
    functions = {"write": partial(_write, cp), "delete": partial(_delete, cp)}
    setup = {"setup": _set_up} if cp else {}
    return ReplicatedStore(functions={**functions, "read": _read, **setup}, durable=cp)


def _place_of(key: str) -> tuple[str, Instance]:
    """Return a key's service and instance. Its loopback address is never contacted."""
    digest = sha256(key.encode()).digest()
    ip, port = IPv4Address(b"\x7f" + digest[:3]), 1 + int.from_bytes(digest[3:5]) // 2
    return SERVICES[digest[5] % len(SERVICES)], Instance(str(ip), port)


def _set_up(api: NodeApi, _keys: Sequence[str]) -> None:
    """Switch off the health checks of persistent instances."""
    for service in SERVICES:
        try:
            api.create_service(service)
        except ApiError as error:
            if error.status != HTTPStatus.BAD_REQUEST:  # The service exists.
                raise
        settings = {"serviceName": service, "clusterName": "DEFAULT", "healthChecker": "NONE"}
        api.ask("PUT", "/nacos/v1/ns/cluster", settings)


def _write(is_persistent: bool, api: NodeApi, key: str, value: str) -> None:
    service, place = _place_of(key)
    instance = Instance(
        place.ip, place.port, metadata=(("value", value),), unhealthy_after_s=NEVER_S, remove_after_s=NEVER_S
    )
    api.register(service, instance, ephemeral=not is_persistent)


def _delete(is_persistent: bool, api: NodeApi, key: str) -> None:
    api.deregister(*_place_of(key), ephemeral=not is_persistent)


def _read(api: NodeApi, key: str) -> str | None:
    service, place = _place_of(key)
    return next((dict(found.metadata)["value"] for found in api.instances(service) if found == place), None)
