"""The store that one replication check examines."""

from collections.abc import Sequence
from dataclasses import dataclass

from cutheal.harness.checkers.promises import Promises
from cutheal.harness.cluster.checks.store_choice import REPLICATION_CALL, StoreChoice
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.plan.group import Part

CALL = REPLICATION_CALL


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedStore:
    """What the test and its cluster state about a store.

    Args:
        parts: The cluster.
        choice: How the store is reached, and what its system declares about it.
        nodes: The nodes that hold its data. `StoreMembers` keeps them and the writers up to date.
        writers: The names of those that are sent writes. There is at least one.
        promises: What the store promises.
        refills: Whether a node can return without its data, or None if nothing states that.
        arguments: The test's arguments as source code, with "..." for the store.
    """

    parts: ClusterParts
    choice: StoreChoice
    nodes: list[Node]
    writers: list[str]
    promises: Promises
    refills: bool | None
    arguments: Sequence[str]

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the nodes."""
        return tuple(node.name for node in self.nodes)

    @property
    def running_writers(self) -> list[str]:
        """The names of the writers that are neither down nor paused."""
        return [name for name in self.writers if self.parts.deployment.node(name).is_running]

    @property
    def system(self) -> Part | None:
        """The whole system to which all of its nodes belong, if there is one."""
        first, *others = {node.state.part for node in self.nodes}
        return None if others else first

    @property
    def do_followers_refuse(self) -> bool:
        """Whether its system declares that only the leader accepts writes."""
        return bool(self.choice.declared and self.system and not self.system.any_node_takes_writes)

    def is_only_writer(self, node: Node) -> bool:
        """Return whether no other node takes writes, so that nothing could refill this one."""
        return [node.name] == list(self.writers)
