"""Derives the values that one key may have once its replicas have converged.

A *change* is a write or a delete. An acknowledged change *replaces* an earlier one if its node had shown that
one, or if both went through one node while no fault began or ended. Last writer wins, add wins, remove wins,
a primary and a quorum all respect that order. They differ only in which of the remaining changes wins.

A set of changes is an integer, in which bit `n` stands for the key's change number `n`.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from functools import reduce
from itertools import pairwise
from operator import or_
from typing import NamedTuple

from cutheal.harness.checkers.formatting import format_key
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.models import value_written
from cutheal.harness.checkers.operation import BadOperation, Operation, Outcome, Value
from cutheal.harness.checkers.promises import DataLoss

MAX_CHANGES_PER_KEY = 20_000
"""The memory for one key grows with the square of this number."""

Changes = int


class Circumstances(NamedTuple):
    """What the order of changes depends on, besides the operations. The sequences are sorted by time."""

    latest_wins: bool
    losses: Sequence[DataLoss]
    boundaries_ns: Sequence[int]
    """The times at which a fault began or ended."""

    @classmethod
    def of(cls, history: History) -> "Circumstances":
        """Return the circumstances that a history has recorded."""
        times = [fault.since_ns for fault in history.faults]
        times += [fault.until_ns for fault in history.faults if fault.until_ns is not None]
        times += [loss.time_ns for loss in history.losses]
        return cls(history.promises.conflicts == "latest", sorted(history.losses), sorted(times))


class ChangeOrder:
    """Replays the operations on one key, and notes which change replaces which."""

    def __init__(self, subhistory: Sequence[Operation], circumstances: Circumstances) -> None:
        self._circumstances = circumstances
        self._changes: list[Operation] = []
        self._replaced_by: list[Changes] = []
        """For each change, those that it replaces, directly or not."""
        self._by_value: dict[Value, Changes] = defaultdict(int)
        self._acknowledged: Changes = 0
        self._uncertain: Changes = 0
        """The changes that may have been lost with a node's data."""
        self._shown: dict[str, Changes] = defaultdict(int)
        """For each node, what its reads prove that it has received."""
        self._last_value_read: dict[str, tuple[Operation, Changes]] = {}
        self._passed_through: dict[tuple[str, int], Changes] = defaultdict(int)
        """What each node has acknowledged in each period between two boundaries."""
        self._last_loss_ns: int | None = None
        self._replay(subhistory)
        self._certain = self._acknowledged & ~self._uncertain
        replaced = _union(self._replaced_by[number] for number in _members(self._certain))
        self._remaining = self._all & ~replaced

    def legal_values(self) -> list[Value]:
        """Return the values that the key may have in the end. None stands for no value."""
        deletes = self._by_value[None]
        writes = self._remaining & ~deletes
        values = list(dict.fromkeys(self._changes[number].value for number in _members(writes)))
        # If removes win, a write survives only if it has replaced every delete.
        if all(deletes & ~self._replaced_by[number] for number in _members(writes & self._certain)):
            values.append(None)
        return values

    def successors(self, value: Value) -> list[Operation]:
        """Return the remaining changes that have replaced a value. Every write replaces the first absence."""
        sources = self._by_value[value]
        return [
            self._changes[number]
            for number in _members(self._remaining & self._certain)
            if value is None or self._replaced_by[number] & sources
        ]

    def has_conflict(self) -> bool:
        """Return whether one node has changed the key without having shown the change of another."""
        acknowledged = list(_members(self._acknowledged))
        return any(
            self._changes[first].node != self._changes[second].node
            and not self._replaced_by[second] >> first & 1
            for first, second in pairwise(acknowledged)
        )

    @property
    def _all(self) -> Changes:
        return (1 << len(self._changes)) - 1

    def _replay(self, subhistory: Sequence[Operation]) -> None:
        losses = deque(self._circumstances.losses)
        numbers: dict[int, int] = {}
        for event in _events(subhistory):
            while losses and losses[0].time_ns < event.time_ns:
                self._lose_data(losses.popleft())
            operation = subhistory[event.row]
            if operation.f == "read":
                self._end_read(operation)
            elif event.is_end:
                self._acknowledge(numbers[event.row])
            else:
                numbers[event.row] = len(self._changes)
                self._begin_change(operation)
        for loss in losses:
            self._lose_data(loss)

    def _begin_change(self, change: Operation) -> None:
        if len(self._changes) == MAX_CHANGES_PER_KEY:
            limit = f"the limit of {MAX_CHANGES_PER_KEY:,} writes and deletes"
            raise BadOperation(f"{format_key(change.key)} has more than {limit}; use more keys")
        if change.outcome is not Outcome.OK:
            replaced = 0
        elif self._circumstances.latest_wins:
            replaced = self._acknowledged
        else:
            replaced = self._shown[change.serving_node] & self._acknowledged
            if (period := self._period_of(change)) is not None:
                replaced |= self._passed_through[change.serving_node, period]
        self._by_value[value_written(change)] |= 1 << len(self._changes)
        self._changes.append(change)
        self._replaced_by.append(replaced)

    def _acknowledge(self, number: int) -> None:
        change = self._changes[number]
        self._acknowledged |= 1 << number
        if (period := self._period_of(change)) is not None:
            self._passed_through[change.serving_node, period] |= self._with_predecessors(number)

    def _end_read(self, read: Operation) -> None:
        if self._last_loss_ns is not None and read.invoked_ns <= self._last_loss_ns:
            return  # The response may stem from the data that is gone.
        node = read.serving_node
        sources = self._by_value[read.result]
        if read.result is not None:
            proved = self._common_to(sources)
            self._last_value_read[node] = read, proved
            self._shown[node] |= proved
        elif node in self._last_value_read:
            value_read, older = self._last_value_read[node]
            if value_read.ended_before(read):
                del self._last_value_read[node]
                self._shown[node] |= self._common_to(sources & ~older)

    def _lose_data(self, loss: DataLoss) -> None:
        self._last_loss_ns = loss.time_ns
        self._shown.pop(loss.node, None)
        self._last_value_read.pop(loss.node, None)
        self._uncertain |= self._all & ~_union(self._shown.values())

    def _common_to(self, candidates: Changes) -> Changes:
        """Return what a node has certainly received if it shows one of these changes."""
        common = self._all if candidates else 0
        for number in _members(candidates):
            common &= self._with_predecessors(number)
            if not common:
                break
        return common

    def _with_predecessors(self, number: int) -> Changes:
        return self._replaced_by[number] | 1 << number

    def _period_of(self, change: Operation) -> int | None:
        """Return the number of boundaries before a change, or None if it spans one."""
        boundaries_ns = self._circumstances.boundaries_ns
        period = bisect_left(boundaries_ns, change.invoked_ns)
        return period if period == bisect_right(boundaries_ns, change.returned_ns or 0) else None


class _Event(NamedTuple):
    position: int
    is_end: bool
    time_ns: int
    row: int


def _events(subhistory: Sequence[Operation]) -> list[_Event]:
    """Return the start of each change that was not refused, and the end of each successful operation."""
    events = []
    for row, operation in enumerate(subhistory):
        if operation.f != "read" and operation.outcome is not Outcome.FAIL:
            events.append(_Event(operation.invoked, False, operation.invoked_ns, row))
        if operation.returned is not None:
            events.append(_Event(operation.returned, True, operation.returned_ns or 0, row))
    return sorted(events)


def _members(changes: Changes) -> Iterator[int]:
    while changes:
        lowest = changes & -changes
        yield lowest.bit_length() - 1
        changes ^= lowest


def _union(sets: Iterable[Changes]) -> Changes:
    return reduce(or_, sets, 0)
