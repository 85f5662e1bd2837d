"""How a trigger starts its fault when the event happens, and how it ends the fault."""

from collections.abc import Iterator
from contextlib import contextmanager

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.state import UP
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.events import Event
from cutheal.harness.faults.model import Fault, NodeFault
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied

EVENT_NODE = "a node"
"""As the target of a trigger's fault, this stands for the node at which the event happens."""


class FaultAction:
    """Starts a fault at an event. At the end it heals, resumes or restarts, unless the test has done so."""

    def __init__(self, cluster: ClusterParts, fault: Fault, *, is_scheduled: bool = False) -> None:
        self._cluster = cluster
        self._fault = fault
        self._is_scheduled = is_scheduled
        self._active: ActiveFault | None = None
        self._node: Node | None = None
        self._was_restarted = False

    def accepts(self, event: Event) -> bool:
        """Wait for the next event if this one would hit a node whose program does not allow the fault."""
        fault = self._fault_at(event)
        node = self._find(fault.node) if isinstance(fault, NodeFault) else None
        return node is None or fault.needs is None or fault.needs in node.program.capabilities

    def start(self, event: Event) -> None:
        """Inject the fault."""
        self._fault = fault = self._fault_at(event)
        if isinstance(fault, NodeFault):
            with self._holding_node(fault, event):
                result = self._cluster.perform(fault.call)
        else:
            result = self._cluster.perform(fault.call)
        if isinstance(result, ActiveFault):
            self._active = result
            result.is_scheduled = self._is_scheduled

    def end(self) -> None:
        """End the fault, without waiting for a restarted node."""
        fault, node = self._fault, self._node
        if self._active is not None:
            self._active.heal()
        elif isinstance(fault, NodeFault) and node is not None and node.condition == fault.leaves_node:
            if fault.ends_with_restart():
                node.injector.start_again()
                self._was_restarted = True
            else:
                self._cluster.perform(fault.end_call)

    def await_recovery(self) -> None:
        """Wait for the node as `restart` does. Under another trigger, leave that to a later call."""
        if self._node is None or not self._was_restarted or self._node.state.armed_triggers:
            return
        self._was_restarted = False
        if self._node.is_running:
            self._node.lifecycle.await_restart()

    def _fault_at(self, event: Event) -> Fault:
        return self._fault.with_targets({EVENT_NODE: (event.node,)})

    def _find(self, name: str) -> Node | None:
        return next((node for node in self._cluster.nodes if node.name == name), None)

    @contextmanager
    def _holding_node(self, fault: NodeFault, event: Event) -> Iterator[None]:
        """Keep other triggers off the node. One event can set off several of them at once."""
        self._node = node = self._find(fault.node)
        if node is None:
            raise FaultNotApplied.because(f"cannot {fault} {event.cause}: it is not a node")
        allowed = UP if fault.ends_with_restart() else (ProcessState.RUNNING,)
        with node.state.triggering:
            if node.state.settled_condition() not in allowed:
                raise FaultNotApplied.because(
                    f"cannot {fault} {event.cause}: it was already {node.condition}"
                )
            yield
