"""Infers the dependency graph of transactions: Adya's ww, wr and rw edges, plus real-time order.

The method is Elle's (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental
Observations", 2020). Each value is written only once, so a read identifies its writer. A read of a list
reveals the version order of that key. For a register it is only known that null came first, and that a
transaction that reads one value and writes another has overwritten it.

An edge is added only if every execution that explains the reads has it. An indeterminate transaction counts
as committed if another one read its writes. Its own reads are unknown.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from heapq import heappop, heappush
from itertools import pairwise
from typing import NamedTuple

from cutheal.harness.checkers.formatting import format_value
from cutheal.harness.checkers.operation import Operation, Value
from cutheal.harness.checkers.transaction_steps import APPEND, KeyHistory, Transaction


class EdgeKind(IntEnum):
    """The kinds of dependencies. If several link two transactions, messages show the lowest."""

    WW = 0
    """The second transaction overwrote a write of the first."""
    WR = 1
    """The second transaction read a write of the first."""
    REALTIME = 2
    """The first transaction completed before the second began."""
    RW = 3
    """An anti-dependency: the second transaction overwrote what the first read."""


class Edge(NamedTuple):
    """A dependency between two transactions, with the key and value that prove it."""

    kind: EdgeKind
    key: Value = None
    value: Value = None

    def describe(self, first: str, second: str) -> str:
        """Describe the edge, given the names of its two transactions."""
        key, value = format_value(self.key), format_value(self.value)
        match self.kind:
            case EdgeKind.WW:
                return f"{first} wrote {key} before {second} wrote {value} to it (ww)"
            case EdgeKind.WR:
                return f"{second} read {value}, which {first} wrote to {key} (wr)"
            case EdgeKind.REALTIME:
                return f"{first} completed before {second} began (real time)"
            case EdgeKind.RW:
                return f"{first} read {key} before {second} wrote {value} to it (rw)"


Dependency = tuple[int, int, Edge]
"""The numbers of two different transactions, and an edge from the first to the second."""


def key_dependencies(history: KeyHistory, *, realtime: bool) -> Iterator[Dependency]:
    """Yield the edges that one key proves. With `realtime`, writes to a register follow real time too."""
    for source, target, edge in _KeyOrder(history, realtime=realtime).edges():
        if source is not None and target is not None and source is not target:
            yield source.number, target.number, edge


def realtime_dependencies(operations: Iterable[Operation]) -> Iterator[Dependency]:
    """Yield the edges that strict serializability adds. The operations are in the order of their numbers."""
    edge = Edge(EdgeKind.REALTIME)
    return ((first, second, edge) for first, second in _realtime_order(enumerate(operations)))


class _KeyOrder:
    """What the reads of one key reveal about the order of its versions."""

    def __init__(self, history: KeyHistory, *, realtime: bool) -> None:
        self._key = history.key
        self._writers = history.writers
        self._realtime = realtime
        self._readers: dict[Value, list[Transaction]] = defaultdict(list)
        self._longest_read: tuple[Value, ...] = ()
        for reader in history.transactions:
            for step, value in reader.external_reads():
                self._readers[value].append(reader)
                if isinstance(step.value, tuple) and len(step.value) >= len(self._longest_read):
                    self._longest_read = step.value

    def edges(self) -> Iterator[tuple[Transaction | None, Transaction | None, Edge]]:
        """Yield each edge with its two ends. None stands for the writer of a value that has none."""
        for value, readers in self._readers.items():
            edge = Edge(EdgeKind.WR, self._key, value)
            yield from ((self._writers.get(value), reader, edge) for reader in readers)
        for old, new in self._version_order():
            overwriter = self._writers.get(new)
            yield self._writers.get(old), overwriter, Edge(EdgeKind.WW, self._key, new)
            for reader in self._readers.get(old, ()):
                yield reader, overwriter, Edge(EdgeKind.RW, self._key, new)

    def _version_order(self) -> Sequence[tuple[Value, Value]]:
        """Return (old, new) pairs of the values that were certainly written. Null is the initial version."""
        in_list = frozenset(self._longest_read)
        versions = [
            (value, writer)
            for value, writer in self._writers.items()
            if writer.is_known or value in in_list or value in self._readers
        ]
        if any(step.f == APPEND for _, writer in versions for step in writer.steps):
            observed = (None, *self._longest_read)
            # An element that no read saw comes after all that one did see.
            unobserved = [(observed[-1], value) for value, _ in versions if value not in in_list]
            return [*pairwise(observed), *unobserved]

        pairs = [(old, new) for new, writer in versions for old in writer.reads_before_writing()]
        if self._realtime:
            last_value = {writer.number: value for value, writer in versions}
            operations = {writer.number: writer.operation for _, writer in versions}
            for first, second in _realtime_order(operations.items()):
                pairs.append((last_value[first], last_value[second]))
        with_predecessor = {new for _, new in pairs}
        return pairs + [(None, value) for value, _ in versions if value not in with_predecessor]


def _realtime_order(numbered: Iterable[tuple[int, Operation]]) -> Iterator[tuple[int, int]]:
    """Yield the transitive reduction of "completed before the other began", given the invocation order."""
    running: list[tuple[int, int, int]] = []  # A heap of (returned, number, invoked).
    frontier: dict[int, int] = {}  # The return of each completed transaction that no completed one follows.
    for number, operation in numbered:
        while running and running[0][0] < operation.invoked:
            returned, latest, invoked = heappop(running)
            frontier = {earlier: end for earlier, end in frontier.items() if end >= invoked}
            frontier[latest] = returned
        for earlier in frontier:
            yield earlier, number
        if operation.returned is not None:
            heappush(running, (operation.returned, number, operation.invoked))
