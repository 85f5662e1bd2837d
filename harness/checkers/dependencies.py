"""Which transaction has to come before which, by what they wrote and read.

This is how Elle infers it (Kingsbury and Alvaro, "Elle: inferring isolation anomalies from experimental
observations", 2020), with the dependencies that Adya defined (1999). Each value is written once, so a read
names who wrote it. Who reads a list knows the order of its elements; of a register only that it was empty at
first, and that who has read a value and writes another one replaces it.

Invariant: a dependency is only where every order that explains the reads has it. A transaction of unknown
outcome has taken effect if somebody read what it wrote; what it has read itself is not known.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from heapq import heappop, heappush
from math import inf
from typing import NamedTuple

from cutheal.harness.checkers.explain import in_words
from cutheal.harness.checkers.operation import BadOperation, Operation, Outcome, Value

READ, WRITE, APPEND = "r", "w", "append"
_NAMES = {"r": READ, "read": READ, "w": WRITE, "write": WRITE, "append": APPEND}


class Step(NamedTuple):
    """One thing that a transaction does: `Step("append", "x", 5)`, `Step("r", "x", (1, 5))`."""

    f: str
    key: Value
    value: Value


class DependencyKind(IntEnum):
    """Why one comes before another, the plainest reason first."""

    WROTE_BEFORE = 0
    """ww: both wrote, in this order."""
    READ_BY = 1
    """wr: the second read what the first wrote."""
    ENDED_BEFORE = 2
    """The first had ended when the second began."""
    READ_BEFORE = 3
    """rw: the first read what the second replaced."""


class Reason(NamedTuple):
    """What proves a dependency."""

    kind: DependencyKind
    key: Value = None
    value: Value = None

    def in_words(self, first: str, second: str) -> str:
        """Return it with the names of both transactions."""
        key, value = in_words(self.key), in_words(self.value)
        match self.kind:
            case DependencyKind.WROTE_BEFORE:
                return f"{first} wrote {key} before {second} wrote {value} there"
            case DependencyKind.READ_BY:
                return f"{second} read {value}, which {first} wrote to {key}"
            case DependencyKind.ENDED_BEFORE:
                return f"{first} had ended when {second} began"
            case DependencyKind.READ_BEFORE:
                return f"{first} read {key} as it was before {second} wrote {value} there"


@dataclass(frozen=True, slots=True, eq=False)
class Transaction:
    """An operation `txn`, and what it did step by step."""

    number: int
    operation: Operation
    steps: tuple[Step, ...]

    @property
    def is_known(self) -> bool:
        """Whether it took effect, and its reads are known."""
        return self.operation.outcome is Outcome.OK

    def writes(self) -> Iterator[Step]:
        """Yield what it writes or appends."""
        return (step for step in self.steps if step.f != READ)

    def reads(self) -> Iterator[tuple[Step, Value]]:
        """Yield each read of others' values, with the one it saw last; null where there was none."""
        own = {(step.key, step.value) for step in self.writes()}
        for step in self.steps if self.is_known else ():
            if step.f == READ:
                seen = step.value if isinstance(step.value, tuple) else (step.value,)
                others = [value for value in seen if (step.key, value) not in own]
                if others or not seen:
                    yield step, others[-1] if others else None

    def read_before_writing(self, key: Value) -> Iterator[Value]:
        """Yield what it found in a register that it then wrote to."""
        for step in self.steps if self.is_known else ():
            if step.key == key and step.f != READ:
                return
            if step.key == key:
                yield step.value


@dataclass(slots=True)
class Writers:
    """Who wrote each value of each key."""

    committed: dict[tuple[Value, Value], Transaction] = field(default_factory=dict)
    """Those that took effect, or may have."""
    refused: dict[tuple[Value, Value], Transaction] = field(default_factory=dict)
    """Those that certainly did not."""


