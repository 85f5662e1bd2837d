"""Reconstructs a schedule from the faults that were actually injected into a cluster.

Each fault is recorded with the interval in which it was certainly active, relative to the cluster's start.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import permutations
from typing import TypedDict

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.catalog import (
    CutOneWay,
    KillNode,
    LosePower,
    PartitionNodes,
    PauseNode,
    UpgradeNode,
)
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.model import Fault, NodeFault, SelectedRequests
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.faults.scheduled import ScheduledFault, scheduled
from cutheal.harness.faults.selector import Selector, Times
from cutheal.harness.faults.topology import Edge
from cutheal.harness.machine.processes.process import ProcessState

_FAULT_BY_CONDITION: dict[ProcessState, type[NodeFault]] = {
    ProcessState.KILLED: KillNode,
    ProcessState.TERMINATED: KillNode,
    ProcessState.PAUSED: PauseNode,
}
"""A crash is not listed here, because it is not a fault that we injected."""

_INLINE_FLAGS = {re.IGNORECASE: "i", re.MULTILINE: "m", re.DOTALL: "s", re.VERBOSE: "x"}


class _Interval(TypedDict):
    at_s: float
    for_s: float


@dataclass(frozen=True, slots=True)
class _Timeline:
    """Converts `monotonic()` times to scaled seconds since the start of a cluster."""

    started: float
    now: float
    time_scale: float

    def scaled_s(self, time: float) -> float:
        """Return a time in scaled seconds, rounded to a tenth."""
        return round(max(0.0, time - self.started) / self.time_scale, 1)

    def interval(self, start: float, end: float | None) -> _Interval:
        """Round the two ends rather than the length, so that consecutive faults never appear to overlap."""
        at_s = self.scaled_s(start)
        until_s = self.scaled_s(self.now if end is None else end)
        return _Interval(at_s=at_s, for_s=round(max(0.0, until_s - at_s), 1))


def applied_schedule(cluster: ClusterParts, since: float, seed: int | None = None) -> Schedule:
    """Return all faults that were injected into a cluster, with times relative to `since`."""
    timeline = _Timeline(since, monotonic(), cluster.time_scale)
    faults = [*_healable_faults(cluster, timeline), *_process_faults(cluster, timeline)]
    faults.sort(key=lambda fault: fault.at_s)
    names = [node.name for node in cluster.nodes]
    other_endpoints = {name for fault in faults for name in fault.nodes} - set(names)
    names += sorted(other_endpoints)
    return Schedule(
        nodes=tuple(names), faults=tuple(faults), for_s=timeline.scaled_s(timeline.now), seed=seed
    )


def _healable_faults(cluster: ClusterParts, timeline: _Timeline) -> Iterator[ScheduledFault]:
    for fault in cluster.faults.injected:
        interval = timeline.interval(fault.active_since, fault.ended)
        if isinstance(fault, ActiveCut):
            yield from (scheduled(cut, **interval) for cut in _network_faults(fault))
        elif fault.value is not None:  # `_process_faults` derives the others from the nodes' conditions.
            yield scheduled(fault.value, **interval)


def _process_faults(cluster: ClusterParts, timeline: _Timeline) -> Iterator[ScheduledFault]:
    for node in cluster.nodes:
        power_seeds = iter(node.state.power_seeds)
        for condition, start, end in node.state.outages():
            interval = timeline.interval(start, end)
            if condition is ProcessState.POWERED_OFF:
                yield scheduled(LosePower(node=node.name, seed=next(power_seeds)), **interval)
            elif any(start <= time <= (end or timeline.now) for time in node.state.upgrade_times):
                yield scheduled(UpgradeNode(node=node.name), **interval)
            elif condition in _FAULT_BY_CONDITION:
                yield scheduled(_FAULT_BY_CONDITION[condition](node=node.name), **interval)


def _network_faults(fault: ActiveCut) -> Iterator[Fault]:
    """Yield the partition that cuts exactly these edges or, if there is none, one fault for each edge."""
    edges, cut = fault.injected_edges, fault.cut
    requests = None if fault.selector is None else _selected_requests(fault.selector)
    cut_text = str(Cut(cut.kind, cut.amounts))  # A schedule has a separate field for the port.
    sides = _sides(edges)
    between_sides = {
        (source, target) for side, other in permutations(sides, 2) for source in side for target in other
    }
    if len(sides) > 1 and between_sides == set(edges):
        yield PartitionNodes(sides=tuple(sides), cut=cut_text, port=cut.port, requests=requests)
        return
    for source, target in edges:
        yield CutOneWay(source=source, target=target, cut=cut_text, port=cut.port, requests=requests)


def _selected_requests(selector: Selector) -> SelectedRequests:
    pattern = None
    if selector.pattern is not None and selector.literal is None:
        flags = "".join(letter for flag, letter in _INLINE_FLAGS.items() if selector.pattern.flags & flag)
        pattern = (f"(?{flags})" if flags else "") + selector.pattern.pattern.decode("latin-1")
    times: Times = "all" if selector.times is None else selector.times
    return SelectedRequests(matching=selector.literal, pattern=pattern, after=selector.after, times=times)


def _sides(edges: Iterable[Edge]) -> list[tuple[str, ...]]:
    """Group the endpoints that are cut off from the same set of other endpoints."""
    cut_from: dict[str, set[str]] = {}
    for source, target in edges:
        cut_from.setdefault(source, set()).add(target)
        cut_from.setdefault(target, set())
    sides: dict[frozenset[str], list[str]] = {}
    for name in sorted(cut_from):
        sides.setdefault(frozenset(cut_from[name]), []).append(name)
    return [tuple(side) for side in sides.values()]
