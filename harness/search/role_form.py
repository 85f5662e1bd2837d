"""Rewrites the schedule of a failed run in terms of roles.

Each run elects its own leader. A failure that came from killing s2 while s2 led comes back in one run of
three under `kill s2`, and in every run under `kill leader`.
"""

from collections import defaultdict
from collections.abc import Sequence

from msgspec.structs import replace

from cutheal.harness.faults.catalog import PartitionNodes, UpgradeNode
from cutheal.harness.faults.roles import FOLLOWER, LEADER, OTHERS, ROLES, FaultStart, roles_of
from cutheal.harness.faults.schedule import Schedule, uses_roles
from cutheal.harness.faults.scheduled import ScheduledFault


def role_form(schedule: Schedule, starts: Sequence[FaultStart]) -> Schedule:
    """Return a schedule in which each fault names the roles that its nodes had when it started.

    A fault keeps its names if no leader was known, or if roles cannot tell its nodes apart. Nodes outside the
    leader's group have no role, and keep their names too.
    """
    if not set(ROLES).isdisjoint(schedule.nodes):
        return schedule
    by_index = {start.index: start for start in starts}
    faults = [
        _with_roles(fault, schedule, by_index.get(index)) for index, fault in enumerate(schedule.faults)
    ]
    return replace(schedule, faults=tuple(faults))


def with_actual_times(schedule: Schedule, starts: Sequence[FaultStart]) -> Schedule:
    """Return a schedule whose faults are as late as they were after waiting for their roles.

    Sequential calls in the planned order could wait for a leader while an earlier fault prevents an election.
    """
    if not uses_roles(schedule):
        return schedule
    actual_s: dict[float, float] = {}
    for start in starts:
        if start.index < len(schedule.faults):  # The user may have edited the schedule.
            actual_s.setdefault(schedule.faults[start.index].at_s, start.at_s)
    faults = [replace(fault, at_s=actual_s.get(fault.at_s, fault.at_s)) for fault in schedule.faults]
    try:
        return replace(schedule, faults=tuple(faults))
    except ValueError:  # Rounding has made two faults of one node overlap.
        return schedule


def _with_roles(entry: ScheduledFault, schedule: Schedule, start: FaultStart | None) -> ScheduledFault:
    fault = entry.fault
    if (
        start is None
        or start.leader is None
        or isinstance(fault, UpgradeNode)
        or roles_of(fault, schedule.nodes)
    ):
        return entry
    leader = start.leader
    if not isinstance(fault, PartitionNodes) and _hits_every_node(entry, schedule):
        return entry
    others = _largest_group(fault, schedule.nodes, leader) if isinstance(fault, PartitionNodes) else []
    singled_out = entry.nodes.intersection(start.group or schedule.nodes) - set(others)
    if len(singled_out - {leader}) > 1:
        return entry
    roles: dict[str, tuple[str, ...]] = {
        node: (LEADER if node == leader else FOLLOWER,) for node in singled_out
    }
    for position, node in enumerate(others):
        roles[node] = () if position else (OTHERS,)
    return entry.with_targets(roles)


def _hits_every_node(entry: ScheduledFault, schedule: Schedule) -> bool:
    """Return whether a fault and those of its kind that start with it treat all nodes alike."""
    together = [other for other in schedule.faults if (other.kind, other.at_s) == (entry.kind, entry.at_s)]
    return len(together) >= len(schedule.nodes)


def _largest_group(partition: PartitionNodes, nodes: Sequence[str], leader: str) -> list[str]:
    """Return the nodes that `others` can stand for: the most that are on the same sides."""
    if set(partition.targets) != set(nodes):
        return []
    groups: dict[tuple[bool, ...], list[str]] = defaultdict(list)
    for node in nodes:
        groups[tuple(node in side for side in partition.sides)].append(node)
    return max(groups.values(), key=lambda group: len(set(group) - {leader}) + len(group))
