"""Decides the linearizability of a register without a search, if each value that was read was written once.

This is Gibbons and Korach's result for registers. With unique values, each read identifies its write, and the
operations form clusters: a write, the reads of its value, and, after a compare-and-set, the cluster of the
new value. No other operation can be linearized between those of a cluster. The history is linearizable if and
only if these conditions hold:

1. Each cluster is ordered internally: no operation returns before one that must precede it is invoked.
2. No two forward zones of clusters overlap.
3. No backward zone lies entirely inside a forward zone.

Checking them costs one sort of the clusters, whereas a search may try every order of concurrent operations.
Only null may be written many times, as deletes do. `null_reads` decides its reads.
"""

from collections.abc import Iterator, Sequence
from itertools import chain
from operator import attrgetter

from cutheal.harness.checkers.models import cas_values, value_written
from cutheal.harness.checkers.null_reads import check_null_reads
from cutheal.harness.checkers.operation import Operation, Outcome, Value
from cutheal.harness.checkers.zones import ConflictError, ForwardZones, Zone


def contradiction(operations: Sequence[Operation], initial_value: Value) -> tuple[Operation, ...] | None:
    """Return a few operations that cannot be linearized, or () if the history is linearizable.

    Return None if this method does not apply, because an observed value was written more than once. That
    value may be null, unless a compare-and-set expects or writes null.
    """
    register = _Register(operations, initial_value)
    if register.is_ambiguous:
        return None
    try:
        register.check()
    except ConflictError as conflict:
        return register.with_causes(conflict.operations)
    return ()


class _Register:
    """An index of the operations that wrote, read and replaced each value."""

    def __init__(self, operations: Sequence[Operation], initial_value: Value) -> None:
        self._initial_value = initial_value
        self._writers: dict[Value, Operation | None] = {initial_value: None}
        self._reads: dict[Value, Zone] = {}
        self._cas_from: dict[Value, list[Operation]] = {}
        """The compare-and-sets that expect each value."""
        self._blind_writes: list[Operation] = []
        self._witnesses: dict[Value, Operation | None] = {}
        """For the value of an indeterminate write, an operation that proves that it took effect."""
        self._deletes: list[Zone] = []
        self._null_reads: list[Zone] = []
        self._is_null_apart = not any(call.f == "cas" and None in cas_values(call) for call in operations)
        """Whether null forms no cluster, so that its reads and writes are in the two lists above."""
        rewritten = set()
        indeterminate = []
        for operation in operations:
            if operation.f == "read":
                if operation.outcome is Outcome.OK:
                    self._add_read(operation)
                continue
            value = value_written(operation)
            if value is None and self._is_null_apart:
                self._deletes.append(Zone.of(operation))
                continue
            if value in self._writers:
                rewritten.add(value)
            self._writers.setdefault(value, operation)
            if operation.outcome is Outcome.OK:
                self._add_write(operation)
            else:
                indeterminate.append(operation)
        self._add_observed_writes(indeterminate)
        self.is_ambiguous = any(value in self._reads or value in self._cas_from for value in rewritten)

    def check(self) -> None:
        """Raise ConflictError if the operations are not linearizable. This consumes the index."""
        zones = list(self._zones())
        forward = ForwardZones(zones)
        if self._null_reads:
            check_null_reads(zones, self._deletes, self._null_reads, forward)
            return
        for zone in chain(zones, self._deletes):
            if not zone.is_forward:
                forward.earliest_point(zone)

    def _zones(self) -> Iterator[Zone]:
        """Yield the zone of each cluster, and check condition 1."""
        initial_write = [] if self._initial_value is None and self._is_null_apart else [None]
        for write in (*initial_write, *self._blind_writes):
            zone = Zone.of(write)
            value = self._initial_value if write is None else value_written(write)
            while True:
                if reads := self._reads.pop(value, None):
                    zone.append(reads)
                successors = self._cas_from.pop(value, None)
                if successors is None:
                    break
                cas, *rivals = successors
                if rivals:
                    raise ConflictError(cas, rivals[0])
                zone.append(Zone.of(cas))
                value = value_written(cas)
            yield zone
        self._check_all_consumed()

    def with_causes(self, operations: Sequence[Operation]) -> tuple[Operation, ...]:
        """Add the writes that these operations observed, and the witnesses of indeterminate writes."""
        closure: dict[int, Operation] = {}
        pending: list[Operation | None] = list(operations)
        while pending:
            operation = pending.pop()
            if operation is None or id(operation) in closure:
                continue
            closure[id(operation)] = operation
            if operation.f in ("read", "cas"):
                pending.append(self._writers.get(_value_observed(operation)))
            if operation.outcome is Outcome.INFO:
                pending.append(self._witnesses.get(value_written(operation)))
        return tuple(sorted(closure.values(), key=attrgetter("invoked")))

    def _add_read(self, read: Operation) -> None:
        zone = Zone.of(read)
        if read.result is None and self._is_null_apart:
            self._null_reads.append(zone)
        else:
            self._reads.setdefault(read.result, zone).merge(zone)

    def _add_write(self, operation: Operation) -> None:
        if operation.f == "cas":
            self._cas_from.setdefault(_value_observed(operation), []).append(operation)
        else:
            self._blind_writes.append(operation)

    def _add_observed_writes(self, indeterminate: list[Operation]) -> None:
        """Add the indeterminate writes whose value was observed. The others need not have taken effect."""
        observed = [*self._reads, *self._cas_from]
        by_value = {value_written(operation): operation for operation in indeterminate}
        while observed:
            value = observed.pop()
            write = by_value.pop(value, None)
            if write is not None:
                reads = self._reads.get(value)
                self._witnesses[value] = reads.returns_first if reads else self._cas_from[value][0]
                self._add_write(write)
                if write.f == "cas":
                    observed.append(_value_observed(write))

    def _check_all_consumed(self) -> None:
        """Reject observed values that were never written, or only by a cycle of compare-and-sets."""
        for reads in self._reads.values():
            raise ConflictError(reads.returns_first)
        for cas in chain.from_iterable(self._cas_from.values()):
            if cas.outcome is Outcome.OK:
                raise ConflictError(cas)


def _value_observed(operation: Operation) -> Value:
    return cas_values(operation)[0] if operation.f == "cas" else operation.result
