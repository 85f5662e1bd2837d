"""Generates variants of a failure with fewer faults, or on a cluster with fewer nodes."""

import dataclasses
from collections.abc import Iterable, Iterator
from itertools import combinations, islice

from msgspec.structs import replace

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.roles import ROLES
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.faults.scheduled import ScheduledFault
from cutheal.harness.search.delta_debugging import candidate_subsets
from cutheal.harness.search.fault_script import FaultScript
from cutheal.harness.search.shrink_oracle import Candidate

Schedules = tuple[Schedule, ...]
"""One schedule for each nemesis block of a test."""

MAX_NODE_SUBSETS = 4
"""How many choices of nodes are tried for each smaller cluster size."""


def count_faults(schedules: Iterable[Schedule]) -> int:
    """Return the total number of faults in some schedules."""
    return sum(len(schedule.faults) for schedule in schedules)


def with_fewer_faults(schedules: Schedules, client_seed: int) -> Iterator[Candidate[Schedules]]:
    """Yield candidates with subsets of the faults of all blocks. The longest faults are tried first."""
    durations_s = {
        (block, index): fault.for_s
        for block, schedule in enumerate(schedules)
        for index, fault in enumerate(schedule.faults)
    }
    template = RunRequest(node_count=len(schedules[0].nodes), client_seed=client_seed)
    control = replace(template, schedules=_with_only(schedules, []))
    for kept in candidate_subsets(list(durations_s), priority=lambda position: durations_s[position]):
        smaller = _with_only(schedules, kept)
        yield Candidate(variant=smaller, request=replace(template, schedules=smaller), control=control)


def _with_only(schedules: Schedules, kept: list[tuple[int, int]]) -> Schedules:
    """Return the schedules with only the faults at the given positions, each a block and an index in it."""
    smaller = []
    for block, schedule in enumerate(schedules):
        faults = [fault for index, fault in enumerate(schedule.faults) if (block, index) in kept]
        smaller.append(replace(schedule, faults=tuple(faults)))
    return tuple(smaller)


def on_fewer_nodes(script: FaultScript, original_nodes: tuple[str, ...]) -> Iterator[FaultScript]:
    """Yield the same script on smaller clusters of at least two nodes, without losing a fault.

    A smaller cluster always has the first default names, s1, s2 and so on, so the faults are renamed to
    match. A cluster with custom node names cannot be made smaller.
    """
    nodes = original_nodes[: script.node_count or None]
    if nodes != tuple(f"s{number}" for number in range(1, len(nodes) + 1)):
        return
    for node_count in range(2, len(nodes)):
        yield from islice(_on_node_subsets(script, nodes, node_count), MAX_NODE_SUBSETS)


def _on_node_subsets(script: FaultScript, nodes: tuple[str, ...], node_count: int) -> Iterator[FaultScript]:
    for kept in combinations(nodes, node_count):
        new_names = dict(zip(kept, nodes, strict=False)) | {role: role for role in ROLES}
        faults = [renamed for fault in script.faults if (renamed := _rename_nodes(fault, new_names))]
        if len(faults) == len(script.faults):
            yield dataclasses.replace(script, faults=tuple(faults), node_count=node_count)


def _rename_nodes(entry: ScheduledFault, new_names: dict[str, str]) -> ScheduledFault | None:
    """Return a fault in terms of the remaining nodes, or None if it needs a node that was removed."""
    assignment = {name: (new_names[name],) if name in new_names else () for name in entry.nodes}
    try:
        return entry.with_targets(assignment)
    except ValueError:  # Only a side of a partition can do without one of its nodes.
        return None
