"""Records the history of a cluster: the operations of clients, and the faults that were active.

A fault gets one event when it is verified, and another when healing begins. A period in which a node is
paused or down is recorded as a fault too.
"""

from collections.abc import Iterable
from dataclasses import replace
from itertools import chain, count
from math import inf
from pathlib import Path
from typing import Self

import msgspec

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers.history import (
    DATA_LOSS,
    FAULT,
    NEMESIS,
    PROMISES,
    Call,
    History,
    HistoryWriter,
    Kind,
)
from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.checkers.promises import DataLoss, Promises
from cutheal.harness.cluster.check_log import Histories
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.state import NodeState
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.cause import with_cause
from cutheal.harness.faults.facts import FaultFacts, process_facts
from cutheal.harness.machine.processes.process import ProcessState

_NS_PER_S = 1_000_000_000


class Recording:
    """Writes a history for the duration of a `with` block. `Cluster.record` creates one.

    Example:
        with cluster.record() as recording, Workload(plan, recording.writer, connect):
            cluster.run_for(10)
        require(check_acknowledged(recording.history().operations))
    """

    def __init__(
        self,
        cluster: ClusterParts,
        model: str | None = None,
        promises: Promises | None = None,
        *,
        writer_type: type[HistoryWriter] = HistoryWriter,
    ) -> None:
        self.path = _unused_path(cluster.deployment.directory, f"history-{model}" if model else "history")
        """The history file. Its name includes the model, so that the report can check it the same way."""
        self._began = monotonic()
        self._histories = cluster.features[Histories]
        self._histories.paths.append(self.path)
        self._histories.periods[self.path] = (self._began, inf)
        self._cluster = cluster
        self._fault_numbers = count(1)
        self._downtimes: dict[str, tuple[int, str]] = {}
        """The fault number and description of each node that is not running."""
        self._followed: list[Node] = []
        self._losses: set[DataLoss] = set()
        self.writer = writer_type(self.path, cluster.deployment.pace)
        """Pass this to a workload, or write the events of your own client to it."""
        self._is_durable = promises is None or promises.durable
        self._promises = promises
        self._set_replicas(promises.replicas if promises else ())

    def __enter__(self) -> Self:
        for fault in self._cluster.faults.injected:
            if fault.ended is None:
                self.begin(fault)
        for node in self._cluster.nodes:
            self.follow(node)
        self._cluster.faults.recordings.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        self._cluster.faults.recordings.remove(self)
        for node in self._followed:
            node.watchers.remove(self._on_state_change)
            node.lifecycle.reset_watchers.remove(self._on_reset)
        self.writer.close()
        self._histories.periods[self.path] = (self._began, monotonic())

    def _set_replicas(self, names: Iterable[str]) -> None:
        """Record which nodes have to agree from now on, if the history has promises."""
        if self._promises:
            promises = msgspec.to_builtins(replace(self._promises, replicas=tuple(names)))
            self.writer.write(NEMESIS, Kind.INFO, Call(f=PROMISES, value=promises))

    def _lose_node(self, node: Node) -> None:
        """Record that what only this node has is gone, because it is out of reach and may never return."""
        self._on_reset(node.state, is_wipe=True)

    def _discard(self) -> None:
        """Delete the history of a recording that has ended."""
        self._histories.paths.remove(self.path)
        del self._histories.periods[self.path]
        self.path.unlink()

    def history(self) -> History:
        """Return everything that has been recorded so far.

        Example:
            assert recording.history().count(Outcome.OK, "write") > 0
        """
        return read_history(self.path)

    def begin(self, fault: ActiveFault) -> None:
        """Record the start of a verified fault now, and its end when it is healed."""
        number = self._write_start(fault.description, fault.facts, fault.active_since)
        fault.watchers.append(lambda ended_s: self._write_end(number, fault.full_description, ended_s))

    def follow(self, node: Node) -> None:
        """Record the state changes of a node's process from now on."""
        self._followed.append(node)
        node.watchers.append(self._on_state_change)
        node.lifecycle.reset_watchers.append(self._on_reset)
        self._on_state_change(node)

    def _on_state_change(self, node: Node) -> None:
        since_s, condition = node.conditions[-1]
        if downtime := self._downtimes.pop(node.name, None):
            number, description = downtime
            self._write_end(number, description, since_s)
        if condition.is_fault and since_s not in node.state.maintenance_times:
            description = with_cause(f"{node.name} {condition}")
            number = self._write_start(description, process_facts(node.name, condition), since_s)
            if condition is ProcessState.REMOVED:  # The others no longer miss it.
                self._write_end(number, description, since_s)
            else:
                self._downtimes[node.name] = (number, description)

    def _on_reset(self, node: NodeState, is_wipe: bool) -> None:
        """Record a loss of data. A node that is not durable has one at each start, wiped or not."""
        since_s, _ = node.conditions[-1]
        time_s = monotonic() if node.is_running else since_s  # `restart=` does not change the state.
        loss = DataLoss(round(time_s * _NS_PER_S), node.name)
        if (is_wipe or not self._is_durable) and loss not in self._losses:
            self._losses.add(loss)
            call = Call(f=DATA_LOSS, value=node.name)
            self.writer.write(NEMESIS, Kind.INFO, call, time_ns=loss.time_ns, wiped=is_wipe)

    def _write_start(self, description: str, facts: FaultFacts, time_s: float) -> int:
        number = next(self._fault_numbers)
        call = Call(f=FAULT, key=number, value=description)
        time_ns = round(time_s * _NS_PER_S)
        self.writer.write(NEMESIS, Kind.INVOKE, call, time_ns=time_ns, fault=msgspec.to_builtins(facts))
        return number

    def _write_end(self, number: int, description: str, time_s: float) -> None:
        if self in self._cluster.faults.recordings:  # The fault may outlast the recording.
            call = Call(f=FAULT, key=number, value=description)
            self.writer.write(NEMESIS, Kind.OK, call, time_ns=round(time_s * _NS_PER_S))


def _unused_path(directory: Path, stem: str) -> Path:
    numbered = (f"{stem}-{number}" for number in count(2))
    candidates = (directory / f"{name}.jsonl" for name in chain([stem], numbered))
    return next(path for path in candidates if not path.exists())
