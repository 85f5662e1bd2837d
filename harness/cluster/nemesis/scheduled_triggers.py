"""Plays the `on-log` faults of a schedule, and keeps them apart from its timed faults.

An `on-log` fault runs in a thread of its own and may hit any node. So each node is reserved by at most one
side at a time: a line from a node that a timed fault holds is ignored, and a timed fault waits for a node
that a triggered one holds.
"""

import threading
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.triggers.actions import EVENT_NODE, FaultAction
from cutheal.harness.cluster.triggers.armed_fault import Action, ArmedFault
from cutheal.harness.cluster.triggers.log_watch import LogWatch
from cutheal.harness.faults.catalog import AtLogLine
from cutheal.harness.faults.events import Event, compile_log_pattern
from cutheal.harness.faults.model import Fault
from cutheal.harness.faults.roles import FaultStart
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.machine.processes.process import ProcessState

if TYPE_CHECKING:
    from cutheal.harness.cluster.nodes.node import Node
    from cutheal.harness.machine.logs.logs import Mark

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

NEW_LOG_BYTES_MAX = 500_000


class ScheduledTriggers:
    """The triggers of one nemesis block. Faults are identified by their index in the schedule.

    Args:
        cluster: The cluster under test.
        spared: The nodes whose processes take no faults.
        on_restart: Called, from the trigger's thread, with the name of a node that it has restarted.
    """

    def __init__(
        self, cluster: ClusterParts, spared: Collection[str], on_restart: Callable[[str], object]
    ) -> None:
        self.killed: set[str] = set()
        """The nodes that a trigger has killed so far."""
        self._cluster = cluster
        self._spared = spared
        self._on_restart = on_restart
        self._lock = threading.Lock()
        self._reserved: dict[int, Collection[str]] = {}
        """The nodes of each active timed fault."""
        self._claimed: set[str] = set()
        """The nodes that a trigger has killed or paused."""
        self._faults: dict[int, ArmedFault] = {}
        self._log_marks: dict[Node, Mark] = {}

    @property
    def has_any(self) -> bool:
        """Whether a trigger has been armed. Under one, `restart` does not wait for its node."""
        return bool(self._faults)

    def mark_logs(self) -> None:
        """Record where the logs end when the block begins."""
        self._log_marks = {node: node.log.mark() for node in self._cluster.nodes}

    def reserve(self, index: int, fault: Fault) -> bool:
        """Keep triggers off the nodes of a timed fault. Return False if the fault has to wait for one."""
        names = set(fault.affected_nodes([node.name for node in self._cluster.nodes]))
        with self._lock:
            if self._claimed & names:
                return False
            self._reserved[index] = names
            return True

    def release(self, index: int) -> None:
        """Record that a timed fault has ended."""
        with self._lock:
            self._reserved.pop(index, None)

    def arm(self, index: int, fault: AtLogLine, nodes: Sequence[str]) -> Callable[[], None]:
        """Start to watch the logs of these nodes, and return the function that ends the fault."""
        cluster = self._cluster
        logs = {node.name: node.log for node in cluster.nodes if node.name in nodes}
        open_watch = partial(LogWatch, logs, compile_log_pattern(fault.pattern), fault.after)
        triggered = ArmedFault(cluster, str(fault), open_watch, self._action(fault), fault.lasts_s)
        self._faults[index] = triggered
        return partial(triggered.finish, requires_event=not fault.optional)

    def cancel(self) -> None:
        """Excuse the lines that have not come, because the block ends before its schedule does."""
        for triggered in self._faults.values():
            triggered.is_cancelled = True

    def as_played(self, schedule: Schedule) -> Schedule:
        """Return the schedule with each optional fault that did start made mandatory, as a replay needs."""
        faults = list(schedule.faults)
        for index, triggered in self._faults.items():
            if triggered.has_started:
                faults[index] = faults[index].with_fault(replace(faults[index].fault, optional=False))
        return replace(schedule, faults=tuple(faults))

    def as_started(self, start: FaultStart, block_started: float) -> FaultStart:
        """Return the start of a fault, with the time and the node of its log line if it waited for one."""
        triggered = self._faults.get(start.index)
        if triggered is None or not triggered.has_started:
            return start
        since_real_s = triggered.active_since - block_started
        return replace(start, at_s=round(since_real_s / self._cluster.time_scale, 1), node=triggered.node)

    def new_log_texts(self) -> Iterator[str]:
        """Yield the beginning of what each node has logged since the block began."""
        for node, mark in self._log_marks.items():
            with suppress(OSError), node.log.path.open("rb") as log:
                log.seek(mark.offset_bytes)
                yield log.read(NEW_LOG_BYTES_MAX).decode(errors="replace")

    def _action(self, trigger: AtLogLine) -> Action:
        fault = trigger.fault_at(EVENT_NODE)
        action = FaultAction(self._cluster, fault, is_scheduled=True)
        if not fault.leaves_node:
            return action
        unclaim = self._unclaim_restarted if fault.ends_with_restart() else self._unclaim
        return _ClaimingAction(action, self._claim, unclaim)

    def _claim(self, name: str) -> bool:
        nodes = [node for node in self._cluster.nodes if node.name == name]
        with self._lock:
            is_reserved = any(name in names for names in self._reserved.values())
            is_running = any(node.state.settled_condition() is ProcessState.RUNNING for node in nodes)
            if is_reserved or not is_running or name in self._claimed or name in self._spared:
                return False
            self._claimed.add(name)
            return True

    def _unclaim(self, name: str) -> None:
        with self._lock:
            self._claimed.discard(name)

    def _unclaim_restarted(self, name: str) -> None:
        self.killed.add(name)
        self._on_restart(name)
        self._unclaim(name)


class _ClaimingAction:
    """An action that starts only on a node which it can claim, and holds the claim until it has ended."""

    def __init__(self, action: Action, claim: Callable[[str], bool], unclaim: Callable[[str], None]) -> None:
        self._action = action
        self._claim = claim
        self._unclaim = unclaim
        self._node = ""

    def accepts(self, event: Event) -> bool:
        return self._action.accepts(event) and self._claim(event.node)

    def start(self, event: Event) -> None:
        self._node = event.node
        try:
            self._action.start(event)
        except BaseException:
            self._unclaim(self._node)
            raise

    def end(self) -> None:
        try:
            self._action.end()
        finally:
            self._unclaim(self._node)

    def await_recovery(self) -> None:
        """Do nothing. The nemesis waits for all restarted nodes when its block ends."""
