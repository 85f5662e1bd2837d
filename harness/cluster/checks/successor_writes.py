"""Finds out whether a check has any write after the last change of leader. Without one, it says little."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.operation import Outcome, of_clients
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover_audit import Failovers


class _LeaderChange(NamedTuple):
    """A change of leader, with the time of the fault that led to it, on the clock of the history."""

    fault_ns: int
    old: str
    new: str


def unchecked_successor(
    cluster: ClusterParts, history: History, since: float, unrelated: Collection[str]
) -> str | None:
    """Describe the last change of leader if no write follows it. `unrelated` nodes are ignored."""
    writes = [
        operation
        for operation in of_clients(history.operations)
        if operation.outcome is Outcome.OK and operation.f != "read" and not operation.may_be_lost
    ]
    if history.faults and not any(write.invoked_ns > history.faults[-1].since_ns for write in writes):
        cluster.leaders.look_again()  # An election may have gone unseen. Otherwise that does not matter.
    changes = (change for change in _changes(cluster, history, since) if change.old not in unrelated)
    last = max(changes, default=None)
    if last is None or any(
        write.invoked_ns > last.fault_ns and write.serving_node != last.old for write in writes
    ):
        return None
    return f"after the last change of leader, from {last.old} to {last.new}, nothing was acknowledged safely"


def _changes(cluster: ClusterParts, history: History, since: float) -> Iterator[_LeaderChange]:
    """Yield the changes since a time. An election is dated by the last fault of the old leader."""
    seen = [(failover.ended, failover.old, failover.new) for failover in cluster.features[Failovers].past]
    leaders: dict[object, str] = {}
    # A sighting says which node was seen to lead a group or a key. The first one of each is no change.
    for at, leader, group, key in cluster.leaders.sightings:
        seen.append((at, leaders.get((group, key), leader), leader))
        leaders[group, key] = leader
    since_ns = history.pace.on_nodes(round(since * 1e9))
    for at, old, new in seen:
        at_ns = history.pace.on_nodes(round(at * 1e9))
        faults = [
            fault
            for fault in history.faults
            if since_ns <= fault.since_ns <= at_ns and old in fault.facts.endpoints
        ]
        if faults and old != new:
            yield _LeaderChange(faults[-1].since_ns, old, new)
