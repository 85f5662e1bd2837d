"""Decides a register without any search, where each value that somebody read was written only once.

Then it is known which write each read saw, and the operations form blocks: a write, the reads of its value,
and after a compare-and-set the block of its new value. Nothing can come between the operations of a block.

1. A block needs an order in itself: nobody may return before an operation is invoked that has to come first.
2. Where one operation of a block returned before another was invoked, the block holds the register from that
   return to that invocation. No two blocks may hold it at once.
3. Any other block fits in at one moment, unless another one holds the register for all the time there is.

The history is linearizable exactly if all three are so: Gibbons and Korach's result on registers. It takes
as long as to sort the blocks, where a search may have to try every order of what was open at once.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from cutheal.harness.checkers.models import cas_values, written
from cutheal.harness.checkers.operation import Operation, Outcome, Value, end_of


def contradiction(operations: Sequence[Operation], begin: Value) -> tuple[Operation, ...] | None:
    """Return a few operations that have no order; () where all have one, from what it holds at first.

    None: it cannot be told so, for a value that somebody saw was written more than once.
    """
    register = _Register(operations, begin)
    if register.is_ambiguous:
        return None
    try:
        _require_turns(list(register.blocks()))
    except _NoOrderError as found:
        return register.with_causes(found.operations)
    return ()


class _NoOrderError(Exception):
    """These operations have no order."""

    def __init__(self, *operations: Operation | None) -> None:
        self.operations = [one for one in operations if one is not None]


@dataclass(slots=True)
class _Span:
    """The two operations of some that decide when they can take effect; None stands for the beginning."""

    ends_first: Operation | None
    begins_last: Operation | None

    def add(self, other: "_Span") -> None:
        """Take in more operations."""
        if _returned(other.ends_first) < _returned(self.ends_first):
            self.ends_first = other.ends_first
        if _invoked(other.begins_last) > _invoked(self.begins_last):
            self.begins_last = other.begins_last

    def follow(self, other: "_Span") -> None:
        """Take in operations that have to come after all of these."""
        if _returned(other.ends_first) < _invoked(self.begins_last):
            raise _NoOrderError(self.begins_last, other.ends_first)
        self.add(other)

    @property
    def since(self) -> float:
        """When the first returned: by then they have begun to take effect."""
        return _returned(self.ends_first)

    @property
    def until(self) -> float:
        """When the last was invoked: not before that they have all taken effect."""
        return _invoked(self.begins_last)


class _Register:
    """Who wrote, read and replaced each value."""

    def __init__(self, operations: Sequence[Operation], begin: Value) -> None:
        self._begin = begin
        self._writers: dict[Value, Operation | None] = {begin: None}
        self._reads: dict[Value, _Span] = {}
        self._replaced: dict[Value, list[Operation]] = {}
        self._roots: list[Operation] = []
        self._proofs: dict[Value, Operation | None] = {}
        """Who saw a value whose write is of unknown outcome."""
        repeated, unsure = set(), []
        for operation in operations:
            if operation.f == "read":
                if operation.outcome is Outcome.OK:
                    span = _Span(operation, operation)
                    self._reads.setdefault(operation.result, span).add(span)
                continue
            value = written(operation)
            if value in self._writers:
                repeated.add(value)
            self._writers.setdefault(value, operation)
            if operation.outcome is Outcome.OK:
                self._take(operation)
            else:
                unsure.append(operation)
        self._take_those_seen(unsure)
        self.is_ambiguous = any(value in self._reads or value in self._replaced for value in repeated)

    def blocks(self) -> Iterator[_Span]:
        """Yield each block, once: what was seen is taken out on the way. Raises _NoOrderError."""
        for root in (None, *self._roots):
            block = _Span(root, root)
            value = self._begin if root is None else written(root)
            while True:
                reads = self._reads.pop(value, None)
                if reads:
                    block.follow(reads)
                by, *others = self._replaced.pop(value, (None,))
                if by is None:
                    break
                if others:
                    raise _NoOrderError(by, others[0])
                block.follow(_Span(by, by))
                value = written(by)
            yield block
        self._require_nothing_left()

    def with_causes(self, operations: Sequence[Operation]) -> tuple[Operation, ...]:
        """Return operations with all that proves them: who wrote what they saw, who saw what is unknown."""
        found: dict[int, Operation] = {}
        waiting: list[Operation | None] = list(operations)
        while waiting:
            operation = waiting.pop()
            if operation is None or id(operation) in found:
                continue
            found[id(operation)] = operation
            if operation.f in ("read", "cas"):
                waiting.append(self._writers.get(_seen(operation)))
            if operation.outcome is Outcome.INFO:
                waiting.append(self._proofs[written(operation)])
        return tuple(sorted(found.values(), key=_invoked))

    def _take(self, operation: Operation) -> None:
        if operation.f == "cas":
            self._replaced.setdefault(_seen(operation), []).append(operation)
        else:
            self._roots.append(operation)

    def _take_those_seen(self, unsure: list[Operation]) -> None:
        """Take those of unknown outcome whose value somebody saw; the others need not have had an effect."""
        seen = [*self._reads, *self._replaced]
        by_value = {written(operation): operation for operation in unsure}
        while seen:
            value = seen.pop()
            operation = by_value.pop(value, None)
            if operation is not None:
                reads = self._reads.get(value)
                self._proofs[value] = reads.ends_first if reads else self._replaced[value][0]
                self._take(operation)
                if operation.f == "cas":
                    seen.append(_seen(operation))

    def _require_nothing_left(self) -> None:
        """See that all that was seen was written, and not only by compare-and-sets that needed each other."""
        for reads in self._reads.values():
            raise _NoOrderError(reads.ends_first)
        for by in (one for those in self._replaced.values() for one in those if one.outcome is Outcome.OK):
            raise _NoOrderError(by)


def _require_turns(blocks: list[_Span]) -> None:
    """See that the blocks can take turns: steps 2 and 3 of the module's text."""
    holding = sorted((block for block in blocks if block.since < block.until), key=lambda one: one.since)
    for before, after in pairwise(holding):
        if after.since < before.until:
            raise _NoOrderError(before.ends_first, before.begins_last, after.ends_first, after.begins_last)
    starts = [block.since for block in holding]
    for block in blocks:
        place = bisect_left(starts, block.until) - 1
        if block.since >= block.until and place >= 0 and block.since < holding[place].until:
            other = holding[place]
            raise _NoOrderError(other.ends_first, other.begins_last, block.ends_first, block.begins_last)


def _seen(operation: Operation) -> Value:
    return cas_values(operation)[0] if operation.f == "cas" else operation.result


def _invoked(operation: Operation | None) -> float:
    return -1 if operation is None else operation.invoked


def _returned(operation: Operation | None) -> float:
    return -1 if operation is None else end_of(operation)