class Dependencies:
    """Who comes before whom, and why.

    Args:
        in_real_time: whether who has ended comes before who begins later, as strict serializability says.

    """

    def __init__(self, transactions: Sequence[Transaction], writers: Writers, *, in_real_time: bool) -> None:
        self.after: dict[int, dict[int, list[Reason]]] = defaultdict(dict)
        self._writers = writers.committed
        self._in_real_time = in_real_time
        self._readers: dict[tuple[Value, Value], list[Transaction]] = defaultdict(list)
        self._lists: dict[Value, tuple[Value, ...]] = {}
        """The longest read of each list."""
        for one in transactions:
            self._take_reads(one)
        for key, values in self._written().items():
            for old, new in self._replaced(key, values):
                self._follow(key, old, new)
        if in_real_time:
            for first, second in _ended_before(transactions):
                self._add(first, second, Reason(DependencyKind.ENDED_BEFORE))

    def _take_reads(self, one: Transaction) -> None:
        for step, value in one.reads():
            self._readers[step.key, value].append(one)
            self._add(
                self._writers.get((step.key, value)), one, Reason(DependencyKind.READ_BY, step.key, value)
            )
            if isinstance(step.value, tuple) and len(step.value) >= len(self._lists.get(step.key, ())):
                self._lists[step.key] = step.value

    def _written(self) -> dict[Value, list[tuple[Value, Transaction]]]:
        """Return the values of each key that were certainly written, with who did it."""
        seen = {(key, value) for key, values in self._lists.items() for value in values}
        written: dict[Value, list[tuple[Value, Transaction]]] = defaultdict(list)
        for (key, value), writer in self._writers.items():
            if writer.is_known or (key, value) in seen or (key, value) in self._readers:
                written[key].append((value, writer))
        return written

    def _replaced(
        self, key: Value, written: Sequence[tuple[Value, Transaction]]
    ) -> Iterator[tuple[Value, Value]]:
        """Yield each value of a key with one that came after it."""
        if any(step.f == APPEND for _, writer in written for step in writer.writes() if step.key == key):
            order = self._lists.get(key, ())
            yield from zip((None, *order), order, strict=False)
            last, known = order[-1] if order else None, frozenset(order)
            yield from ((last, value) for value, _ in written if value not in known)
            return
        followed = [(seen, value) for value, writer in written for seen in writer.read_before_writing(key)]
        if self._in_real_time:
            value_of = {writer.number: value for value, writer in written}  # the last that it wrote
            pairs = _ended_before(list(dict.fromkeys(writer for _, writer in written)))
            followed += [(value_of[first.number], value_of[second.number]) for first, second in pairs]
        later = {new for _, new in followed}
        yield from followed
        yield from ((None, value) for value, _ in written if value not in later)

    def _follow(self, key: Value, old: Value, new: Value) -> None:
        """Take in that a value came after another one."""
        by = self._writers.get((key, new))
        self._add(self._writers.get((key, old)), by, Reason(DependencyKind.WROTE_BEFORE, key, new))
        for reader in self._readers.get((key, old), ()):
            self._add(reader, by, Reason(DependencyKind.READ_BEFORE, key, new))

    def _add(self, first: Transaction | None, second: Transaction | None, reason: Reason) -> None:
        if first is not None and second is not None and first is not second:
            reasons = self.after[first.number].setdefault(second.number, [])
            if all(other.kind is not reason.kind for other in reasons):
                reasons.append(reason)


def transactions_of(operations: Iterable[Operation]) -> list[Transaction]:
    """Return the transactions of a history in the order of their invocation. Raises BadOperation."""
    found: list[Transaction] = []
    for one in sorted(operations, key=lambda one: one.invoked):
        done = one.result if one.outcome is Outcome.OK else one.value
        if one.f != "txn" or not isinstance(done, tuple):
            raise BadOperation(f"process {one.process}: expected a txn with a list of steps, got {one.f!r}")
        found.append(Transaction(len(found), one, tuple(_step(one, step) for step in done)))
    return found


