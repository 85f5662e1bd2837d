"""The kinds of network faults, their amounts, and their text form, such as `slow(200,50)`.

A `Cut` validates itself when it is created, so a bad kind or amount is rejected before any link is touched.
"""

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import ClassVar, Self, cast

from msgspec import Struct

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SLOW_MAX_MS = 3_600_000
"""One hour. For a longer delay, use `hold`."""

RATE_MAX_KB = 1_000_000
"""One gigabyte per second, which is more than a link can carry."""

SIZE_MAX_BYTES = 1_000_000_000
"""One gigabyte, which is larger than any realistic response."""

DELAY_MAX_US = 60_000_000
"""One minute between two slices."""

PORT_MAX = 65_535

_CUT_SYNTAX = re.compile(r"\s*(?P<kind>\w+)\s*(\((?P<amounts>[^()]*)\))?\s*")
_INTEGER_SYNTAX = re.compile(r"-?[0-9]{1,18}")


class CutKind(StrEnum):
    """What a cut does to an edge (source, target).

    - `blackhole`, `hold` and `slow` affect messages from source to target, whichever side connected.
    - `refuse`, `lose_requests`, `lose_replies` and `reset` affect connections that source opens to target.
    - `rate`, `slow_close`, `slice` and `cut_after` affect the responses on those connections.
    - `loss`, `duplicate` and `reorder` affect packets, so they need namespace mode.
    - `drop` is a blackhole as a firewall makes it: attempts to connect time out too.
    - `half_open` permanently silences the connections that are open now, and lets new ones through.
    """

    BLACKHOLE = "blackhole"
    HOLD = "hold"
    SLOW = "slow"
    REFUSE = "refuse"
    LOSE_REQUESTS = "lose_requests"
    LOSE_REPLIES = "lose_replies"
    RESET = "reset"
    RATE = "rate"
    SLOW_CLOSE = "slow_close"
    SLICE = "slice"
    CUT_AFTER = "cut_after"
    LOSS = "loss"
    DUPLICATE = "duplicate"
    REORDER = "reorder"
    DROP = "drop"
    HALF_OPEN = "half_open"


PACKET_KINDS = frozenset({CutKind.LOSS, CutKind.DUPLICATE, CutKind.REORDER})
"""Kinds that a proxy cannot inject, because it sees only byte streams."""

NOT_ON_TOXIPROXY = PACKET_KINDS | {CutKind.DROP, CutKind.HALF_OPEN}
"""Kinds that need `link` or namespace mode, because a Toxiproxy proxy cannot discard packets."""

STREAM_KINDS = frozenset({CutKind.SLOW_CLOSE, CutKind.SLICE, CutKind.CUT_AFTER})
"""Kinds that the virtual switch cannot inject, because it sees only packets."""

DEGRADING_KINDS = frozenset({CutKind.SLOW, CutKind.RATE, CutKind.DUPLICATE, CutKind.REORDER})
"""Kinds under which every packet still arrives."""

_DISCARDING_KINDS = frozenset(
    {CutKind.BLACKHOLE, CutKind.REFUSE, CutKind.RESET, CutKind.LOSE_REQUESTS, CutKind.LOSE_REPLIES}
)


def kinds_between_nodes(*, netns: bool) -> tuple[CutKind, ...]:
    """Return the kinds that work between the nodes of a cluster, in namespace mode or through proxies."""
    unsupported = STREAM_KINDS if netns else NOT_ON_TOXIPROXY
    return tuple(kind for kind in CutKind if kind not in unsupported)


class Amount(Struct, frozen=True):
    """A numeric parameter of a kind of cut. Its name includes the unit."""

    name: str
    minimum: int
    maximum: int
    default: int | None = None

    def check(self, kind: CutKind, value: object) -> int:
        """Return the value if it is an integer within the bounds, and raise ValueError otherwise."""
        if isinstance(value, bool) or not isinstance(value, int) or not self.minimum <= value <= self.maximum:
            raise ValueError(
                f"{kind}: {self.name}: expected an integer from {self.minimum} to {self.maximum}, "
                f"got {value!r}"
            )
        return value


_PERCENT = Amount("percent", 1, 100)

