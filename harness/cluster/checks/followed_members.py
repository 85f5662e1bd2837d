"""Makes the clients of a `cluster.check` block follow the nodes that are added and removed during it."""

from collections.abc import Callable
from functools import partial

from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.checks.replicas import why_not_whole
from cutheal.harness.cluster.checks.store_choice import StoreChoice
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.workload.clients import FunctionClient
from cutheal.harness.workload.workload import STOP_TIMEOUT_REAL_S, Workload
from cutheal.outcomes.verdicts import Case

# ruff: noqa: SLF001 - the members of `Workload` and `Recording` that are used here are not meant for tests

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class FollowedMembers:
    """The `MemberWatcher` of one block. `compare` raises AssertionError if a node has wrong data."""

    def __init__(
        self,
        cluster: ClusterParts,
        choice: StoreChoice,
        workload: Workload,
        recording: Recording,
        client_for: Callable[[Node], FunctionClient],
        compare: Callable[[], None],
    ) -> None:
        self.writers = list(choice.nodes)
        """The present nodes to which clients connect."""
        self._cluster = cluster
        self._choice = choice
        self._workload = workload
        self._recording = recording
        self._client_for = client_for
        self._compare = compare
        self._uncompared: set[Node] = set()
        """The nodes that have joined since the last comparison."""

    def on_joined(self, node: Node) -> None:
        """Give a new node of the store a client, and include it in the final reads."""
        replicas = self._choice.replicas(self._cluster.deployment)
        if node in replicas:
            self._recording._set_replicas(each.name for each in replicas)
            self._uncompared.add(node)
        if self._choice.takes_writes(node, self._cluster.deployment):
            self.writers.append(node)
            self._workload._add_client(partial(self._client_for, node))

    def before_leave(self, node: Node) -> None:
        """Compare the nodes if no fault prevents that, and move the clients of this one to another."""
        replicas = self._choice.replicas(self._cluster.deployment)
        if node not in replicas and node not in self.writers:
            return
        with self._workload._paused(STOP_TIMEOUT_REAL_S):
            if obstacle := why_not_whole(self._cluster, replicas):
                self._leave_uncompared(node, obstacle)
            else:
                self._compare()
                self._uncompared.clear()
            self._recording._set_replicas(each.name for each in replicas if each is not node)
            self._workload._end_clients_of(node.name)
        if node in self.writers and len(self.writers) > 1:
            self.writers.remove(node)
            self._workload._add_client(partial(self._client_for, self.writers[0]))

    def _leave_uncompared(self, node: Node, obstacle: str) -> None:
        self._recording._lose_node(node)
        if node in self._uncompared and node.is_running:
            self._cluster.observations.add(
                Case.UNCHECKED_DATA,
                f"{node.name} has joined and left without being compared with the others, because "
                f"{obstacle}; end all faults before you remove it",
            )