def writers_of(transactions: Iterable[Transaction]) -> Writers:
    """Return who wrote what.

    Raises BadOperation where a value was written twice to a key: nobody knows whose a read has seen.
    """
    writers = Writers()
    for one in transactions:
        is_refused = one.operation.outcome is Outcome.FAIL
        found = writers.refused if is_refused else writers.committed
        for step in one.writes():
            other = found.setdefault((step.key, step.value), one)
            if other is not one and not is_refused:
                raise BadOperation(
                    f"process {one.operation.process}: expected that each value is written once to a key, "
                    f"got {in_words(step.value)} for {in_words(step.key)} again"
                )
    return writers


def _step(operation: Operation, step: Value) -> Step:
    if not isinstance(step, tuple) or len(step) != 3 or step[0] not in _NAMES:
        raise BadOperation(
            f"process {operation.process}: expected a step such as ['append', 'x', 5], ['r', 'x', null] or "
            f"['w', 'x', 5], got {in_words(step)}"
        )
    f, key, value = step
    if _NAMES[str(f)] != READ and isinstance(value, tuple):
        raise BadOperation(
            f"process {operation.process}: expected a number or a text to write, got {in_words(value)}"
        )
    return Step(_NAMES[str(f)], key, value)


def _ended_before(transactions: Sequence[Transaction]) -> Iterator[tuple[Transaction, Transaction]]:
    """Yield who had ended before who began; where a third one fits between them, that follows from others."""
    running: list[tuple[int, int, Transaction]] = []
    ended: list[Transaction] = []  # and followed by nobody who has ended too
    for one in sorted(transactions, key=lambda one: one.operation.invoked):
        while running and running[0][0] < one.operation.invoked:
            _, _, latest = heappop(running)
            ended = [other for other in ended if not other.operation.ended_before(latest.operation)]
            ended.append(latest)
        yield from ((other, one) for other in ended)
        if one.operation.returned is not None:
            heappush(running, (one.operation.returned, one.number, one))


# Invariant: whether there is one is decided in linear time, by the strongly connected parts of the graph
# (Gabow, 2000); only then is a short one looked for.

Successors = Callable[[int], Iterable[int]]
"""What has to come after a node."""

STARTS_MAX = 100
"""Nodes of a part from which the shortest circle is looked for."""


def circles(nodes: Iterable[int], after: Successors) -> Iterator[list[int]]:
    """Yield a short circle of each part that has one: `circles([1, 2, 3], {1: [2], 2: [1], 3: []}.get)`."""
    for part in knots(nodes, after):
        inside = frozenset(part)
        found: list[int] = []
        for start in part[:STARTS_MAX]:
            circle = _circle_from(start, after, inside, len(found))
            found = circle or found
            if len(found) == 2:
                break
        yield found


def knots(nodes: Iterable[int], after: Successors) -> Iterator[Sequence[int]]:
    """Yield each set of nodes that all come before one another, sorted; those of one node are left out."""
    open_: list[int] = []  # nodes whose part is not known yet
    places: dict[int, float] = {}  # of each node in that list; infinity once its part is known
    begins = [-1]  # the places at which a part may begin
    way = [(-1, iter(nodes))]  # in place of recursion; it starts outside, from where all nodes are reached
    while way:
        place, others = way[-1]
        for other in others:
            if other not in places:
                places[other] = len(open_)
                begins.append(len(open_))
                way.append((len(open_), iter(after(other))))
                open_.append(other)
                break
            while begins[-1] > places[other]:  # a way back: all that came after that node are of its part
                begins.pop()
        else:
            way.pop()
            if begins[-1] == place:
                begins.pop()
                part, open_[place:] = open_[place:], []
                places.update(dict.fromkeys(part, inf))
                if len(part) > 1:
                    yield sorted(part)


def _circle_from(start: int, after: Successors, inside: frozenset[int], shorter_than: int) -> list[int]:
    """Return the shortest circle through a node; [] where it is no shorter than one that is known."""
    before = {start: start}
    edge, length = [start], 1
    while edge and (not shorter_than or length < shorter_than):
        reached = []
        for node in edge:
            for other in after(node):
                if other == start:
                    circle = [node]
                    while circle[-1] != start:
                        circle.append(before[circle[-1]])
                    return circle[::-1]
                if other in inside and other not in before:
                    before[other] = node
                    reached.append(other)
        edge, length = reached, length + 1
    return []
