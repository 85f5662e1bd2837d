"""`Cluster`, the object that the `cluster` fixture provides.

It inherits its waits from `Waits` and its faults from `ClusterControls`. This module adds what is built on
top of those: the nemesis, recorded and checked workloads, and diagnostics.
"""

from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cutheal._compat.cluster import ClusterAliases
from cutheal._compat.members import with_released_members
from cutheal.clock import monotonic
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.controls import ClusterControls
from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.nemesis.factory import NemesisFactory
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.topologies import Topologies
from cutheal.harness.cluster.usage import CheckedKeys, RunMode
from cutheal.harness.nodecore_program.ownership import name_owned_by
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.programs.protocol import Capability, shortest_timeout_s

if TYPE_CHECKING:
    from toxiproxy import Toxiproxy

    from cutheal.harness.cluster.checks.checked_workload import CheckedWorkload
    from cutheal.harness.network.forwarding.message_log import CapturedMessage
    from cutheal.harness.workload.clients import Store
    from cutheal.harness.workload.plan import WorkloadPlan

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


@with_released_members
class Cluster(ClusterControls, ClusterAliases):
    """A running cluster, with a link that you can cut between every two nodes.

    The `cluster` and `cluster_factory` fixtures provide it. Durations whose names end in `_s` are in scaled
    seconds, and those that end in `_real_s` are in wall-clock seconds.

    Example:
        def test_converges_after_a_partition(cluster):
            s1, s2, s3 = cluster.nodes
            with cluster.partition([s1, s2], [s3]):
                cluster.run_for(30)
            cluster.wait_converged(within_s=60)
    """

    def __init__(
        self, deployment: Deployment, release: Callable[[], None], mode: RunMode, keys: CheckedKeys
    ) -> None:
        super().__init__(deployment, mode, keys)
        self._release = release
        self.topology = Topologies(self, deployment.seed)
        """Creates random partition shapes, as in `cluster.grudge(cluster.topology.minority(leader=True))`."""
        self.nemesis = NemesisFactory(self, deployment.seed)
        """Injects random faults during a block, as in `with cluster.nemesis(seed=7, for_s=60): ...`."""
        self.ready_since = monotonic()
        """The CLOCK_MONOTONIC time at which it became ready. Before that, nodes may wait for each other."""

    def __repr__(self) -> str:
        return f"<cluster {self.nodes} {self.agents}>"

    def check(
        self,
        model: str,
        store: "Store | None" = None,
        *,
        plan: "WorkloadPlan | None" = None,
        nodes: Sequence[Node | str] = (),
        connect: Callable[[NodePlan], Any] | None = None,
        within_s: float = 60,
        **functions: Callable[..., Any],
    ) -> "CheckedWorkload":
        """Run concurrent clients for the duration of a `with` block, then check their history.

        When the block ends, every key is read once more, from one node after another until one responds.

        Example:
            with cluster.check("set", REDIS), cluster.nemesis(for_s=20):
                pass

        Args:
            model: The consistency model, as `cutheal check --model` names it: "set", "map", "serializable".
            store: Ready-made operations for the model: `REDIS`, `SQL` or `http_route(path)`.
            plan: The keys, the number of clients and the mix of operations.
            nodes: The nodes that the clients connect to. The default is all of them.
            connect: A function that opens a connection to a node. The default is the program's own.
            within_s: How long the final read may take, in scaled seconds.
            functions: Your own operations. Each takes a connection, a key and, if it writes, a value:
                `add=lambda db, key, value: ...`. `setup` takes a connection and all keys, and is called once
                before the clients start.

        Raises:
            AssertionError: The history violates the model. The message names the operations involved.
            Inconclusive: The checker could not decide, for example because the final read got no response.
            NodeDied: A node exited unexpectedly.
        """
        from cutheal.harness.cluster.checks import (  # noqa: PLC0415 - importing takes 30 ms
            check_plan,
            checked_workload,
        )

        targets = [self._deployment.node(node) for node in nodes] or self.nodes
        from_store = store.get(model) if store else None
        operations = {**(from_store or {}), **functions}
        workload = check_plan.plan_for(model, operations, plan, len(targets), self._keys.used)
        workload = check_plan.scale_plan(workload, self._mode.speedup)
        if "setup" in functions or check_plan.has_own_keys(plan):
            self._keys.fixed_by_test = True
        connect = connect or self.program.connect
        return checked_workload.CheckedWorkload(
            self, self._deployment, model, operations, workload, targets, connect, within_s
        )

    def record(self) -> Recording:
        """Record a history of client operations, faults and downtimes for the duration of a `with` block.

        The file is written next to the nodes' logs. Give `recording.writer` to a workload or to your client.

        Example:
            with cluster.record() as recording, Workload(plan, recording.writer, connect):
                cluster.run_for(10)
            require(check_acknowledged(recording.history().operations))
        """
        return Recording(self, self._deployment.directory)

    def service_owned_by(
        self, node: Node | str, alive: Collection[Node | str] | None = None, prefix: str = "Service"
    ) -> str:
        """Return the name of a service for which a nodecore node is responsible.

        cutheal computes this itself, so the result is independent of the nodes' own hashing (R9).

        Example:
            service = cluster.service_owned_by(s3)
            with cluster.isolate(s3):
                s3.api.register(service, Instance("10.0.0.1", 80))

        Args:
            node: The owner.
            alive: The nodes that are considered healthy. The default is all of them.
            prefix: The start of the name, which is followed by a number.
        """
        self._deployment.require("cluster.service_owned_by", Capability.SERVICES)
        ring = [self._deployment.node(member).address for member in (self.nodes if alive is None else alive)]
        return name_owned_by(self._deployment.node(node).address, ring, prefix)

    def capture(self, path: "str | Path") -> int:
        """Write the most recent packets between hosts to a pcapng file, and return their number.

        The bundle of a failed test already contains such a file, `packets.pcapng`.

        Example:
            cluster.capture(tmp_path / "election.pcapng")

        Raises:
            Unsupported: The cluster is not in namespace mode.
        """
        return self.links.capture(Path(path))

    def messages(self, since_ns: int = 0) -> tuple["CapturedMessage", ...]:
        """Return the most recent messages that were captured between nodes. nodecore's are not captured.

        Example:
            start_ns = time.monotonic_ns()
            cluster.run_for(5)
            assert cluster.messages(since_ns=start_ns)
        """
        return self.links.messages(since_ns)

    @property
    def toxiproxy(self) -> "Toxiproxy":
        """A toxiproxy-python client for the proxy backend.

        The next verification detects what you change on the cluster's own proxies. A cluster whose client was
        used is not reused by other tests.

        Example:
            cluster.toxiproxy.create(name="client", listen="127.0.0.1:0", upstream=s1.address)
        """
        self._deployment.mark_unreusable("the test used the Toxiproxy client directly")
        return self.links.toxiproxy()

    def stall_warning(self, since: float) -> str:
        """Return a warning if this machine stalled for long enough to cause a failure, and "" otherwise.

        With `speed=`, every stall seems that many times longer to the nodes. Failure reports include this.

        Example:
            print(cluster.stall_warning(since=cluster.ready_since))

        Args:
            since: The CLOCK_MONOTONIC time from which stalls count.
        """
        stall_real_s = self._deployment.timeouts.worst_since(max(since, self.ready_since))
        speed = self._deployment.speed
        stall_on_nodes_s = stall_real_s * speed
        timeout_s = shortest_timeout_s(self.program)
        if speed == 1 or stall_on_nodes_s < timeout_s / 2:
            return ""
        safe_speed = max(1, int(timeout_s / 2 / stall_real_s))
        return (
            f"this machine stalled for {stall_real_s * 1000:.0f} ms, which is {stall_on_nodes_s:.1f} s to "
            f"nodes that time out after {timeout_s:g} s; use speed={safe_speed}"
        )

    def close(self) -> None:
        """Stop all processes, and release all links and ports. The fixtures do this when their scope ends.

        Example:
            cluster = cluster_factory(nodes=5)
            cluster.close()  # frees its slots for the next cluster
        """
        try:
            self._end_triggers(requires_events=False)
        finally:
            self._release()
