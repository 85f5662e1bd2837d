"""Zones: the periods in which groups of operations on a register can take effect (Gibbons and Korach).

If one operation of a group returns before another is invoked, the group occupies the register in between.
This is its forward zone. Any other group can take effect at a single point of its backward zone.
"""

from bisect import bisect_left
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter

from cutheal.harness.checkers.operation import Operation, end_of

_BEFORE_ALL = -1


class ConflictError(Exception):
    """Some operations cannot be linearized together."""

    def __init__(self, *operations: Operation | None) -> None:
        self.operations = [operation for operation in operations if operation is not None]


@dataclass(slots=True)
class Zone:
    """The two operations that bound when a group can take effect. None stands for the initial write."""

    returns_first: Operation | None
    invoked_last: Operation | None
    first_return: float
    """The position by which the group has begun to take effect."""
    last_invocation: float
    """The position before which the group cannot have finished taking effect."""

    @classmethod
    def of(cls, operation: Operation | None) -> Zone:
        """Return the zone of a single operation."""
        if operation is None:
            return cls(None, None, _BEFORE_ALL, _BEFORE_ALL)
        return cls(operation, operation, end_of(operation), operation.invoked)

    def merge(self, other: Zone) -> None:
        """Add more operations to the group."""
        if other.first_return < self.first_return:
            self.returns_first, self.first_return = other.returns_first, other.first_return
        if other.last_invocation > self.last_invocation:
            self.invoked_last, self.last_invocation = other.invoked_last, other.last_invocation

    def append(self, other: Zone) -> None:
        """Add operations that must be linearized after all of the group, or raise ConflictError."""
        if other.first_return < self.last_invocation:
            raise ConflictError(self.invoked_last, other.returns_first)
        self.merge(other)

    @property
    def is_forward(self) -> bool:
        """Whether the group occupies the register for a period of time."""
        return self.first_return < self.last_invocation


def conflict_between(*zones: Zone) -> ConflictError:
    """Return the error for zones that rule each other out."""
    return ConflictError(*(bound for zone in zones for bound in (zone.returns_first, zone.invoked_last)))


class ForwardZones:
    """The periods in which a register is occupied. Raises ConflictError if two of them overlap."""

    def __init__(self, zones: Iterable[Zone]) -> None:
        self._zones = sorted((zone for zone in zones if zone.is_forward), key=attrgetter("first_return"))
        self._starts = [zone.first_return for zone in self._zones]
        for earlier, later in pairwise(self._zones):
            if later.first_return < earlier.last_invocation:
                raise conflict_between(earlier, later)

    def around(self, position: float) -> Zone | None:
        """Return the zone that occupies the register at a position, if there is one."""
        index = bisect_left(self._starts, position) - 1
        return self._zones[index] if index >= 0 and position < self._zones[index].last_invocation else None

    def earliest_point(self, backward: Zone) -> float:
        """Return the first free position in a backward zone, or raise ConflictError if it has none."""
        occupant = self.around(backward.last_invocation)
        if occupant is None:
            return backward.last_invocation
        if backward.first_return < occupant.last_invocation:
            raise conflict_between(occupant, backward)
        return occupant.last_invocation
