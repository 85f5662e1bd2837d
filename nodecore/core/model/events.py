"""What goes into the core and what comes out of it: closed unions, taken apart with `match`.

The runtime and the simulation speak exactly this; JSON and HTTP are the business of
`cutheal.nodecore.runtime.wire`.
"""

from collections.abc import Callable
from enum import StrEnum

from msgspec import Struct

from cutheal.nodecore.core.model import answers, commands, operations
from cutheal.nodecore.core.model.messages import CallFailure, PeerAnswer, PeerMessage
from cutheal.nodecore.core.model.records import Checker, CheckFinding, Metadata, Record, Subscriber

# ---- events -------------------------------------------------------------------------------------


class Forwarder(Struct, frozen=True):
    """The peer that forwards a client's request."""

    address: str
    """Advertised; "" when it gave none."""
    written: int = 0
    """As `Forward` has it; a foreign member does not say it."""


class ClientRequest(Struct, frozen=True):
    """A client asks, itself or by a peer."""

    request_id: int
    operation: operations.ClientOperation
    forwarded_by: Forwarder | None = None


class PeerRequest(Struct, frozen=True, kw_only=True):
    """A peer's message; `source` is its advertised address, "" when it did not name itself."""

    request_id: int
    source: str
    message: PeerMessage


class CallReturned(Struct, frozen=True):
    """The answer to the Call of that id."""

    call_id: int
    answer: PeerAnswer


class CallFailed(Struct, frozen=True):
    """The Call of that id brought no answer."""

    call_id: int
    failure: CallFailure


class MembersChanged(Struct, frozen=True):
    """The lookup's current list of members (R16); the node adds itself when it is not on it."""

    addresses: tuple[str, ...]


class PushAcked(Struct, frozen=True, kw_only=True):
    """Somebody who sends from that UDP port says that it has the Push of that reference."""

    port: int
    ref: int


class RecordsApplied(Struct, frozen=True):
    """CP has applied a command here: the records of these keys are now so, None for those that are gone."""

    changed: tuple[tuple[str, commands.GroupRecord | None], ...]


class RecordsRestored(Struct, frozen=True, kw_only=True):
    """CP has loaded a snapshot here: a group has exactly these records."""

    group: str
    records: tuple[tuple[str, commands.GroupRecord], ...]


class Probed(Struct, frozen=True):
    """The Probe of that id has ended, after `took_s` real seconds."""

    probe_id: int
    checker: Checker
    """As it was when the probe began."""
    finding: CheckFinding
    took_s: float


class Tick(Struct, frozen=True):
    """Time has passed: the driver sends it when `next_deadline()` is due, and once at the start."""


Requested = ClientRequest | PeerRequest
"""Followed by exactly one reply."""
CallEnded = CallReturned | CallFailed
FromCp = RecordsApplied | RecordsRestored

NodeEvent = Requested | CallEnded | FromCp | MembersChanged | PushAcked | Probed | Tick

# ---- effects ------------------------------------------------------------------------------------


class Reply(Struct, frozen=True):
    """Answer the ClientRequest of that id."""

    request_id: int
    answer: answers.Answer


class PeerReply(Struct, frozen=True):
    """Answer the PeerRequest of that id."""

    request_id: int
    answer: PeerAnswer


class Lane(StrEnum):
    """Each lane of a peer has its own session, so that a report never waits behind a sync."""

    CONTROL = "control"
    DATA = "data"
    FORWARD = "forward"


class CallPeer(Struct, frozen=True, kw_only=True):
    """Say this to a member; exactly one CallReturned or CallFailed with this id must follow."""

    call_id: int
    target: str
    """The member's advertised address; where that is dialled is the driver's business."""
    message: PeerMessage
    lane: Lane
    timeout_s: float
    """Real seconds for the whole call."""


class KeyChange(StrEnum):
    """What happened to a key."""

    CHANGE = "change"
    DELETE = "delete"


class Notify(Struct, frozen=True):
    """Tell the listeners of this key, in the order of these effects (R7)."""

    key: str
    change: KeyChange
    value: Record | None


class Push(Struct, frozen=True, kw_only=True):
    """Send a subscriber the list of a service in one datagram (R20); a PushAcked of its `ref` may follow."""

    ref: int
    subscriber: Subscriber
    listed: answers.InstancesAnswer


class CheckInstance(Struct, frozen=True):
    """Check an instance (R19); exactly one Probed with this id must follow."""

    probe_id: int
    target: str
    """`ip:port` of the instance; where that is dialled is the driver's business."""
    checker: Checker
    timeout_s: float
    """Real seconds for the whole check."""


class LogEvent(Struct, frozen=True, kw_only=True):
    """One structured log line: an event that matters and what belongs to it."""

    level: str
    """debug, info, warning."""
    event: str
    fields: Metadata = ()


NodeEffect = Reply | PeerReply | CallPeer | Notify | Push | CheckInstance | LogEvent

CallOutcome = PeerAnswer | CallFailure
"""How a call ended."""
Ended = Callable[[CallOutcome, float], None]
"""What is done when a call has ended, and when that was."""
