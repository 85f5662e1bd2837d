"""The answers that a node gives to client operations. The wire layer turns them into HTTP responses."""

from enum import StrEnum

from msgspec import Struct

from cutheal.nodecore.core.model import commands, operations, records
from cutheal.nodecore.core.model.subscriber import Subscriber


class Done(Struct, frozen=True):
    """The operation succeeded. The HTTP body is `ok`."""


class BeatAnswer(Struct, frozen=True, kw_only=True):
    """The answer to a client's heartbeat."""

    interval_s: float
    """The wall-clock seconds until the client should send its next heartbeat."""
    known: bool
    """False if the client has to register again (Nacos code 20404)."""
    light_beats: bool
    """Whether the client may omit the instance's details from its next heartbeats."""


class InstancesAnswer(Struct, frozen=True, kw_only=True):
    """The instances of a service, as a client receives them."""

    namespace: str
    service: str
    instances: tuple[records.Instance, ...]
    known: bool
    """False if the service does not exist on this node."""
    checksum: str
    cache_s: float
    """The wall-clock seconds until the client should poll again. Subscribers get a longer time."""


class SubscribersAnswer(Struct, frozen=True):
    """The subscribers of a service, in the order in which they subscribed."""

    request: operations.ListSubscribers
    subscribers: tuple[Subscriber, ...]


class MemberState(StrEnum):
    """The health of a cluster member. Only members that are UP are in the hash ring (R17)."""

    UP = "UP"
    SUSPICIOUS = "SUSPICIOUS"
    DOWN = "DOWN"


class Member(Struct, frozen=True):
    """A cluster member, as one node sees it."""

    address: str
    state: MemberState
    reports_failed: int = 0
    """The number of consecutive member reports to it that have failed."""


class MembersAnswer(Struct, frozen=True):
    """All members in ring order, which is the string order of `ip:port`."""

    members: tuple[Member, ...]


class RecordAnswer(Struct, frozen=True):
    """The datum that is stored under a key, or None if there is none."""

    datum: records.Datum | None


class StateAnswer(Struct, frozen=True, kw_only=True):
    """A node's complete state, for tests and other observers."""

    name: str
    address: str
    profile: str
    loaded: bool
    stalled: bool
    members: tuple[Member, ...]
    ring: tuple[str, ...]
    pending: int
    """The number of changes that other members have not acknowledged yet (R11)."""
    pending_for: tuple[tuple[str, int], ...] = ()
    """That number for each member that has any."""
    calls: int
    """The number of peer calls in flight that carry data."""
    merges_owed: tuple[str, ...]
    """The members whose snapshots this node still has to merge (R14)."""
    data: tuple[records.Datum, ...]
    """The ephemeral data, sorted by key. `checksums` has the same order."""
    checksums: tuple[str, ...]
    persistent: tuple[tuple[str, records.Instances], ...] = ()
    """The persistent instances by key, with their health as this node knows it."""
    services: tuple[records.Service, ...] = ()
    switches: tuple[tuple[str, object], ...] = ()
    """The switches that CP has replicated, by name."""


class RefusedAnswer(Struct, frozen=True):
    """An error, with its HTTP status and message."""

    status: int
    message: str
    definite: bool = True
    """True if the operation certainly had no effect, and False if its outcome is indeterminate."""


class CpRequired(Struct, frozen=True):
    """The caller must submit `request` to the CP protocol, and pass the result back as `CpCompleted`."""

    request: commands.LogCommand | commands.Query
    operation: operations.CpOperation


class Relayed(Struct, frozen=True, kw_only=True):
    """The responsible node's HTTP response to a forwarded request, which is passed on unchanged."""

    status: int
    content_type: str
    body: bytes


InstanceData = records.Instance | records.Instances | InstancesAnswer | BeatAnswer
ClientAnswer = Done | RefusedAnswer | Relayed | InstanceData | SubscribersAnswer | records.Service
ClusterData = MembersAnswer | operations.ResponsibleAnswer | records.SwitchDomain
OperatorAnswer = ClusterData | operations.ServicesAnswer | operations.MetricsAnswer | StateAnswer

Answer = ClientAnswer | OperatorAnswer | RecordAnswer | CpRequired
