"""What clients and operators can ask of a node: frozen data in a closed union."""

from enum import StrEnum

from msgspec import Struct

from cutheal.nodecore.core.model import records


class ReadServices(Struct, frozen=True, kw_only=True):
    """All services, those of one namespace, or one service; what lists and catalogues are made of."""

    namespace: str | None = None
    service: str | None = None


class FindResponsible(Struct, frozen=True, kw_only=True):
    """GET /operator/distro/server: who this node believes owns the service (R9)."""

    service: str


class ResetNode(Struct, frozen=True):
    """POST /cutheal/reset: be as just after loading, with the same members (`core.observer`)."""


class ReadMembers(Struct, frozen=True):
    """All members: GET /core/cluster/nodes and its like."""


class ReadMetrics(Struct, frozen=True):
    """GET /operator/metrics; also answered before loading."""


class ReadSwitches(Struct, frozen=True):
    """GET /operator/switches; also answered before loading."""


class ChangeSwitches(Struct, frozen=True):
    """PUT /operator/switches: fields of SwitchDomain and their new values."""

    changes: tuple[tuple[str, object], ...]
    here_only: bool = False
    """`debug=true`: on the node that was asked, until one is changed for all. Without CP it always is."""


class ServiceView(Struct, frozen=True, kw_only=True):
    """One service as a node sees it."""

    service: records.Service
    instances: tuple[records.Instance, ...]
    """Disabled and unhealthy ones too, without protection."""
    responsible: bool
    checksum: str
    """Of the instance list, as verify compares it."""


class ServicesAnswer(Struct, frozen=True):
    """The services asked for, by namespace and grouped name."""

    services: tuple[ServiceView, ...]


class ResponsibleAnswer(Struct, frozen=True):
    """The `ip:port` this node believes responsible."""

    address: str


class MetricsAnswer(Struct, frozen=True, kw_only=True):
    """Counts of one moment; `status` is what the node calls itself."""

    status: records.ServerStatus
    services: int
    instances: int
    services_owned: int
    instances_owned: int
    records: int
    """Keys in the store."""
    pending: int
    """Changes and deletes that wait for a member, over all members."""
    subscribers: int
    members: tuple[tuple[str, int], ...]
    """How many members are in each state, this node included."""


# What a client can ask of a node: frozen data in a closed union; what it is answered: `answers`.


class Consistency(StrEnum):
    """How fresh the answer to a read of persistent data has to be."""

    LINEARIZABLE = "linearizable"
    """As all that was acknowledged before the read began: it goes through the log of CP."""
    STALE = "stale"
    """What the node that was asked has applied so far."""


class OfService(Struct, frozen=True, kw_only=True):
    """What is asked of one service, given by its grouped name."""

    namespace: str
    service: str


class OfInstance(OfService, frozen=True, kw_only=True):
    """What is asked of one instance of it."""

    ip: str
    port: int
    cluster: str

    @property
    def identity(self) -> records.InstanceId:
        """By which the instance is known among those of its service."""
        return (self.ip, self.port, self.cluster)


class RegisterInstance(Struct, frozen=True, kw_only=True):
    """POST /instance; also PUT /instance, which Nacos treats as an upsert."""

    namespace: str
    instance: records.Instance
    service: str
    """That of the instance. It is read after it, so that a missing address is named first."""
    says_kind: bool = True
    """False: the request does not say `ephemeral`, and with CP a switch decides."""


class DeregisterInstance(OfInstance, frozen=True, kw_only=True):
    """DELETE /instance (R27)."""

    ephemeral: bool = True
    says_kind: bool = True
    """False: the request does not say `ephemeral`, and with CP a switch decides."""


class PatchInstance(OfInstance, frozen=True, kw_only=True):
    """PATCH /instance: what is None stays as it is; `ephemeral` None: whichever is known here."""

    weight: float | None = None
    healthy: bool | None = None
    enabled: bool | None = None
    metadata: records.Metadata | None = None
    app: str | None = None
    ephemeral: bool | None = None


