"""Adds nodes to a running cluster and removes them, and tells the checks that are in progress.

`Deployment` has the single steps, and `member_procedures.py` calls the `join=` and `leave=` of a program.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Protocol

from cutheal.harness.cluster.deployment import START_WITHIN_S, Deployment
from cutheal.harness.cluster.draining import drained
from cutheal.harness.cluster.faults import ClusterFaults
from cutheal.harness.cluster.member_procedures import MemberProcedures
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.startup import boot_timeout_s
from cutheal.harness.cluster.nodes.state import UP
from cutheal.harness.cluster.waiting.waits import Waits
from cutheal.harness.faults.active import record_instant_fault
from cutheal.harness.faults.cause import maintenance
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.plan.growth import SPARE_NODES, require_growth, unused_name, usual_model
from cutheal.harness.programs.protocol import Capability, View

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

MEMBERS_READ_WITHIN_S = 60.0
"""The scaled seconds that running nodes have to reread their members file."""


class MemberWatcher(Protocol):
    """A check that follows the members."""

    def on_joined(self, node: Node) -> None:
        """Take in a node that has become a member."""

    def before_leave(self, node: Node) -> None:
        """Compare a member for the last time, and send it nothing more."""


class MemberChanges:
    """Changes the members of one cluster. `Cluster` documents what `add` and `remove` promise and raise."""

    def __init__(self, deployment: Deployment, faults: ClusterFaults, waits: Waits) -> None:
        self.watchers: list[MemberWatcher] = []
        self._deployment = deployment
        self._faults = faults
        self._waits = waits
        self._procedures = MemberProcedures(deployment, waits)

    def add(self, like: Node | None = None, *, may_overload: bool = False) -> Node:
        """Add a node with the program of another, which may have been removed.

        With `may_overload`, the node is started even if the machine has no free slots.
        """
        node = self._add(like, may_overload=may_overload)
        for watcher in list(self.watchers):
            watcher.on_joined(node)
        return node

    def remove(self, node: Node) -> None:
        """Remove a member, and stop it."""
        self._require_removable(node)
        for watcher in list(self.watchers):
            watcher.before_leave(node)
        self._remove(node)

    def add_visitor(self) -> Callable[[], None]:
        """Add a node for a nemesis, and return the function that removes it again.

        No check follows it, because it leaves during other faults, when it cannot be compared.
        """
        return partial(self._remove, self._add(None, may_overload=True))

    @contextmanager
    def removed_unaware(self, node: Node) -> Iterator[None]:
        """Remove a member that is cut off. It keeps its links and its data, and runs until the block ends."""
        self._require_removable(node)
        for watcher in list(self.watchers):
            watcher.before_leave(node)
        with node.pause():  # The procedure must not reach it, just as an operator could not.
            self._procedures.leave(node, stop=lambda: None)
            self._withdraw(node)
        node.lifecycle.crashes.report_no_more()  # It may exit when it learns that it was removed.
        self._deployment.links.set_condition(node.name, ProcessState.PAUSED)  # So it is not probed.
        self._deployment.dismiss(node)
        try:
            yield
        finally:
            self._deployment.retire(node)

    # ---- adding ----

    def _add(self, like: Node | None, *, may_overload: bool) -> Node:
        deployment, call = self._deployment, "cluster.add_node()"
        deployment.require(call)
        model = like or self._usual_model(call)
        require_growth(deployment.plan, model.name, call)
        spec = model.state.spec
        has_spare_room = spec.join is not None and len(deployment.nodes) < deployment.room + SPARE_NODES
        deployment.make_room(len(deployment.nodes) + 1, may_overload=may_overload or has_spare_room)

        name = unused_name(deployment.plan, model.name, taken=deployment.links.names)
        node = deployment.create_member(replace(spec, name=name, like=spec.like or spec.name))
        try:
            if model in deployment.nodes:
                deployment.links.share_side(name, model.name)
            deployment.write_members_files([*deployment.nodes, node])
            self._wait_members_read(deployment.nodes, node, is_member=True)
            self._procedures.join(node, start=partial(self._start, node))
            self._await_joined(node)
        except BaseException:
            # A change that has timed out may still take effect, so a node whose server knows of it stays.
            if not (spec.join and node in deployment.nodes):
                deployment.retire(node)
                deployment.write_members_files(deployment.nodes)
            raise
        return node

    def _usual_model(self, call: str) -> Node:
        """Return the last node of the group that grows by default, on the largest side of all cuts."""
        edges = [edge for cut in self._waits.leaders.active_cuts() for edge in cut.edges]
        candidates = self._deployment.nodes_named(usual_model(self._deployment.plan, call))
        return min(reversed(candidates), key=lambda node: sum(node.name in edge for edge in edges))

    def _start(self, node: Node) -> None:
        if node in self._deployment.nodes:
            return  # The procedure is being repeated.
        self._deployment.start_member(node)
        facts = FaultFacts(FaultKind.JOIN, nodes=(node.name,))
        record_instant_fault(f"{node.name} was added", self._faults.record, facts=facts)
        for recording in self._faults.recordings:
            recording.follow(node)

    def _await_joined(self, node: Node) -> None:
        if _reads_members(node):
            self._waits.wait(f"{node.name} to respond", node.view_or_reason, _is_view, START_WITHIN_S)
        else:
            node.lifecycle.wait_ready()
        self._deployment.links.verify()
        self._await_formed(node)

    def _await_formed(self, changed: Node) -> None:
        """Wait until a node's whole system is formed, unless a fault may keep it from that."""
        deployment, part = self._deployment, changed.state.part
        if part and self._waits.leaders.is_undisturbed(deployment.nodes_of(part)):
            self._waits.wait_formed(part, boot_timeout_s(changed.state.spec, deployment.timeouts.time_scale))

    # ---- removing ----

    def _require_removable(self, node: Node) -> None:
        plan = self._deployment.plan
        require_growth(plan, node.name, f"cluster.remove_node({node.name})")
        if len(plan.nodes) == 1:
            raise ValueError(f"{node.name} is the last node and cannot be removed; use cluster.close()")
        if (part := node.state.part) and part.writers == (node.name,):
            raise ValueError(f"{node.name} is the last node of {part} and cannot be removed; add one first")

    def _remove(self, node: Node) -> None:
        """Stop a node once no other node lists it, so that no client's write is forwarded to it."""
        if node.state.spec.leave:
            if node.is_running and self._procedures.is_out_of_reach(node):
                _stop(node)
            with node.lifecycle.crashes.expected():  # A server may exit as soon as it has been removed.
                self._procedures.leave(node, stop=partial(_stop, node))
                node.lifecycle.crashes.excuse_current_process()
        with drained(node, self._deployment, self._waits):
            self._withdraw(node)
        self._deployment.retire(node)
        self._await_formed(node)

    def _withdraw(self, node: Node) -> None:
        """Take a node off the others' lists of members."""
        deployment = self._deployment
        remaining = [other for other in deployment.nodes if other is not node]
        try:
            deployment.write_members_files(remaining)
            self._wait_members_read(remaining, node, is_member=False)
        except BaseException:
            deployment.write_members_files(deployment.nodes)
            raise

    def _wait_members_read(self, nodes: Sequence[Node], changed: Node, *, is_member: bool) -> None:
        """Wait until the running peers have seen the change. One that reports no members is assumed to."""
        peers = [node for node in nodes if node.state.spec.family == changed.state.spec.family]
        running = [node for node in peers if node.is_running and _reads_members(node)]

        def has_read(node: Node) -> bool:
            view = node.view_or_reason()
            if not isinstance(view, View):
                return False
            return view.knows is None or (changed.address in view.knows) == is_member

        def lagging() -> list[str]:
            return [node.name for node in running if node.is_running and not has_read(node)]

        readers = ", ".join(node.name for node in running) or "no node"
        change = f"know {changed.name}" if is_member else f"remove {changed.name} from their members"
        self._waits.wait(f"{readers} to {change}", lagging, lambda names: not names, MEMBERS_READ_WITHIN_S)


def _stop(node: Node) -> None:
    """Shut a leaving node down. That is the operator's work, and not a fault of the test."""
    node.lifecycle.crashes.settle(includes_start=False)
    if node.condition in UP:
        with maintenance():
            node.injector.terminate() if node.is_running else node.injector.kill()


def _reads_members(node: Node) -> bool:
    """Return whether a running node follows its members file. Others get new members only when they start."""
    return Capability.GROWTH in node.program.capabilities


def _is_view(view: View | str) -> bool:
    return isinstance(view, View)
