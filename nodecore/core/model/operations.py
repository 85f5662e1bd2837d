"""The operations that clients and operators can request from a node.

`runtime.wire.parameters` maps HTTP parameters to these fields by name.
"""

from enum import StrEnum

from msgspec import Struct

from cutheal.nodecore.core.model import records
from cutheal.nodecore.core.model.subscriber import Subscriber


class ReadServices(Struct, frozen=True, kw_only=True):
    """Read all services, those of one namespace, or one service, for the list and catalog endpoints."""

    namespace: str | None = None
    service: str | None = None


class FindResponsible(Struct, frozen=True, kw_only=True):
    """GET /operator/distro/server: find the member that this node considers a service's owner (R9)."""

    service: str


class ResetNode(Struct, frozen=True):
    """POST /cutheal/reset: discard all data and keep the members. See `observer.reset`."""


class SetDraining(Struct, frozen=True, kw_only=True):
    """PUT /cutheal/drain: refuse all writes and send the pending changes, before the node leaves."""

    enabled: bool


class ReadMembers(Struct, frozen=True):
    """GET /core/cluster/nodes and similar endpoints: list all members."""


class ReadMetrics(Struct, frozen=True):
    """GET /operator/metrics. This works even before the node has loaded its data."""


class ReadSwitches(Struct, frozen=True):
    """GET /operator/switches. This works even before the node has loaded its data."""


class ChangeSwitches(Struct, frozen=True):
    """PUT /operator/switches: give fields of `SwitchDomain` new values."""

    changes: tuple[tuple[str, object], ...]
    local_only: bool = False
    """Whether to change only this node (`debug=true`), until the next change for all nodes.

    Without CP, every change is local.
    """


class ServiceView(Struct, frozen=True, kw_only=True):
    """One service, as a node sees it."""

    service: records.Service
    instances: tuple[records.Instance, ...]
    """All instances, including disabled and unhealthy ones. The protection threshold is not applied."""
    responsible: bool
    checksum: str
    """The checksum of the instance list, as Distro's verification compares it."""


class ServicesAnswer(Struct, frozen=True):
    """The requested services, sorted by namespace and grouped name."""

    services: tuple[ServiceView, ...]


class ResponsibleAnswer(Struct, frozen=True):
    """The `ip:port` of the member that this node considers responsible."""

    address: str


class MetricsAnswer(Struct, frozen=True, kw_only=True):
    """A node's current counts."""

    services: int
    instances: int
    services_owned: int
    instances_owned: int
    records: int
    """The number of keys in the Distro store."""
    pending: int
    """The number of unacknowledged changes and deletes, summed over all members."""
    subscribers: int
    members: tuple[tuple[str, int], ...]
    """The number of members in each state, including this node."""


class Consistency(StrEnum):
    """The consistency level of a read of persistent data."""

    LINEARIZABLE = "linearizable"
    """The read goes through the CP protocol, and sees every write that was acknowledged before it began."""
    STALE = "stale"
    """The read sees only what the contacted node has applied so far."""


class ServiceScoped(Struct, frozen=True, kw_only=True):
    """The base of operations on one service, which is identified by its grouped name."""

    namespace: str
    service: str


class InstanceScoped(ServiceScoped, frozen=True, kw_only=True):
    """The base of operations on one instance of a service."""

    ip: str
    port: int
    cluster: str

    @property
    def identity(self) -> records.InstanceId:
        """The key that identifies the instance within its service."""
        return (self.ip, self.port, self.cluster)


class RegisterInstance(Struct, frozen=True, kw_only=True):
    """POST /instance, and also PUT /instance, which Nacos treats as an upsert."""

    namespace: str
    instance: records.Instance
    service: str
    """The instance's service. Fields are parsed in order, so a missing address is reported first."""
    is_ephemeral_explicit: bool = True
    """Whether the request has an `ephemeral` parameter. If not, and the node has CP, a switch decides."""


class DeregisterInstance(InstanceScoped, frozen=True, kw_only=True):
    """DELETE /instance (R27)."""

    ephemeral: bool = True
    is_ephemeral_explicit: bool = True
    """Whether the request has an `ephemeral` parameter. If not, and the node has CP, a switch decides."""


class PatchInstance(InstanceScoped, frozen=True, kw_only=True):
    """PATCH /instance: change some fields of an instance, and keep the others."""

    new_values: tuple[tuple[str, object], ...] = ()
    """Pairs of a name from `records.PATCHABLE_FIELDS` and its value."""
    ephemeral: bool | None = None
    """None selects whichever kind of instance this node has under that identity."""


