"""Watches: the switch's rules that look at the content of packets, and what it reports about them.

A watch with a kind of cut applies that cut to single requests. A watch without one is a trigger: it holds
back a message until the test process has injected a fault.
"""

import re
from dataclasses import dataclass, field

from msgspec import Struct

from cutheal.execution.clock import monotonic
from cutheal.harness.faults.cut import CutKind
from cutheal.harness.faults.topology import Edge

SAMPLES_MAX = 20
SAMPLE_BYTES = 256


class Watch(Struct, frozen=True, kw_only=True):
    """What to look for, and what to do about it.

    Args:
        id: A number that no other watch of the switch has.
        edges: The (source, target) pairs whose traffic is examined.
        targets_of_any_host: What any host sends to one of these is examined too, even if it is new.
        port: If set, only connections to this server port are examined.
        pattern: The source of a regular expression, or None to match everything.
        flags: The flags of that expression.
        after: How many matches pass first.
        times: How many matches are hit after that, or None for all of them.
        kind: The cut for the requests that are hit, or None for a trigger.
        amounts: The amounts of that cut.
        notify_port: For a trigger, the UDP port on localhost that gets a datagram when it is hit.
    """

    id: int
    edges: tuple[Edge, ...]
    targets_of_any_host: tuple[str, ...] = ()
    port: int | None = None
    pattern: bytes | None = None
    flags: int = 0
    after: int = 0
    times: int | None = 1
    kind: CutKind | None = None
    amounts: tuple[int, ...] = ()
    notify_port: int | None = None


class Sample(Struct):
    """The beginning of a request or message that a watch has examined."""

    source: str
    target: str
    head: bytes
    size_bytes: int


class WatchCounts(Struct):
    """What a watch has seen and done.

    Args:
        examined: The requests, or for a trigger the segments and datagrams, that it has looked at.
        matches: How many matches it has found, including those that `after` and `times` let pass.
        hits: How many of those it has acted on.
        affected: The packets that it has dropped, rejected or held.
        last_hit: The source and the target of the latest hit.
        last_hit_at: Its CLOCK_MONOTONIC time.
        samples: The first of the things that it has examined.
    """

    examined: int = 0
    matches: int = 0
    hits: int = 0
    affected: int = 0
    last_hit: Edge | None = None
    last_hit_at: float = 0.0
    samples: list[Sample] = []


@dataclass(eq=False)
class ActiveWatch:
    """A watch in the switch, with its counters."""

    watch: Watch
    counts: WatchCounts = field(default_factory=WatchCounts)

    def __post_init__(self) -> None:
        source = self.watch.pattern
        self.pattern = None if source is None else re.compile(source, self.watch.flags)
        self.edges = frozenset(self.watch.edges)

    def __str__(self) -> str:
        return "a trigger" if self.watch.kind is None else f"{self.watch.kind} for single requests"

    def note_examined(self, edge: Edge, data: bytes) -> None:
        """Count a request or a message, and keep it for the error that is raised if nothing matches."""
        self.counts.examined += 1
        if len(self.counts.samples) < SAMPLES_MAX:
            self.counts.samples.append(Sample(*edge, data[:SAMPLE_BYTES], len(data)))

    def count_match(self, edge: Edge) -> bool:
        """Count a match, and return whether it is a hit."""
        counts = self.counts
        counts.matches += 1
        if counts.matches <= self.watch.after or counts.hits == self.watch.times:
            return False
        counts.hits += 1
        counts.last_hit, counts.last_hit_at = edge, monotonic()
        return True
