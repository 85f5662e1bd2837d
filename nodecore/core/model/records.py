"""The records that nodes store and replicate (R6): instance lists, services and switches.

Field names are stored in Raft logs and sent between nodes, so they must not change.
"""

from bisect import bisect_left
from collections.abc import Mapping
from enum import StrEnum
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

DEFAULT_CLUSTER = "DEFAULT"
DEFAULT_GROUP = "DEFAULT_GROUP"
DEFAULT_NAMESPACE = "public"

Metadata = tuple[tuple[str, str], ...]
"""Sorted `(name, value)` pairs. Unlike a dict, they are hashable and have one order in every process."""

InstanceId = tuple[str, int, str]
"""The IP address, port and cluster, which identify an instance within its service."""


class Instance(Struct, frozen=True, kw_only=True):
    """One instance of a service. The time of its last heartbeat is not replicated: see `Heartbeats`."""

    ip: str
    port: int
    service: str
    """The grouped name, `group@@service`."""
    cluster: str = DEFAULT_CLUSTER
    weight: float = 1.0
    healthy: bool = True
    enabled: bool = True
    ephemeral: bool = True
    marked: bool = False
    """Whether heartbeat timeouts and health checks leave this instance alone."""
    metadata: Metadata = ()
    app: str = "DEFAULT"
    said_healthy: bool | None = None
    """The health that an operator last set for a persistent instance. It applies while checks are off."""

    @property
    def identity(self) -> InstanceId:
        """The key that identifies the instance within its service."""
        return (self.ip, self.port, self.cluster)

    @property
    def instance_id(self) -> str:
        """The ID that clients see, `ip#port#cluster#group@@service`."""
        return f"{self.ip}#{self.port}#{self.cluster}#{self.service}"

    def with_metadata_changed(self, changes: Metadata, *, remove: bool) -> Instance:
        """Return a copy with these metadata entries set, or with their names removed."""
        return replace(self, metadata=changed_metadata(self.metadata, changes, remove=remove))


_FIXED_FIELDS = ("ip", "port", "service", "cluster", "ephemeral", "marked", "said_healthy")

PATCHABLE_FIELDS = tuple(name for name in Instance.__struct_fields__ if name not in _FIXED_FIELDS)
"""The fields of an `Instance` that a client may change with PATCH /instance."""


InstanceChanges = Mapping[InstanceId, Instance | None]
"""The new value of some instances of a list. None removes one."""

_IDENTITY = attrgetter("ip", "port", "cluster")


class Instances(Struct, frozen=True):
    """All instances of one service. This is the unit that Distro replicates.

    The methods need the canonical order, by identity, which every stored list has.
    """

    instances: tuple[Instance, ...] = ()

    def find(self, identity: InstanceId) -> Instance | None:
        """Return the instance with this identity, or None if there is none."""
        index = bisect_left(self.instances, identity, key=_IDENTITY)
        return next(
            (found for found in self.instances[index : index + 1] if found.identity == identity), None
        )

    def with_changes(self, changes: InstanceChanges) -> Instances:
        """Return the changed list, or this very object if it has those values. No other instance is read."""
        differences = {identity: new for identity, new in changes.items() if self.find(identity) != new}
        if not differences:
            return self
        instances = list(self.instances)
        for identity, new in differences.items():
            index = bisect_left(instances, identity, key=_IDENTITY)
            is_listed = index < len(instances) and instances[index].identity == identity
            instances[index : index + is_listed] = [] if new is None else [new]
        return Instances(tuple(instances))


class CheckerKind(StrEnum):
    """The kind of health check for persistent instances (R19). Ephemeral ones send heartbeats instead."""

    TCP = "TCP"
    HTTP = "HTTP"
    MYSQL = "MYSQL"
    NONE = "NONE"
    """No check. The health comes from the last PUT /health/instance, or else from the registration."""


class Checker(Struct, frozen=True, kw_only=True):
    """The configuration of a health check.

    HTTP uses `path`, `headers` and `expected_code`, and MySQL uses `user`, `password` and `command`.
    """

    kind: CheckerKind = CheckerKind.TCP
    path: str = "/"
    headers: Metadata = ()
    expected_code: int = 200
    user: str = ""
    password: str = ""
    command: str = "SELECT 1"


