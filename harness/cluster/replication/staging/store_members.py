"""Keeps the store of a check in step with the nodes that are added and removed, or that stay down."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.agreement import await_all_keys, await_recovery
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.store.checked_store import CALL
from cutheal.harness.programs.protocol import Unsupported
from cutheal.outcomes.verdicts import Case

# ruff: noqa: SLF001 - the members of `Recording` that are used here are not meant for tests

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class StoreMembers:
    """The `MemberWatcher` of one check. No other code changes the nodes and the writers of its store."""

    def __init__(self, check: Check, recording: Recording) -> None:
        self.without_clients: Callable[[], AbstractContextManager[object]] = nullcontext
        """Stops the clients in other threads during a block, and then starts them on the present nodes."""
        self._check = check
        self._store = check.store
        self._recording = recording
        self._members = list(check.store.nodes)
        """All members of the store, including those that are left out because they are down."""
        self._writers = set(check.store.writers)
        self._uncompared: set[Node] = set()

    @property
    def active_cut(self) -> str | None:
        """The description of a cut that is active, if there is one."""
        return next((cut.description for cut in self._store.parts.leaders.active_cuts()), None)

    def on_joined(self, node: Node) -> None:
        """Make a new node part of the store, if it runs the store's program."""
        choice, deployment = self._store.choice, self._store.parts.deployment
        if node not in choice.replicas(deployment):
            return
        self._members.append(node)
        self._uncompared.add(node)
        if choice.takes_writes(node, deployment):
            self._writers.add(node.name)
        with self.without_clients():
            self._use([*self._store.nodes, node])

    def before_leave(self, node: Node) -> None:
        """Compare a node with the others if it can be reached, and take it out of the store."""
        if node not in self._members:
            return
        with self.without_clients():
            if node.is_running and not self.active_cut:
                self.await_agreement()
            elif node.is_running and node in self._uncompared:
                self._check.verdict.observe(
                    Case.UNCHECKED_DATA,
                    f"{node.name} has joined and left without being compared; first heal all cuts",
                )
            if node in self._store.nodes:
                self._excuse_what_only_it_has(node)
            self._members.remove(node)
            self._use([other for other in self._store.nodes if other is not node])

    def await_agreement(self) -> None:
        """Wait until the running members show the same legal value for every key. No cut may be active."""
        self.use_running()
        await_recovery(self._check, holds=False)
        await_all_keys(self._check)
        self._uncompared -= set(self._store.nodes)

    def use_running(self) -> None:
        """Leave out the members that are down or paused, and take those back that have returned."""
        for node in self._store.nodes:
            if not node.is_running:
                self._excuse_what_only_it_has(node)
        self._use([node for node in self._members if node.is_running])

    def take_back(self) -> None:
        """Take those members back that were left out, and that run again."""
        self._use([node for node in self._members if node.is_running or node in self._store.nodes])

    def _use(self, nodes: Sequence[Node]) -> None:
        store, check = self._store, self._check
        if list(nodes) == store.nodes:
            return
        writers = [node.name for node in nodes if node.name in self._writers]
        if not writers:
            raise Unsupported("no node is left that takes writes; restart one, or add one", call=CALL)
        if newcomers := [node for node in nodes if node not in store.nodes]:
            check.agreed.change_counts.clear()  # They took no part in it, and may bring newer values.
        check.course.restarted = [node for node in (*check.course.restarted, *newcomers) if node in nodes]
        store.nodes[:], store.writers[:] = nodes, writers
        check.client.replicas.set_nodes(nodes)
        self._recording._set_replicas(store.names)

    def _excuse_what_only_it_has(self, node: Node) -> None:
        """Record a loss of data, unless the nodes have agreed on all changes that this one may have taken."""
        history = self._check.client.history.snapshot()
        stopped_at = monotonic() if node.is_running else node.conditions[-1][0]
        since_ns, until_ns = (
            history.pace.on_nodes(round(at * 1e9)) for at in (self._check.agreed.at, stopped_at)
        )
        if any(each.f != "read" and since_ns < each.invoked_ns < until_ns for each in history.operations):
            self._recording._lose_node(node)
