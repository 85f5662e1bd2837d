"""What a trigger can do when its event happens: kill a node, pause it, or cut the network."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import ClassVar

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.events import Event
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.harness.programs.protocol import Capability


class _BaseAction:
    def accepts(self, event: Event) -> bool:  # noqa: ARG002 - required by the protocol
        """Accept every event."""
        return True

    def await_recovery(self) -> None:
        """Do nothing, because no node was restarted."""


class _ProcessAction(_BaseAction):
    """An action on the given node or, with None, on the node at which the event happens."""

    _needs: ClassVar[Capability]

    def __init__(self, cluster: ClusterParts, node: Node | None) -> None:
        self._cluster = cluster
        self._node = node

    def accepts(self, event: Event) -> bool:
        """Wait for the next event if this one would hit a node whose program does not allow the action."""
        hit = (
            [self._node] if self._node else [node for node in self._cluster.nodes if node.name == event.node]
        )
        return all(self._needs in node.program.capabilities for node in hit)

    @contextmanager
    def _target(self, event: Event, verb: str, *allowed: ProcessState) -> Iterator[Node]:
        """Yield the node, and keep other triggers off it. One event can set off several of them at once."""
        self._node = self._node or {node.name: node for node in self._cluster.nodes}.get(event.node)
        if self._node is None:
            raise FaultNotApplied.because(f"cannot {verb} {event.node} {event.cause}: it is not a node")
        with self._node.state.triggering:
            if self._node.state.settled_condition() not in allowed:
                raise FaultNotApplied.because(
                    f"cannot {verb} {self._node.name} {event.cause}: it was already {self._node.condition}"
                )
            yield self._node


class KillAction(_ProcessAction):
    """Kills a node, and restarts it at the end unless the test has done so."""

    _needs = Capability.KILL
    _was_restarted = False

    def start(self, event: Event) -> None:
        """Kill the node."""
        with self._target(event, "kill", ProcessState.RUNNING, ProcessState.PAUSED) as node:
            node.kill()

    def end(self) -> None:
        """Restart the node, without waiting for it."""
        if self._node is not None and self._node.condition is ProcessState.KILLED:
            self._node.injector.start_again()
            self._was_restarted = True

    def await_recovery(self) -> None:
        """Wait for the node as `restart` does. Under another trigger, leave that to a later call."""
        if self._node is None or not self._was_restarted or self._node.state.armed_triggers:
            return
        self._was_restarted = False
        if self._node.is_running:
            self._node.lifecycle.await_restart()


class PauseAction(_ProcessAction):
    """Pauses a node, and resumes it at the end unless the test has done so."""

    _needs = Capability.PAUSE

    def start(self, event: Event) -> None:
        """Pause the node."""
        with self._target(event, "pause", ProcessState.RUNNING) as node:
            node.pause()

    def end(self) -> None:
        """Resume the node."""
        if self._node is not None and self._node.condition is ProcessState.PAUSED:
            self._node.resume()


class CutAction(_BaseAction):
    """Injects the cut that a function makes for the event's node, and heals it at the end."""

    def __init__(self, inject: Callable[[str], ActiveCut], *, is_scheduled: bool = False) -> None:
        self._inject = inject
        self._is_scheduled = is_scheduled
        self._cut: ActiveCut | None = None

    def start(self, event: Event) -> None:
        """Cut the network."""
        self._cut = self._inject(event.node)
        self._cut.is_scheduled = self._is_scheduled

    def end(self) -> None:
        """Heal the cut."""
        if self._cut is not None:
            self._cut.heal()
