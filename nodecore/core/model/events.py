"""The inputs (`NodeEvent`) and outputs (`NodeEffect`) of a node's state machine.

The real runtime and the simulation drive a node through the same events. `runtime.wire` translates between
these values and HTTP. The class names of the events are also labels in the node's metrics.
"""

from collections.abc import Callable
from enum import StrEnum

from msgspec import Struct

from cutheal.nodecore.core.model import answers, commands, operations
from cutheal.nodecore.core.model.check_results import CheckFinding
from cutheal.nodecore.core.model.messages import CallFailure, PeerAnswer, PeerMessage
from cutheal.nodecore.core.model.records import Checker, InstanceId, Metadata, Record
from cutheal.nodecore.core.model.subscriber import Subscriber


class Forwarder(Struct, frozen=True):
    """The peer that has forwarded a client's request."""

    address: str
    """The peer's advertised address, or "" if it sent none."""
    written: int = 0
    """The highest version number that the peer has seen. Nacos servers do not send it."""


class ClientRequest(Struct, frozen=True):
    """A client's request has arrived, directly or through a peer."""

    request_id: int
    operation: operations.ClientOperation
    forwarded_by: Forwarder | None = None


class PeerRequest(Struct, frozen=True, kw_only=True):
    """A peer's message has arrived. `source` is the peer's advertised address, or "" if it sent none."""

    request_id: int
    source: str
    message: PeerMessage


class CallReturned(Struct, frozen=True):
    """The `CallPeer` with this ID has received an answer."""

    call_id: int
    answer: PeerAnswer


class CallFailed(Struct, frozen=True):
    """The `CallPeer` with this ID has ended without an answer."""

    call_id: int
    failure: CallFailure


class MembersChanged(Struct, frozen=True):
    """The member lookup has a new list (R16). The node adds itself if it is not on the list."""

    addresses: tuple[str, ...]


class PushAcked(Struct, frozen=True, kw_only=True):
    """A client at this UDP port has acknowledged the `Push` with this reference."""

    port: int
    ref: int


class RecordsApplied(Struct, frozen=True):
    """The CP protocol has applied a command that changed these keys. None means a key was removed."""

    changed: tuple[tuple[str, commands.GroupRecord | None], ...]
    instances: tuple[InstanceId, ...] | None = None
    """If a list has changed in no other instances than these, their identities."""


class RecordsRestored(Struct, frozen=True, kw_only=True):
    """The CP protocol has loaded a snapshot, so the group now has exactly these records."""

    group: str
    records: tuple[tuple[str, commands.GroupRecord], ...]


class Probed(Struct, frozen=True):
    """The `CheckInstance` with this ID has finished after `took_s` wall-clock seconds."""

    probe_id: int
    checker: Checker
    """The checker's configuration at the start of the check."""
    finding: CheckFinding
    took_s: float


class Tick(Struct, frozen=True):
    """Time has passed. The runtime sends this once at startup, and whenever `next_deadline()` is reached."""


RequestEvent = ClientRequest | PeerRequest
"""An event that gets exactly one reply."""
CallEnded = CallReturned | CallFailed
CpEvent = RecordsApplied | RecordsRestored

NodeEvent = RequestEvent | CallEnded | CpEvent | MembersChanged | PushAcked | Probed | Tick


class Reply(Struct, frozen=True):
    """Answer the `ClientRequest` with this ID."""

    request_id: int
    answer: answers.Answer


class PeerReply(Struct, frozen=True):
    """Answer the `PeerRequest` with this ID."""

    request_id: int
    answer: PeerAnswer


class Lane(StrEnum):
    """A class of peer traffic with its own connection, so that a report never waits behind a sync."""

    CONTROL = "control"
    DATA = "data"
    FORWARD = "forward"


class CallPeer(Struct, frozen=True, kw_only=True):
    """Send a message to a member. Exactly one `CallReturned` or `CallFailed` with this ID must follow."""

    call_id: int
    target: str
    """The member's advertised address. The runtime may connect to another address to reach it."""
    message: PeerMessage
    lane: Lane
    timeout_s: float
    """The timeout of the whole call, in wall-clock seconds."""


class KeyChange(StrEnum):
    """The kind of change to a key."""

    CHANGE = "change"
    DELETE = "delete"


class Notify(Struct, frozen=True):
    """Notify the listeners of a key. They must receive these effects in order (R7)."""

    key: str
    change: KeyChange
    value: Record | None


class Push(Struct, frozen=True, kw_only=True):
    """Send the instances of a service to a subscriber in one datagram (R20). A `PushAcked` may follow."""

    ref: int
    subscriber: Subscriber
    listed: answers.InstancesAnswer
    """The instance list to send."""


class CheckInstance(Struct, frozen=True):
    """Run a health check of an instance (R19). Exactly one `Probed` with this ID must follow."""

    probe_id: int
    target: str
    """The instance's `ip:port`. The runtime may connect to another address to reach it."""
    checker: Checker
    timeout_s: float
    """The timeout of the whole check, in wall-clock seconds."""


class LogEvent(Struct, frozen=True, kw_only=True):
    """Write one structured log line."""

    level: str
    """One of "debug", "info" and "warning"."""
    event: str
    fields: Metadata = ()


NodeEffect = Reply | PeerReply | CallPeer | Notify | Push | CheckInstance | LogEvent

CallOutcome = PeerAnswer | CallFailure
"""The answer to a peer call, or the reason why there is none."""
CallCallback = Callable[[CallOutcome, float], None]
"""A function that receives a call's outcome and the time at which the call ended."""