class ChangeMetadata(ServiceScoped, frozen=True, kw_only=True):
    """PUT and DELETE /instance/metadata/batch: set or remove metadata entries of many instances."""

    metadata: records.Metadata
    """The entries to set or remove. A removal ignores their values."""
    remove: bool
    instances: tuple[records.InstanceId, ...] | None
    """The instances to change, or None for all of them."""
    ephemeral: bool = True
    """Whether to change ephemeral or persistent instances."""


class SetHealth(InstanceScoped, frozen=True, kw_only=True):
    """PUT /health/instance: set the health of a persistent instance in a cluster without health checks."""

    healthy: bool


class Beat(InstanceScoped, frozen=True, kw_only=True):
    """PUT /instance/beat: a heartbeat. A full beat describes its `instance`, and a light beat has None."""

    instance: records.Instance | None


class GetInstance(InstanceScoped, frozen=True, kw_only=True):
    """GET /instance."""

    ephemeral: bool | None = None
    """None selects the ephemeral instance if this node has one, and otherwise the persistent one."""
    consistency: Consistency = Consistency.LINEARIZABLE


class ListInstances(ServiceScoped, frozen=True, kw_only=True):
    """GET /instance/list. An empty `clusters` selects all clusters."""

    clusters: tuple[str, ...] = ()
    healthy_only: bool = False
    subscriber: Subscriber | None = None
    """The client, if it wants future changes to be pushed to it."""


class ListSubscribers(ServiceScoped, frozen=True, kw_only=True):
    """GET /service/subscribers: list the clients that this node pushes a service's changes to."""


class PutService(Struct, frozen=True, kw_only=True):
    """POST /service (`is_new`) and PUT /service. Without CP, the metadata is stored only on this node."""

    service: records.Service
    is_new: bool


class SetChecks(ServiceScoped, frozen=True, kw_only=True):
    """PUT /cluster: configure the health checks for the persistent instances of a cluster (R19)."""

    checks: records.ClusterChecks


class GetService(ServiceScoped, frozen=True, kw_only=True):
    """GET /service."""

    consistency: Consistency = Consistency.LINEARIZABLE


class DeleteService(ServiceScoped, frozen=True, kw_only=True):
    """DELETE /service, which is never forwarded (R25, R26).

    With CP, the metadata and the persistent instances are deleted before the ephemeral ones.
    """


class ReadState(Struct, frozen=True):
    """Read the node's complete state. This works even before the node has loaded its data."""

    with_data: bool = True


class PutRecord(Struct, frozen=True):
    """`ConsistencyService.put` (R4): store a record locally, then replicate it (R11)."""

    key: str
    value: records.Record


class RemoveRecord(Struct, frozen=True):
    """`ConsistencyService.remove` (R4): remove a record locally, then replicate the delete (R12)."""

    key: str


class ReadRecord(Struct, frozen=True):
    """`ConsistencyService.get` (R4)."""

    key: str


ListWrite = RegisterInstance | DeregisterInstance | PatchInstance | ChangeMetadata
"""A write to the ephemeral or persistent instances of a service."""

ServiceWrite = PutService | SetChecks | DeleteService

InstanceWrite = ListWrite | Beat | SetHealth
"""A write that is forwarded to the responsible node (R10), unless the CP protocol handles it."""

CpOperation = ListWrite | SetHealth | ServiceWrite | ChangeSwitches | GetInstance | GetService
"""An operation that may need the CP protocol."""


class CpCompleted(Struct, frozen=True):
    """The CP protocol has executed `operation`. `value` is the record that it read or changed."""

    operation: CpOperation
    value: records.Record | None = None


NamingRead = GetInstance | ListInstances | GetService | ReadServices
NamingWrite = InstanceWrite | ServiceWrite
"""The `overriddenServerStatus` switch can make a node refuse naming reads, naming writes, or both."""

RecordOperation = PutRecord | RemoveRecord | ReadRecord
DataWrite = NamingWrite | PutRecord | RemoveRecord
NodeOperation = (
    ReadState
    | ResetNode
    | SetDraining
    | ReadMetrics
    | ReadSwitches
    | ChangeSwitches
    | ReadMembers
    | FindResponsible
)

ClientOperation = NamingRead | NamingWrite | ListSubscribers | RecordOperation | NodeOperation | CpCompleted
