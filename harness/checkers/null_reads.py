"""Decides whether the deletes of a key explain its reads of null, if all other values are unique.

Such a read does not identify its delete, but one pass over the history finds an order if there is any,
because it does each thing at the moment that leaves the most choices:

- A read of null takes effect as soon as the key is empty.
- A cluster of a write and its reads takes effect when that hides no empty key: while the key has a value, or
  just before a delete. Otherwise it waits until its time is up.
- A delete waits until its own time is up, or that of a read which needs it. Of several deletes, the read
  takes the one that returns first, so indeterminate deletes are used last.

What is invoked inside a forward zone waits for the end of that zone. So whatever happens in the pass during
the zone could have happened just before it.
"""

from collections.abc import Iterator, Sequence
from enum import IntEnum
from heapq import heappop, heappush
from math import inf
from typing import NamedTuple

from cutheal.harness.checkers.zones import ConflictError, ForwardZones, Zone, conflict_between


class _Event(IntEnum):
    """What happens at a position, in the order that applies if positions are equal."""

    FORWARD_ZONE_ENDS = 0
    WRITE_BEGINS = 1
    DELETE_BEGINS = 2
    READ_BEGINS = 3
    WRITE_IS_DUE = 4
    DELETE_IS_DUE = 5
    READ_IS_DUE = 6


class _Repair(NamedTuple):
    """A read of null that has followed a write, and the delete that was used up between them."""

    write: Zone
    delete: Zone
    read: Zone


def check_null_reads(
    writes: Sequence[Zone], deletes: Sequence[Zone], reads: Sequence[Zone], forward: ForwardZones
) -> None:
    """Raise ConflictError unless a key that is empty at first can be empty during each of the reads.

    Args:
        writes: The zone of each cluster whose value is not null.
        deletes: The zone of each delete.
        reads: The zone of each read of null.
        forward: The forward zones among `writes`.
    """
    holder: Zone | None = None  # A cluster that has taken effect since the last delete.
    waiting_writes: set[int] = set()
    waiting_reads: dict[int, Zone] = {}  # Each has the holder that it has found.
    unused_deletes: list[tuple[float, int]] = []  # A heap, ordered by return.
    repairs: list[_Repair] = []
    for position, event, index in sorted(_events(writes, deletes, reads, forward)):
        if event is _Event.WRITE_BEGINS and holder is None:
            waiting_writes.add(index)
        elif event is _Event.DELETE_BEGINS:
            heappush(unused_deletes, (deletes[index].first_return, index))
        elif event is _Event.READ_BEGINS and holder is not None:
            waiting_reads[index] = holder
        elif event is _Event.FORWARD_ZONE_ENDS or (event is _Event.WRITE_IS_DUE and index in waiting_writes):
            holder = writes[index]
            waiting_writes.clear()
        elif event is _Event.DELETE_IS_DUE and unused_deletes and unused_deletes[0] == (position, index):
            heappop(unused_deletes)
            holder = None
            waiting_writes.clear()
            waiting_reads.clear()
        elif event is _Event.READ_IS_DUE and index in waiting_reads:
            if not unused_deletes:
                raise _lack_of_deletes(waiting_reads[index], reads[index], repairs, forward)
            repairs.append(_Repair(waiting_reads[index], deletes[heappop(unused_deletes)[1]], reads[index]))
            holder = None
            waiting_reads.clear()


def _events(
    writes: Sequence[Zone], deletes: Sequence[Zone], reads: Sequence[Zone], forward: ForwardZones
) -> Iterator[tuple[float, _Event, int]]:
    """Yield the position and the kind of each event, with the index of its zone."""
    for zones, begins, is_due in (
        (writes, _Event.WRITE_BEGINS, _Event.WRITE_IS_DUE),
        (deletes, _Event.DELETE_BEGINS, _Event.DELETE_IS_DUE),
        (reads, _Event.READ_BEGINS, _Event.READ_IS_DUE),
    ):
        for index, zone in enumerate(zones):
            if zone.is_forward:
                yield zone.last_invocation, _Event.FORWARD_ZONE_ENDS, index
                continue
            yield forward.earliest_point(zone), begins, index
            if zone.first_return < inf:
                yield zone.first_return, is_due, index


def _lack_of_deletes(
    write: Zone, read: Zone, repairs: Sequence[_Repair], forward: ForwardZones
) -> ConflictError:
    """Return the error for a read without a delete, with the reads that need the deletes it could use."""
    zones, reads, since = [write], [read], write.last_invocation
    for repair in reversed(repairs):
        if repair.delete.first_return >= since:
            zones += [repair.write, repair.delete]
            reads.append(repair.read)
            since = repair.write.last_invocation
    # A forward zone can keep a read from a delete that is concurrent with it.
    obstacles = filter(None, (forward.around(needy.first_return) for needy in reads))
    return conflict_between(*zones, *reads, *obstacles)