AMOUNTS: dict[CutKind, tuple[Amount, ...]] = {
    CutKind.SLOW: (Amount("ms", 1, SLOW_MAX_MS), Amount("jitter_ms", 0, SLOW_MAX_MS, default=0)),
    CutKind.RATE: (Amount("kb", 1, RATE_MAX_KB),),
    CutKind.SLOW_CLOSE: (Amount("ms", 1, SLOW_MAX_MS),),
    CutKind.SLICE: (Amount("size_bytes", 1, SIZE_MAX_BYTES), Amount("delay_us", 0, DELAY_MAX_US, default=0)),
    CutKind.CUT_AFTER: (Amount("size_bytes", 1, SIZE_MAX_BYTES),),
    CutKind.LOSS: (_PERCENT,),
    CutKind.DUPLICATE: (_PERCENT,),
    CutKind.REORDER: (_PERCENT,),
}
"""The parameters of each kind that has any. `time_scale` does not apply to them."""


@dataclass(frozen=True, slots=True)
class Cut:
    """A kind of network fault, with its amounts. Wherever a `Cut` is accepted, its text form is too.

    Example:
        with cluster.isolate(s1, Cut.slow(ms=200, jitter_ms=50)):  # or "slow(200,50)"
            ...

    Args:
        kind: What the cut does to traffic.
        amounts: Its parameters, in the order of its text form. Those with a default may be left out.
        port: The only server port that it affects, as set by `cluster.cut(..., port=)`. None means all ports.

    Raises:
        ValueError: There are too few or too many amounts, or one is not an integer within its bounds.
    """

    kind: CutKind
    amounts: tuple[int, ...] = ()
    port: int | None = None

    BLACKHOLE: ClassVar[Cut]
    """Silently discards messages. This is the default."""
    HOLD: ClassVar[Cut]
    """Holds messages back, and delivers them when the cut is healed."""
    REFUSE: ClassVar[Cut]
    """Closes open connections and refuses new ones."""
    LOSE_REQUESTS: ClassVar[Cut]
    """Discards what the source sends on the connections that it opens."""
    LOSE_REPLIES: ClassVar[Cut]
    """Delivers the source's requests, and discards the responses."""
    RESET: ClassVar[Cut]
    """Ends open connections, and resets a new one when it sends data."""
    DROP: ClassVar[Cut]
    """Drops packets as a firewall does, so that attempts to connect time out too."""
    HALF_OPEN: ClassVar[Cut]
    """Permanently silences the connections that are open now, and lets new ones through."""

    def __post_init__(self) -> None:
        parameters = AMOUNTS.get(self.kind, ())
        defaults = [parameter.default for parameter in parameters[len(self.amounts) :]]
        if len(self.amounts) > len(parameters) or None in defaults:
            raise ValueError(f"expected {syntax_of(self.kind)}, got {self}")
        values = zip(parameters, [*self.amounts, *defaults], strict=True)
        amounts = tuple(parameter.check(self.kind, value) for parameter, value in values)
        if self.kind is CutKind.SLOW:
            ms, jitter_ms = amounts
            if jitter_ms > ms:
                raise ValueError(f"slow: jitter_ms: expected at most ms, which is {ms}, got {jitter_ms}")
        object.__setattr__(self, "amounts", amounts)
        if self.port is not None and (type(self.port) is not int or not 1 <= self.port <= PORT_MAX):
            raise ValueError(f"port: expected an integer from 1 to {PORT_MAX}, got {self.port!r}")

    def __repr__(self) -> str:
        return f"<cut {self}>"

    def __str__(self) -> str:
        text = f"{self.kind}({','.join(map(str, self.amounts))})" if self.amounts else str(self.kind)
        return text if self.port is None else f"{text} on port {self.port}"

    @classmethod
    def slow(cls, ms: int, jitter_ms: int = 0) -> Self:
        """Delay every message by `ms` milliseconds, plus or minus up to `jitter_ms`.

        Example:
            cluster.isolate(s1, Cut.slow(ms=200, jitter_ms=50))
        """
        return cls(CutKind.SLOW, (ms, jitter_ms))

    @classmethod
    def rate(cls, kb: int) -> Self:
        """Limit the responses on each connection to `kb` kilobytes (of 1,000 bytes) per second.

        Example:
            cluster.cut(s1, s2, Cut.rate(kb=10))
        """
        return cls(CutKind.RATE, (kb,))

    @classmethod
    def slow_close(cls, ms: int) -> Self:
        """When the target closes a connection, keep the source's end open for another `ms` milliseconds.

        Example:
            cluster.cut(s1, s2, Cut.slow_close(ms=500))
        """
        return cls(CutKind.SLOW_CLOSE, (ms,))

    @classmethod
    def slice(cls, size_bytes: int, delay_us: int = 0) -> Self:
        """Deliver responses in pieces of about `size_bytes`, `delay_us` microseconds apart.

        Example:
            cluster.cut(s1, s2, Cut.slice(size_bytes=10, delay_us=100))
        """
        return cls(CutKind.SLICE, (size_bytes, delay_us))

    @classmethod
    def cut_after(cls, size_bytes: int) -> Self:
        """Close each connection after it has delivered `size_bytes` of responses.

        Example:
            cluster.cut(s1, s2, Cut.cut_after(size_bytes=20))
        """
        return cls(CutKind.CUT_AFTER, (size_bytes,))

    @classmethod
    def loss(cls, percent: int) -> Self:
        """Drop this percentage of packets at random. It needs namespace mode.

        Example:
            cluster.isolate(s1, Cut.loss(percent=30))
        """
        return cls(CutKind.LOSS, (percent,))

    @classmethod
    def duplicate(cls, percent: int) -> Self:
        """Deliver this percentage of packets twice. It needs namespace mode.

        Example:
            cluster.isolate(s1, Cut.duplicate(percent=10))
        """
        return cls(CutKind.DUPLICATE, (percent,))

    @classmethod
    def reorder(cls, percent: int) -> Self:
        """Hold back this percentage of packets, so that later ones overtake them. It needs namespace mode.

        Example:
            cluster.isolate(s1, Cut.reorder(percent=25))
        """
        return cls(CutKind.REORDER, (percent,))

    @property
    def only_loses(self) -> bool:
        """Whether nothing that was sent during the cut can arrive after the heal.

        Example:
            assert Cut.BLACKHOLE.only_loses and not Cut.HOLD.only_loses
        """
        return self.kind in _DISCARDING_KINDS

    @classmethod
    def parse(cls, text: str | Self) -> Self:
        """Parse the text form of a cut. A `Cut` is returned as it is.

        Example:
            assert Cut.parse("slow(200,50)") == Cut.slow(ms=200, jitter_ms=50)

        Raises:
            ValueError: The kind is unknown, or its amounts are invalid. The message lists the valid forms.
        """
        if isinstance(text, cls):
            return text
        match = _CUT_SYNTAX.fullmatch(text) if isinstance(text, str) else None
        if match is None or match["kind"] not in list(CutKind):
            raise ValueError(f"expected one of {', '.join(map(syntax_of, CutKind))}, got {text!r}")
        words = [word.strip() for word in match["amounts"].split(",")] if match["amounts"] else []
        # Other words are passed on unchanged, so that `Amount.check` rejects them with the parameter's name.
        amounts = [int(word) if _INTEGER_SYNTAX.fullmatch(word) else word for word in words]
        return cls(CutKind(match["kind"]), cast("tuple[int, ...]", tuple(amounts)))


def syntax_of(kind: CutKind) -> str:
    """Return the syntax of a kind for messages, such as `slow(ms, jitter_ms=0)`."""
    parameters = [
        amount.name if amount.default is None else f"{amount.name}={amount.default}"
        for amount in AMOUNTS.get(kind, ())
    ]
    return f"{kind}({', '.join(parameters)})" if parameters else str(kind)


Cut.BLACKHOLE = Cut(CutKind.BLACKHOLE)
Cut.HOLD = Cut(CutKind.HOLD)
Cut.REFUSE = Cut(CutKind.REFUSE)
Cut.LOSE_REQUESTS = Cut(CutKind.LOSE_REQUESTS)
Cut.LOSE_REPLIES = Cut(CutKind.LOSE_REPLIES)
Cut.RESET = Cut(CutKind.RESET)
Cut.DROP = Cut(CutKind.DROP)
Cut.HALF_OPEN = Cut(CutKind.HALF_OPEN)
