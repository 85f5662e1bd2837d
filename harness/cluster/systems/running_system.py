"""`RunningSystem`: one of the whole systems in a cluster, as a test sees it."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import Failover
from cutheal.harness.programs.distributed import HostPort
from cutheal.harness.programs.part import Part

if TYPE_CHECKING:
    from cutheal.harness.cluster.checks.checked_workload import CheckedWorkload

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class RunningSystem:
    """A system in `nodes={...}`, as `cluster[key]` returns it. Its members are those of `Cluster`, for it.

    Example:
        @pytest.mark.cluster(nodes={"db": Patroni(), "cache": RedisSentinel()})
        def test_the_cache_fails_over(cluster):
            client = redis.Sentinel(cluster["cache"].addresses).master_for("mymaster")
            cluster["cache"].fail_over()
    """

    def __init__(self, cluster: ClusterParts, part: Part, check: Callable[..., "CheckedWorkload"]) -> None:
        self._cluster = cluster
        self._part = part
        self._check = check

    def __repr__(self) -> str:
        return f"<{self._part} {self.nodes}>"

    @property
    def nodes(self) -> list[Node]:
        """Its nodes, whose names begin with its key.

        Example:
            cluster.partition(cluster["db"].nodes, ["app"])
        """
        return self._cluster.deployment.nodes_of(self._part)

    @property
    def addresses(self) -> list[HostPort]:
        """The addresses for its clients. Those of nodes that are down or cut off come last.

        Example:
            redis.Sentinel(cluster["cache"].addresses)
        """
        leaders = self._cluster.leaders
        connected = [node for node in leaders.connected(self.nodes) if not leaders.is_isolated(node)]
        nodes = sorted(self.nodes, key=lambda node: (not node.is_running, node not in connected))
        return self._part.client_addresses({node.name: node.address for node in nodes})

    @property
    def url(self) -> str:
        """The URL that its usual client takes.

        Example:
            psycopg.connect(cluster["db"].url)
        """
        return self._part.url(self.addresses)

    def leader(self, *, key: str | None = None) -> Node | None:
        """Return its leader, or None if there is none right now. See `Cluster.leader`.

        Example:
            cluster["db"].leader().pause()
        """
        return self._cluster.waits.leader(among=self.nodes, key=key)

    def wait_leader(self, *, within_s: float, key: str | None = None) -> Node:
        """Wait until it has a leader, and return that.

        Example:
            primary = cluster["db"].wait_leader(within_s=60)
        """
        return self._cluster.waits.wait_leader(within_s=within_s, among=self.nodes, key=key)

    def fail_over(
        self,
        node: Node | str | None = None,
        *,
        by: str = "kill",
        key: str | None = None,
        within_s: float | None = None,
    ) -> Node:
        """Remove its leader, and return the successor once that accepts writes. See `Cluster.fail_over`.

        Example:
            cluster["db"].fail_over(by="partition")
        """
        if node is not None and self._cluster.deployment.node(node) not in self.nodes:
            raise ValueError(f"expected a node of {self._part}, got {node}")
        return Failover(self._cluster, node or self._part.key, by, key, within_s).run()

    def check(self, model: str, *arguments: Any, **keywords: Any) -> "CheckedWorkload":
        """Run clients of this system for the duration of a `with` block. See `Cluster.check`.

        Example:
            with cluster["db"].check("set"), cluster.nemesis(nodes=["db"], for_s=60):
                pass
        """
        return self._check(model, *arguments, **{"nodes": [self._part.key]} | keywords)
