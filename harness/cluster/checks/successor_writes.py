"""Finds out whether a check has any write after the last change of leader. Without one, it says little."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.operation import Outcome, of_clients
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover_audit import Failovers
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

SUCCESSOR_WITHIN_REAL_S = 5.0
"""The clients keep running for this long after a fault, unless a write is acknowledged sooner."""
REJOIN_WITHIN_REAL_S = 30.0
"""The same after the last heal or restart, because a safe write may need the old leader back as a replica."""


class _LeaderChange(NamedTuple):
    """A change of leader, with the time of the fault that led to it, on the clock of the history."""

    fault_ns: int
    old: str
    new: str


@dataclass(frozen=True, slots=True)
class SuccessorWrites:
    """The writes that the clients of one check have made since the last change of leader.

    Args:
        cluster: The cluster.
        nodes: The nodes that have clients.
        read_history: Returns the check's history so far.
        began: The CLOCK_MONOTONIC time at which the check began.
    """

    cluster: ClusterParts
    nodes: Sequence[Node]
    read_history: Callable[[], History]
    began: float

    def wait(self, acknowledged: Callable[[], int]) -> None:
        """After a recent fault, wait for a write that leaves no `doubt`, as a count of writes grows.

        The fault may have caused an election that is not over, so this always waits for one more write.
        """
        left_real_s = self._deadline() - monotonic()
        if not self._knows_leaders() or left_real_s < 0:
            return
        seen = acknowledged()

        def has_safe_write() -> bool:
            nonlocal seen
            earlier, seen = seen, acknowledged()
            return seen > earlier and not self.doubt()

        with suppress(WaitTimeout):  # What doubt is left becomes a gap.
            wait_for("a write on the successor", has_safe_write, bool, left_real_s)

    def doubt(self) -> str | None:
        """Describe the last change of leader if no write follows it."""
        if not self._knows_leaders():
            return None
        history = self.read_history()
        writes = [
            operation
            for operation in of_clients(history.operations)
            if operation.outcome is Outcome.OK and operation.f != "read" and not operation.may_be_lost
        ]
        if history.faults and not any(write.invoked_ns > history.faults[-1].since_ns for write in writes):
            self.cluster.leaders.look_again()  # An election may have gone unseen. Otherwise none matters.
        unrelated = self._unrelated_nodes()
        changes = _changes(self.cluster, history, self.began)
        last = max((change for change in changes if change.old not in unrelated), default=None)
        if last is None or any(
            write.invoked_ns > last.fault_ns and write.serving_node != last.old for write in writes
        ):
            return None
        return (
            f"after the last change of leader, from {last.old} to {last.new}, nothing was acknowledged safely"
        )

    def _knows_leaders(self) -> bool:
        return bool(self.cluster.features[Failovers].past or self.cluster.leaders.sightings)

    def _unrelated_nodes(self) -> list[str]:
        """An application may depend on any system, but the clients of one system depend on no other."""
        parts = {node.state.part for node in self.nodes}
        if None in parts:
            return []
        return [node.name for node in self.cluster.nodes if node.state.part not in parts]

    def _deadline(self) -> float:
        """Return until when the clients may need to find a leader, after the faults of this check."""
        cluster = self.cluster
        events = [failover.ended for failover in cluster.features[Failovers].past]
        events += [fault.active_since for fault in cluster.faults.injected]
        repairs = [fault.ended for fault in cluster.faults.injected if fault.ended]
        for node in cluster.nodes:
            changed_at, _ = node.conditions[-1]
            (repairs if node.is_running else events).append(changed_at)
        last_event, last_repair = max(events, default=-inf), max(repairs, default=-inf)
        last = max(last_event, last_repair)
        if last < self.began:
            return -inf
        is_repaired = last_repair > last_event and not cluster.leaders.active_cuts()
        return last + (REJOIN_WITHIN_REAL_S if is_repaired else SUCCESSOR_WITHIN_REAL_S)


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
