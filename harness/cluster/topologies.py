"""Random partition shapes that depend on the state of a running cluster, such as on its leader."""

from collections.abc import Callable, Collection
from random import Random

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults import topology
from cutheal.harness.faults.topology import Grudge

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

LEADER_WITHIN_S = 200.0
"""The scaled seconds to wait for a leader, which is as long as a cluster has to start."""


class Topologies:
    """The object behind `cluster.topology`. Its random choices follow from the cluster's seed."""

    def __init__(self, cluster: ClusterParts, seed: int) -> None:
        self._cluster = cluster
        self._random = Random(seed)

    def minority(self, *, leader: bool | None = None, among: Collection[Node | str] | None = None) -> Grudge:
        """Return a grudge that cuts a random minority off from the other nodes.

        Example:
            with cluster.grudge(cluster.topology.minority(leader=True)):
                cluster.run_for(30)

        Args:
            leader: Whether the current leader is in the minority. With None, it may be on either side.
                Leadership can change before the cut is active, so check `cluster.leader()` afterwards.
            among: The nodes to divide, such as one of several groups that each elect a leader. The other
                nodes keep all of their links. The default is all nodes.

        Raises:
            ValueError: There are fewer than three nodes.
            Unsupported: `leader` is given, but cutheal cannot tell which node leads. See `Cluster.leader`.
            ConditionNotMet: No leader was elected.
        """
        return self._divide(topology.minority, leader, among)

    def majority(self, *, leader: bool | None = None, among: Collection[Node | str] | None = None) -> Grudge:
        """Return a grudge that cuts off a random majority of the smallest size. See `minority`.

        Example:
            cluster.grudge(cluster.topology.majority(leader=False))
        """
        return self._divide(topology.majority, leader, among)

    def _divide(
        self, shape: Callable[..., Grudge], includes_leader: bool | None, among: Collection[Node | str] | None
    ) -> Grudge:
        nodes = self._cluster.waits.names_of(among)
        if includes_leader is None:
            return shape(nodes, self._random)
        leader = self._cluster.waits.wait_leader(within_s=LEADER_WITHIN_S, among=nodes)
        return shape(nodes, self._random, **{"including" if includes_leader else "excluding": leader.name})
