"""`RunningSystem`: one of the whole systems in a cluster, as a test sees it."""

from collections.abc import Callable, Collection
from math import inf
from typing import Any

from cutheal import lazy_types
from cutheal.harness.cluster.drills.plan import DrillPlan
from cutheal.harness.cluster.drills.results import DrillResult
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import Failover
from cutheal.harness.cluster.systems.primary_address import PrimaryAddress
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.distributed import HostPort
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class RunningSystem:
    """A system in `nodes={...}`, as `cluster[key]` returns it. Its members are those of `Cluster`, for it.

    Example:
        @pytest.mark.cluster(nodes={"db": Patroni(), "cache": RedisSentinel()})
        def test_the_cache_fails_over(cluster):
            client = redis.Sentinel(cluster["cache"].addresses).master_for("mymaster")
            cluster["cache"].fail_over()
    """

    def __init__(
        self, cluster: ClusterParts, part: Part, check: Callable[..., lazy_types.CheckedWorkload]
    ) -> None:
        self._cluster = cluster
        self._first_part = part
        self._check = check

    @property
    def _part(self) -> Part:
        return self._cluster.deployment.present(self._first_part)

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
        if self._part.system.has_one_address:
            return [self.primary_address]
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

    @property
    def primary_address(self) -> HostPort:
        """One host and port that follow its leader. See `Cluster.primary_address`.

        Example:
            redis.Redis(*cluster["cache"].primary_address)
        """
        self._primary.begin_use()
        return self._primary.for_test

    @property
    def primary_url(self) -> str:
        """The URL with `primary_address`.

        Example:
            redis.from_url(cluster["cache"].primary_url)
        """
        return str(self._part.primary_url(self.primary_address))

    @property
    def primary_delay_real_s(self) -> float:
        """How late `primary_address` follows the leader, in wall-clock seconds.

        Example:
            cluster["db"].primary_delay_real_s = 5
        """
        return self._primary.delay_real_s

    @primary_delay_real_s.setter
    def primary_delay_real_s(self, delay_real_s: float) -> None:
        if type(delay_real_s) not in (int, float) or not 0 <= delay_real_s < inf:
            raise ValueError(
                f"primary_delay_real_s: expected a number of seconds, at least 0, got {delay_real_s!r}"
            )
        self._primary.delay_real_s = delay_real_s

    @property
    def _primary(self) -> PrimaryAddress:
        primary = self._cluster.deployment.primaries.get(self._part.key)
        if primary is None:
            raise Unsupported(
                f"{self._part} has no primary address, as its clients find the members; use cluster.url"
            )
        return primary

    def drill(  # noqa: PLR0913 - all but two are optional keywords
        self,
        event: str,
        operation: Callable[..., object],
        *,
        done: Callable[[], object] | None = None,
        allow: str | Collection[str] = (),
        node: Node | str | None = None,
        for_s: float | None = None,
        within_real_s: float = 30,
        callers: int = 1,
        key: str | None = None,
    ) -> DrillResult:
        """Check that an operation works again after an event in this system. See `Cluster.drill`.

        Example:
            cluster["db"].drill("silence", lambda: cluster["shop"].api.post("/orders"))
        """
        from cutheal.harness.cluster.drills.drill import Drill  # noqa: PLC0415 - it imports asyncio

        plan = DrillPlan(event, operation, done, allow, node, for_s, within_real_s, callers, key)
        return Drill(self._cluster, plan, self._part).start()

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

    def check(self, model: str, *arguments: Any, **keywords: Any) -> lazy_types.CheckedWorkload:
        """Run clients of this system for the duration of a `with` block. See `Cluster.check`.

        Example:
            with cluster["db"].check("set"), cluster.nemesis(nodes=["db"], for_s=60):
                pass
        """
        return self._check(model, *arguments, **{"nodes": [self._part.key]} | keywords)
