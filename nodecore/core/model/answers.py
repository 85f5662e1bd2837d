"""What a client is answered: frozen data in a closed union."""

from enum import StrEnum

from msgspec import Struct

from cutheal.nodecore.core.model import commands, operations, records


class Done(Struct, frozen=True):
    """The body `ok`."""


class BeatAnswer(Struct, frozen=True, kw_only=True):
    """`interval_s` is in real seconds; `known` False is Nacos' code 20404: register again."""

    interval_s: float
    known: bool
    light_beats: bool


class InstancesAnswer(Struct, frozen=True, kw_only=True):
    """The list of a service; `known` False when nobody ever registered it here."""

    namespace: str
    service: str
    instances: tuple[records.Instance, ...]
    known: bool
    checksum: str
    cache_s: float
    """Real seconds until a client should ask again; longer when it is pushed to."""


class SubscribersAnswer(Struct, frozen=True):
    """Who is pushed what changes of a service, in the order in which they came."""

    asked: operations.ListSubscribers
    subscribers: tuple[records.Subscriber, ...]


class MemberState(StrEnum):
    """DOWN and SUSPICIOUS are both unhealthy: out of the ring (R17)."""

    UP = "UP"
    SUSPICIOUS = "SUSPICIOUS"
    DOWN = "DOWN"


class Member(Struct, frozen=True):
    """A member as one node sees it."""

    address: str
    state: MemberState
    reports_failed: int = 0


class MembersAnswer(Struct, frozen=True):
    """All members in ring order (string order of `ip:port`)."""

    members: tuple[Member, ...]


class RecordAnswer(Struct, frozen=True):
    """The datum of a key, None when there is none."""

    datum: records.Datum | None


class StateAnswer(Struct, frozen=True, kw_only=True):
    """A node's whole view, the store in key order. `pending` waits for a peer (R11), `calls` carry data."""

    name: str
    address: str
    profile: str
    loaded: bool
    stalled: bool
    members: tuple[Member, ...]
    ring: tuple[str, ...]
    pending: int
    calls: int
    merges_owed: tuple[str, ...]
    data: tuple[records.Datum, ...]
    checksums: tuple[str, ...]
    persistent: tuple[tuple[str, records.Instances], ...] = ()
    """What CP has applied here, by key, with the health that this node knows."""


class RefusedAnswer(Struct, frozen=True):
    """No: an HTTP status, a sentence, and whether nothing was done for certain (errors.py)."""

    status: int
    message: str
    definite: bool = True


class AskCp(Struct, frozen=True):
    """It is CP's: ask it this, and come back with its answer (`CpAnswered`)."""

    request: commands.LogCommand | commands.Query
    operation: operations.AskedOfCp


class Relayed(Struct, frozen=True, kw_only=True):
    """A forwarded answer exactly as the responsible node gave it over HTTP."""

    status: int
    content_type: str
    body: bytes


AboutInstances = records.Instance | records.Instances | InstancesAnswer | BeatAnswer
ForClients = Done | RefusedAnswer | Relayed | AboutInstances | SubscribersAnswer | records.Service
"""What the client API answers."""
AboutCluster = MembersAnswer | operations.ResponsibleAnswer | records.SwitchDomain
ForOperators = AboutCluster | operations.ServicesAnswer | operations.MetricsAnswer | StateAnswer

Answer = ForClients | ForOperators | RecordAnswer | AskCp
