"""The commands that the test process sends to the link proxy, and their results.

They are pickled over a private socket pair, which no other process can connect to.
"""

from dataclasses import dataclass
from enum import StrEnum

from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.effects import Effects
from cutheal.harness.faults.selector import Selector
from cutheal.harness.network.forwarding.relay import SocketAddress

"""An IP address with a port, or the path of a Unix socket."""


@dataclass(frozen=True, slots=True)
class Flapping:
    """Turns a rule on and off periodically, starting with on."""

    down_s: float
    up_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkRule:
    """One fault, as the proxy applies it.

    Args:
        cut: the kind of fault.
        effects: what it does to the byte streams. The kinds that drop packets have none.
        selector: the requests that it applies to; None applies it to the whole link.
        response: an HTTP response to send instead of forwarding a selected request.
        flapping: how it is turned on and off; None leaves it on.
    """

    cut: Cut
    effects: Effects
    selector: Selector | None = None
    response: bytes | None = None
    flapping: Flapping | None = None


class Fate(StrEnum):
    """What a fault did to a message."""

    LOST = "discarded by the fault"
    DELAYED = "delayed"
    TRUNCATED = "truncated"
    RESET = "replaced by a reset"
    INTERCEPTED = "answered by cutheal"
    DROPPED = "packets dropped, at some time during the cut"


@dataclass(eq=False, slots=True)
class Message:
    """A turn of a request or a reply: the bytes that one side sent before the other side sent any.

    Times are CLOCK_MONOTONIC. `head` holds the first bytes, and is empty for dropped packets, which the
    proxy never receives.
    """

    time_ns: int
    connection: int
    is_request: bool
    head: bytes
    size_bytes: int = 0
    fate: Fate | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleCounts:
    """What a rule has done.

    Args:
        affected_traffic: whether it made a difference to any traffic; None if that cannot be determined.
        may_affect_later: whether it has only broken idle connections. It can then be measured after its end.
        matches: how many requests its selector counted.
        uncounted_matches: how many more it matched, which only prepared a statement or were incomplete.
        hits: how many requests were faulted.
        requests_seen: how many requests its selector examined.
        first_requests: the first of those.
    """

    affected_traffic: bool | None
    may_affect_later: bool = False
    matches: int = 0
    uncounted_matches: int = 0
    hits: int = 0
    requests_seen: int = 0
    first_requests: tuple[Message, ...] = ()


@dataclass(frozen=True, slots=True)
class DescribeLimits:
    """Returns why this system cannot drop packets, or None if it can."""


@dataclass(frozen=True, slots=True)
class Listen:
    """Creates a link, or adds an address to it. Returns the address, with the port that the kernel chose."""

    link: int
    server: SocketAddress
    address: SocketAddress


@dataclass(frozen=True, slots=True)
class CloseLink:
    """Closes a link with all its connections, and frees its port."""

    link: int


@dataclass(frozen=True, slots=True)
class CountPendingConnects:
    """Returns how many of the link's connections the server has neither accepted nor refused."""

    link: int


@dataclass(frozen=True, slots=True)
class AddRule:
    """Applies a rule. It is active when the command returns."""

    link: int
    rule_id: int
    rule: LinkRule


@dataclass(frozen=True, slots=True)
class MeasureRule:
    """Returns the `RuleCounts` of a rule so far, or None if the link has no such rule."""

    link: int
    rule_id: int


@dataclass(frozen=True, slots=True)
class RemoveRule:
    """Removes a rule and returns its `RuleCounts`, or None if the link has no such rule."""

    link: int
    rule_id: int


@dataclass(frozen=True, slots=True)
class ForgetRules:
    """Stops measuring these removed rules, and resets the connections that they have left half-open."""

    link: int
    rule_ids: frozenset[int]


@dataclass(frozen=True, slots=True)
class ReadTranscript:
    """Returns the recorded messages since a CLOCK_MONOTONIC time, oldest first."""

    link: int
    since_ns: int


LinkCommand = (
    CloseLink | CountPendingConnects | AddRule | MeasureRule | RemoveRule | ForgetRules | ReadTranscript
)
Command = DescribeLimits | Listen | LinkCommand