class ClusterChecks(Struct, frozen=True, kw_only=True):
    """The health check settings for the persistent instances in one cluster of a service."""

    name: str = DEFAULT_CLUSTER
    checker: Checker = Checker()
    check_port: int = 80
    use_instance_port: bool = True
    """Whether to check each instance's own port instead of `check_port`."""
    metadata: Metadata = ()

    def port_of(self, instance: Instance) -> int:
        """Return the port at which an instance is checked."""
        return instance.port if self.use_instance_port else self.check_port


class Service(Struct, frozen=True, kw_only=True):
    """The metadata of a service. A service has clusters, and each cluster has instances.

    Without CP, the metadata exists only on the node that received it.
    """

    namespace: str
    name: str
    """The grouped name, `group@@service`."""
    protect_threshold: float = 0.0
    metadata: Metadata = ()
    clusters: tuple[str, ...] = ()
    """The clusters that have check settings or instances. This is filled in only for responses."""
    checks: tuple[ClusterChecks, ...] = ()
    """The explicit check settings, sorted by cluster name. All other clusters get TCP checks."""

    def checks_of(self, cluster: str) -> ClusterChecks:
        """Return the check settings of a cluster."""
        return next((checks for checks in self.checks if checks.name == cluster), ClusterChecks(name=cluster))

    @property
    def unchecked(self) -> frozenset[str]:
        """The clusters whose health checks are turned off."""
        return frozenset(checks.name for checks in self.checks if checks.checker.kind is CheckerKind.NONE)


class ServerStatus(StrEnum):
    """The status of a node. The `overriddenServerStatus` switch can force any of these."""

    UP = "UP"
    DOWN = "DOWN"
    STARTING = "STARTING"
    PAUSED = "PAUSED"
    WRITE_ONLY = "WRITE_ONLY"
    READ_ONLY = "READ_ONLY"


class SwitchDomain(Struct, frozen=True, kw_only=True):
    """The settings that operators can change on a running node, with the defaults of Nacos 1.4.

    With CP, a change applies to all nodes, and otherwise only to the node that received it. Durations are
    wall-clock milliseconds, as on the wire.
    """

    health_check_enabled: bool = True
    """If False, heartbeat timeouts and health checks apply only to services on the white list."""
    health_check_white_list: tuple[str, ...] = ()
    light_beat_enabled: bool = True
    client_beat_interval_ms: int = 5000
    default_cache_ms: int = 3000
    default_push_cache_ms: int = 10000
    push_enabled: bool = True
    overridden_server_status: ServerStatus | None = None
    expire_instances: bool = True
    """If False, instances are never removed for missing heartbeats. In Nacos, this is a startup setting."""
    check_times: int = 3
    """The number of consecutive passes or soft failures that change a persistent instance's health."""
    service_status_period_ms: int = 5000
    """How often the responsible node sends the health of persistent instances to all members."""
    default_instance_ephemeral: bool = True
    """Whether a registration without an `ephemeral` parameter is ephemeral."""

    # The remaining switches are only stored and shown, because nodecore lacks the features they control.
    masters: tuple[str, ...] = ()
    distro_threshold: float = 0.7
    auto_change_health_check_enabled: bool = True
    distro_enabled: bool = True
    enable_standalone: bool = True
    server_status_period_ms: int = 2000
    disable_add_ip: bool = False
    send_beat_only: bool = False
    limited_url_map: tuple[tuple[str, int], ...] = ()
    distro_server_expired_ms: int = 10000
    push_versions: tuple[tuple[str, str], ...] = (
        ("Go", "0.1.0"),
        ("Java", "0.1.0"),
        ("Python", "0.4.3"),
        ("C", "1.0.12"),
        ("CSharp", "0.9.0"),
    )
    enable_authentication: bool = False


Record = Instances | Service | SwitchDomain


class Datum(Struct, frozen=True, kw_only=True):
    """A key and its record. The timestamp is required by the wire format, but is never compared."""

    key: str
    value: Record
    timestamp: int = 1


def count_instances(*data: Datum) -> int:
    """Return the total number of instances in these datums."""
    return sum(len(datum.value.instances) for datum in data if isinstance(datum.value, Instances))


def changed_metadata(before: Metadata, changes: Metadata, *, remove: bool) -> Metadata:
    """Return `before` with the entries of `changes` set, or with their names removed."""
    if remove:
        names = [name for name, _ in changes]
        return tuple((name, value) for name, value in before if name not in names)
    return tuple(sorted((dict(before) | dict(changes)).items()))


def split_commas(text: str) -> tuple[str, ...]:
    """Split a comma-separated string, and omit blank parts."""
    parts = (part.strip() for part in text.split(","))
    return tuple(part for part in parts if part)
