"""How a cluster in a search differs from a new one: the schedules it has already run, and its speed.

Some bugs only show in a cluster that has been running for a while, for example after its first log
compaction. A bundle records the age of its cluster, so that a replay can age a new cluster the same way.
"""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from cutheal.harness.faults.catalog import AtLogLine
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.faults.scheduled import ScheduledFault
from cutheal.output.excerpt import pluralize


class EarlierRun(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A run of the test that passed on a cluster which was then reused.

    Args:
        blocks: The schedule of each `cluster.nemesis()` block.
        client_seed: The seed of the clients' operations.
        restored: Whether the nodes were restarted on a copy of their initial data after this run.

    """

    blocks: tuple[Schedule, ...] = ()
    client_seed: int = 0
    restored: bool = False


class ClusterAge(Struct, frozen=True, kw_only=True):
    """The runs that a cluster has been through, oldest first, and the factor by which a search sped it up."""

    earlier: tuple[EarlierRun, ...] = ()
    speed: float = 1.0

    def __str__(self) -> str:
        reused = f"after {pluralize(len(self.earlier), 'earlier schedule')}" if self.earlier else ""
        accelerated = f"at speed {self.speed:g}" if self.speed != 1 else ""
        return f"{reused} {accelerated}".strip()


def age_or_none(earlier: tuple[EarlierRun, ...], speed: float) -> ClusterAge | None:
    """Return the age of a cluster, or None if it is new and runs at the speed that its test asks for."""
    return ClusterAge(earlier=earlier, speed=speed) if earlier or speed != 1 else None


def with_optional_triggers(schedules: Iterable[Schedule]) -> tuple[Schedule, ...]:
    """Return the schedules such that it is no error if the line of an `on-log` fault does not come."""
    return tuple(replace(schedule, faults=tuple(map(_optional, schedule.faults))) for schedule in schedules)


def _optional(entry: ScheduledFault) -> ScheduledFault:
    fault = entry.fault
    return entry.with_fault(replace(fault, optional=True)) if isinstance(fault, AtLogLine) else entry
