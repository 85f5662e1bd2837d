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
        stopped: The time at which the test has stopped the clients, or else infinity.
    """

    cluster: ClusterParts
    nodes: Sequence[Node]
    read_history: Callable[[], History]
    began: float
    stopped: float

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
        changes = self._changes(history)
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

    def _changes(self, history: History) -> Iterator[_LeaderChange]:
        """Yield the changes of leader in this check, each dated by the last fault of the old leader.

        A test that stops its clients and then hits a node asks only whether their writes survive, which the
        final read shows. `fail_over()` lets the replicas catch up first, so it tests nothing without clients.
        """
        failovers = [(past.ended, past.old, past.new, inf) for past in self.cluster.features[Failovers].past]
        elections = [(at, old, new, self.stopped) for at, old, new in _elections(self.cluster)]
        faults = [(history.pace.real(fault.since_ns) / 1e9, fault) for fault in history.faults]
        for at, old, new, until in failovers + elections:
            if old == new:
                continue
            causes = [
                (since, fault.since_ns)
                for since, fault in faults
                if self.began <= since <= at and old in fault.facts.endpoints
            ]
            if causes:
                since, since_ns = causes[-1]
                if since <= until:
                    yield _LeaderChange(since_ns, old, new)


def _elections(cluster: ClusterParts) -> Iterator[tuple[float, str, str]]:
    """Yield when a node was seen to lead a group or a key, the node that was seen before, and that node."""
    leaders: dict[object, str] = {}
    for at, leader, group, key in cluster.leaders.sightings:
        yield at, leaders.get((group, key), leader), leader
        leaders[group, key] = leader
