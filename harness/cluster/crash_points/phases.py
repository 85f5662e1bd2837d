"""Divides a recording into phases, each of which lasts from one start or end of a fault to the next."""

import math
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from cutheal.harness.cluster.leaders.leader_finder import Sighting
from cutheal.harness.cluster.nodes.state import NodeState
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.machine.processes.process import ProcessState

SUBJECT = "{node}"


class Phase(NamedTuple):
    """A period of a recording.

    Args:
        since: The CLOCK_MONOTONIC time at which it begins.
        clause: What was going on, such as "while {node} was catching up", or None if nothing special was.
        nodes: The nodes that it singles out. `SUBJECT` in the clause stands for the first.
        is_catching_up: Whether those nodes have just returned, and are recovering or catching up.
    """

    since: float
    clause: str | None = None
    nodes: tuple[str, ...] = ()
    is_catching_up: bool = False

    def clause_for(self, node: str) -> str | None:
        """Return the clause for a sentence that is about a node."""
        if self.clause is None or not self.nodes:
            return self.clause
        return self.clause.replace(SUBJECT, "it" if self.nodes[0] == node else self.nodes[0])


class Role(NamedTuple):
    """What distinguishes a node from the others in a phase. Nodes with one program have the same `group`."""

    group: str
    is_catching_up: bool
    is_leader: bool


class Phases:
    """The phases of a recording that began at the time `since`.

    Args:
        since: The CLOCK_MONOTONIC time at which the recording began.
        labels: The phases that the recording's user has named. They take precedence while they have a clause.
        faults: The cluster's faults.
        nodes: Its nodes.
        sightings: The leaders that have been seen, oldest first.
    """

    def __init__(
        self,
        since: float,
        labels: Sequence[Phase],
        faults: Iterable[ActiveFault],
        nodes: Sequence[NodeState],
        sightings: Sequence[Sighting],
    ) -> None:
        self._groups = {node.name: node.spec.family for node in nodes}
        events = [Phase(since)]
        events += [phase for fault in faults for phase in _phases_of_fault(fault, since)]
        events += [phase for node in nodes for phase in _phases_of_node(node, since)]
        events.sort(key=lambda phase: phase.since)
        self._phases: list[Phase] = []
        previous = None
        for time in sorted({phase.since for phase in (*events, *labels)}):
            label = _latest(labels, time)
            phase = label if label and label.clause else _latest(events, time) or Phase(time)
            if phase is not previous:  # A label lasts through the faults that begin or end during it.
                self._phases.append(phase._replace(since=time))
            previous = phase
        times = [phase.since for phase in self._phases]
        self._leaders = {
            time: {(seen.group, seen.key): seen.leader for seen in sightings if seen.at < until}.values()
            for time, until in pairwise([*times, math.inf])
        }
        """The nodes that were last seen to lead by the end of each phase, by the time of its beginning."""

    def at(self, time: float) -> Phase:
        """Return the phase of an instant of the recording."""
        return _latest(self._phases, time) or self._phases[0]

    def role(self, node: str, time: float) -> Role:
        """Return the role that a node has in the phase of an instant."""
        phase = self.at(time)
        is_catching_up = phase.is_catching_up and node in phase.nodes
        return Role(self._groups[node], is_catching_up, node in self._leaders[phase.since])


def _latest(phases: Sequence[Phase], time: float) -> Phase | None:
    index = bisect_right(phases, time, key=lambda phase: phase.since)
    return phases[index - 1] if index else None


def _phases_of_fault(fault: ActiveFault, since: float) -> Iterator[Phase]:
    nodes = fault.facts.nodes or min(reversed(fault.facts.sides), key=len, default=())
    if fault.ended is not None and fault.ended <= since:
        return
    if fault.ended == fault.active_since:
        yield Phase(fault.ended, f"after {fault.description}", nodes)
        return
    yield Phase(max(since, fault.requested_at), f"while {fault.description} was active", nodes)
    if fault.ended is not None:
        yield Phase(fault.ended, f"after {fault.description} was healed", nodes, is_catching_up=True)


def _phases_of_node(node: NodeState, since: float) -> Iterator[Phase]:
    previous = ProcessState.RUNNING
    for time, condition in node.conditions:
        if time > since:
            if condition.is_fault:
                clause = f"while {SUBJECT} was {'paused' if condition is ProcessState.PAUSED else 'down'}"
            else:
                clause = (
                    f"after {SUBJECT} was {'resumed' if previous is ProcessState.PAUSED else 'restarted'}"
                )
            yield Phase(time, clause, (node.name,), is_catching_up=not condition.is_fault)
        previous = condition