class ChangeMetadata(OfService, frozen=True, kw_only=True):
    """PUT and DELETE /instance/metadata/batch: some names of the metadata of many instances."""

    metadata: records.Metadata
    """DELETE looks at the names only."""
    remove: bool
    instances: tuple[records.InstanceId, ...] | None
    """None: all of them."""
    ephemeral: bool = True
    """Of which kind the instances are."""


class SetHealth(OfInstance, frozen=True, kw_only=True):
    """PUT /health/instance: of a persistent instance whose cluster is not checked (NONE)."""

    healthy: bool


class Beat(OfInstance, frozen=True, kw_only=True):
    """PUT /instance/beat; `instance` is the full beat's own description, None for a light beat."""

    instance: records.Instance | None


class GetInstance(OfInstance, frozen=True, kw_only=True):
    """GET /instance; `ephemeral` None: an ephemeral one if it is known here, else a persistent one."""

    ephemeral: bool | None = None
    consistency: Consistency = Consistency.LINEARIZABLE


class ListInstances(OfService, frozen=True, kw_only=True):
    """GET /instance/list; no clusters named means all."""

    clusters: tuple[str, ...] = ()
    healthy_only: bool = False
    subscriber: records.Subscriber | None = None
    """Who wants to be pushed what changes from now on."""


class ListSubscribers(OfService, frozen=True, kw_only=True):
    """GET /service/subscribers: who is pushed to by the node that was asked."""


class PutService(Struct, frozen=True, kw_only=True):
    """POST (`is_new`) and PUT /service: metadata in CP; without CP on the node that was asked."""

    service: records.Service
    is_new: bool


class SetChecks(OfService, frozen=True, kw_only=True):
    """PUT /cluster: how the persistent instances of a cluster are checked (R19)."""

    checks: records.ClusterChecks


class GetService(OfService, frozen=True, kw_only=True):
    """GET /service."""

    consistency: Consistency = Consistency.LINEARIZABLE


class DeleteService(OfService, frozen=True, kw_only=True):
    """DELETE /service, never forwarded (R25, R26); with CP its metadata and persistent instances go first."""


class ReadState(Struct, frozen=True):
    """Everything an observer may want to know of a node at one moment; also answered before loading."""

    with_data: bool = True


class PutRecord(Struct, frozen=True):
    """ConsistencyService.put (R4): local first, then to every member (R11)."""

    key: str
    value: records.Record


class RemoveRecord(Struct, frozen=True):
    """ConsistencyService.remove (R4): local first, then as a delete of its own to every member (R12)."""

    key: str


class ReadRecord(Struct, frozen=True):
    """ConsistencyService.get (R4)."""

    key: str


ListWrite = RegisterInstance | DeregisterInstance | PatchInstance | ChangeMetadata
"""What changes the instances of a service, ephemeral or persistent."""

ServiceWrite = PutService | SetChecks | DeleteService

InstanceWrite = ListWrite | Beat | SetHealth
"""What is forwarded to the responsible node (R10), unless it is CP's."""

AskedOfCp = ListWrite | SetHealth | ServiceWrite | ChangeSwitches | GetInstance | GetService
"""What CP may have to be asked about."""


class CpAnswered(Struct, frozen=True):
    """CP has done what `operation` asks, or told `value`: the record it asks for, or the one it changed."""

    operation: AskedOfCp
    value: records.Record | None = None


NamingRead = GetInstance | ListInstances | GetService | ReadServices
NamingWrite = InstanceWrite | ServiceWrite
"""A switch can have a node refuse its clients these, or the reads."""

OfRecord = PutRecord | RemoveRecord | ReadRecord
OfNode = ReadState | ResetNode | ReadMetrics | ReadSwitches | ChangeSwitches | ReadMembers | FindResponsible

ClientOperation = NamingRead | NamingWrite | ListSubscribers | OfRecord | OfNode | CpAnswered
