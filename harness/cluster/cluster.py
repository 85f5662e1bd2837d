"""`Cluster`, the object that the `cluster` fixture provides.

This module is the interface and its documentation. The work is done by the objects in `parts.py`.
"""

import re
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import cached_property, partial
from pathlib import Path
from typing import Any, overload

from cutheal import lazy_types
from cutheal.execution.clock import Pace, monotonic
from cutheal.execution.coroutines import wait_in_thread
from cutheal.harness.cluster.check_log import Histories
from cutheal.harness.cluster.cut_scope import CutScope
from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.leaders.role_logs import skimming_logs
from cutheal.harness.cluster.nodecore_members import NodecoreClusterMembers
from cutheal.harness.cluster.nodes.host import Host
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.roster import Endpoint
from cutheal.harness.cluster.snapshot import ClusterReport, take_snapshot
from cutheal.harness.cluster.stalls import stall_warning
from cutheal.harness.cluster.topologies import Topologies
from cutheal.harness.cluster.usage import CheckedKeys, RunMode
from cutheal.harness.cluster.waiting.convergence import NodeViews
from cutheal.harness.cluster.waiting.polling import Expected, Observe
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.selector import Direction, Matching, Times
from cutheal.harness.faults.topology import Grudge
from cutheal.harness.machine.processes import Exit
from cutheal.harness.machine.waits.waiting import POLL_MIN_REAL_S
from cutheal.harness.machine.waits.watchdog import OVERRUN_REAL_S
from cutheal.harness.network.modes import require_proxies, require_switch
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.distributed import HostPort
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import View

# ruff: noqa: PLC0415 - an optional part is imported when a test first uses it

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class Cluster(NodecoreClusterMembers):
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
        # This one is for cutheal itself. The other members are the interface for tests.
        self.parts = ClusterParts(deployment, mode, keys, perform=lambda call: call.on(self))
        self._deployment, self._faults, self._waits = deployment, self.parts.faults, self.parts.waits
        self._release = release
        self._seed, self._created_at = deployment.seed, monotonic()
        self.links = deployment.links
        """The network between the endpoints. `print(cluster.links.matrix())` shows its connectivity."""
        self.faults = self._faults.injected
        """All network, clock and disk faults so far, including those that are healed."""
        self.recordings = self._faults.recordings
        """The observers that are notified of new faults and nodes."""
        self.histories = self.parts.features[Histories].paths
        """The history files that `record` and `check` have written, or are writing."""
        self.topology = Topologies(self.parts, deployment.seed)
        """Creates random partition shapes, as in `cluster.grudge(cluster.topology.minority(leader=True))`."""
        self.ready_since = monotonic()
        """The CLOCK_MONOTONIC time at which it became ready. Before that, nodes may wait for each other."""

    def __repr__(self) -> str:
        return f"<cluster {self.nodes} {self._deployment.clients}>"

    def __getitem__(self, name: str) -> Any:
        """Return the node, the client or the `RunningSystem` of this name, as in `cluster["s1"]`."""
        if part := self._deployment.systems.get(name):
            return self._running_system(part)
        return self._deployment[name]

    @property
    def program(self) -> Any:
        """The system under test. With several programs, its `name` and `connect` are those of all of them.

        Example:
            client = cluster.program.connect(s1.plan)
        """
        plan = self._deployment.plan
        return plan.template.program if plan.template else plan

    @cached_property
    def nemesis(self) -> lazy_types.NemesisFactory:
        """Injects random faults during a block, as in `with cluster.nemesis(seed=7, for_s=60): ...`."""
        from cutheal.harness.cluster.nemesis.factory import NemesisFactory

        return NemesisFactory(self.parts, self._seed, self._created_at)

    @property
    def url(self) -> str:
        """The URL of the cluster's ready-made system, in the form that its usual client takes.

        It works from the test, its subprocesses, client hosts and other nodes.

        Example:
            client = pymongo.MongoClient(cluster.url)

        Raises:
            Unsupported: The cluster has no such system, or several. Then use `cluster["db"].url`.
        """
        return self._only_system("url").url

    @property
    def addresses(self) -> list[HostPort]:
        """The `(host, port)` pairs for clients that take a list. Nodes that are down or cut off come last.

        Example:
            client = redis.Sentinel(cluster.addresses).master_for("mymaster")

        Raises:
            Unsupported: The cluster has no ready-made system, or several.
        """
        return self._only_system("addresses").addresses

    @property
    def primary_address(self) -> HostPort:
        """One host and port that follow the leader a little late, as a DNS name or a Service does.

        An open connection stays with its server, and so does an attempt to connect.

        Example:
            client = redis.Redis(*cluster.primary_address)

        Raises:
            Unsupported: The cluster has no ready-made system, or several, or one such as Kafka.
        """
        return self._only_system("primary_address").primary_address

    @property
    def primary_url(self) -> str:
        """A plain URL with `primary_address` as its only server.

        Example:
            client = redis.from_url(cluster.primary_url)
        """
        return self._only_system("primary_url").primary_url

    @property
    def primary_delay_real_s(self) -> float:
        """How late `primary_address` follows the leader, in wall-clock seconds. The default is 1.5.

        Example:
            cluster.primary_delay_real_s = 5
        """
        return self._only_system("primary_delay_real_s").primary_delay_real_s

    @primary_delay_real_s.setter
    def primary_delay_real_s(self, delay_real_s: float) -> None:
        self._only_system("primary_delay_real_s").primary_delay_real_s = delay_real_s

    def _only_system(self, member: str) -> lazy_types.RunningSystem:
        from cutheal.harness.cluster.systems.failover import only_system

        return self._running_system(only_system(self._deployment.plan, member))

    def _running_system(self, part: Part) -> lazy_types.RunningSystem:
        from cutheal.harness.cluster.systems.running_system import RunningSystem

        return RunningSystem(self.parts, part, self.check)

    @property
    def nodes(self) -> list[Node]:
        """The nodes, initially in the order s1, s2, and so on. After `add_node`, they are sorted by address.

        Example:
            s1, s2, s3 = cluster.nodes
        """
        return list(self._deployment.nodes)

    @property
    def names(self) -> list[str]:
        """The names of all endpoints that a fault can target.

        Example:
            first, *others = cluster.names
            cluster.partition([first], others)
        """
        return self.links.names

    @property
    def time_scale(self) -> float:
        """The number of wall-clock seconds in one scaled second.

        Example:
            client_timeout_s = 5 * cluster.time_scale
        """
        return self._deployment.timeouts.time_scale

    @property
    def pace(self) -> Pace:
        """The conversion between this machine's monotonic clock and the nodes', which reports use.

        Example:
            node_time_ns = cluster.pace.on_nodes(time.monotonic_ns())
        """
        return self._deployment.pace

    @property
    def is_quick(self) -> bool:
        """Whether a search takes shortcuts with this cluster, by reusing it or by accelerating its time.

        Example:
            if not cluster.is_quick:
                assert s1.api.get("/keys") == []
        """
        return self.parts.mode.takes_shortcuts

    # ---- faults ----

    def partition(
        self,
        *sides: Collection[Endpoint],
        cut: Cut | str = Cut.BLACKHOLE,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
        direction: Direction | None = None,
    ) -> ActiveCut:
        """Partition the network, so that endpoints on different sides cannot reach each other.

        An endpoint that is on two sides is a bridge. One that is on no side keeps all of its links.

        Example:
            with cluster.partition([s1, s2], [s3]):
                cluster.run_for(30)

        Args:
            sides: Two or more lists of nodes, clients, hosts, or their names.
            cut: What happens to the traffic between the sides.
            port: Cut only connections to this port, and datagrams from or to it. This needs namespace mode.
            matching: Fault only requests that contain this string, these bytes or this compiled pattern. Like
                `times` and `after`, it needs namespace mode, and one of the cuts "lose_requests",
                "lose_replies", "reset", "hold" and "slow".
            times: How many requests to fault, or "all". The default is one.
            after: How many selected requests pass unharmed first.
            direction: With "slow" and "hold", pass "requests": between nodes, they delay the request.

        Returns:
            The active, verified fault. To end it, leave its `with` block or call its `heal`.

        Raises:
            ValueError: A side is empty, an endpoint is unknown, or `port` is used outside namespace mode.
            Unsupported: Requests are selected outside namespace mode.
            FaultNotApplied: A link is not cut as intended. Also when a cut that selects requests is healed,
                if it has hit none.
        """
        return self._faults.partition(sides, cut, CutScope(port, matching, times, after, direction))

    def isolate(
        self,
        node: Endpoint,
        cut: Cut | str = Cut.BLACKHOLE,
        *,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
        direction: Direction | None = None,
    ) -> ActiveCut:
        """Cut one endpoint off from all others, in both directions. See `partition` for the details.

        Example:
            with cluster.isolate(s1):
                cluster.wait_leader(within_s=60, among=[s2, s3])
        """
        return self._faults.isolate(node, cut, CutScope(port, matching, times, after, direction))

    def cut(
        self,
        source: Endpoint,
        target: Endpoint,
        cut: Cut | str = Cut.BLACKHOLE,
        *,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
        direction: Direction | None = None,
    ) -> ActiveCut:
        """Cut only the direction from `source` to `target`. See `partition` for the details.

        Depending on its kind, the cut affects the messages in that direction or the connections that `source`
        opens.

        Example:
            with cluster.cut(s1, s2, "slow(200)"):
                cluster.run_for(30)
        """
        return self._faults.cut(source, target, cut, CutScope(port, matching, times, after, direction))

    def grudge(
        self,
        grudge: Grudge | Collection[tuple[Endpoint, Endpoint]],
        cut: Cut | str = Cut.BLACKHOLE,
        description: str = "grudge",
        *,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
        direction: Direction | None = None,
    ) -> ActiveCut:
        """Inject a partition of any shape. `description` names it in reports. See `partition` for the rest.

        The shape is a `Grudge`, or a list of (source, target) pairs, each of which cuts one direction.

        Example:
            with cluster.grudge(majority_ring(cluster.nodes), description="ring"):
                cluster.run_for(30)
        """
        return self._faults.grudge(
            grudge, cut, description, CutScope(port, matching, times, after, direction)
        )

    def fail_over(
        self,
        target: Node | str | None = None,
        *,
        by: str = "kill",
        key: str | None = None,
        within_s: float | None = None,
    ) -> Node:
        """Remove the leader, and return its successor.

        A ready-made system has then accepted a write. For a program of your own, the successor has only
        reported that it leads. Except after a switchover, the old leader stays away until `restore`.

        Example:
            old = cluster.leader()
            new = cluster.fail_over()
            old.restart()

        Args:
            target: The key of a system, if there are several. In a system without a leader, the node.
            by: "kill", "silence" or "switchover", as in a drill. Or "partition" to isolate the leader, which
                the test's own connections then still reach.
            key: The key, stream, queue or topic whose leader is meant, if each has its own.
            within_s: The deadline for each step, in scaled seconds. The default suits the system.

        Raises:
            Unsupported: There is no leader, as in Galera, or several, or no node that could succeed it.
            ConditionNotMet: No successor took over in time.
        """
        from cutheal.harness.cluster.systems.failover import Failover

        return Failover(self.parts, target, by, key, within_s).run()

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
    ) -> lazy_types.DrillResult:
        """Call an operation before, during and after an event. Check that it recovers and loses no work.

        The system is formed again afterwards. In an asynchronous test, await the result.

        Example:
            client = redis.from_url(cluster.primary_url)
            cluster.drill("switchover", lambda: client.incr("visits"), within_real_s=10)
            cluster.drill("kill", send_invoice.delay, done=sent_invoices, node="worker", allow="duplicate")

        Args:
            event: One of `DRILLS`.
            operation: A function or coroutine function that writes through your application. It fails if it
                raises, or returns False, a response with an error status, or a process that has failed.
                With `done`, each call gets a new integer.
            done: A function that returns the integers whose work is finished, once for each time.
            allow: "lost", "duplicate" or a list of both. Such work is counted, but does not fail the drill.
            node: A node of your application that "kill" or "rolling_restart" hits instead of the system.
            for_s: The length of an "outage", in scaled seconds. The default is 2 wall-clock seconds.
            within_real_s: How soon the operation must succeed steadily, once the system takes writes at its
                address or the node is ready. Accepted work then gets this time once more.
            callers: How many threads call the operation. The first is the test's own.
            key: The key, stream, queue or topic whose leader is meant, if each has its own.

        Raises:
            NotRecovered: The operation still fails or hangs, or accepted work is not done or done twice.
            Inconclusive: The operation fails before the event, or does not depend on what the event hits.
            NodeDied: The application has exited, and has no `restart=`.
            Unsupported: There is no single ready-made system, or it cannot go through the event.
        """
        from cutheal.harness.cluster.drills.drill import Drill
        from cutheal.harness.cluster.drills.plan import DrillPlan

        plan = DrillPlan(event, operation, done, allow, node, for_s, within_real_s, callers, key)
        return Drill(self.parts, plan).start()

    def restore(self) -> None:
        """Heal all faults, start or resume every node that is not running, and wait until all are ready.

        Example:
            cluster.fail_over()
            cluster.restore()  # The next test can use the same cluster.
        """
        from cutheal.harness.cluster.systems.restoration import restore_cluster

        restore_cluster(self.parts)

    def on_log(
        self, pattern: str | re.Pattern[str], *, node: Node | str | None = None, after: int = 0
    ) -> lazy_types.Trigger:
        """Return a trigger with which a fault starts as soon as a node logs a line.

        Only lines that are written after the fault is armed count. The node runs on for the few milliseconds
        that it takes to notice the line and to inject the fault.

        Example:
            with cluster.on_log("sending snapshot").kill() as fault:
                fault.wait(within_s=60)

        Args:
            pattern: A regular expression that the line must contain.
            node: The node whose log is watched. The default is all of them.
            after: How many matching lines are ignored first.
        """
        from cutheal.harness.cluster.triggers.triggers import Triggers

        return Triggers(self.parts).on_log(pattern, node, after)

    def on_message(
        self,
        matching: Matching | None = None,
        *,
        source: Endpoint | None = None,
        target: Endpoint | None = None,
        port: int | None = None,
        after: int = 0,
    ) -> lazy_types.Trigger:
        """Return a trigger with which a fault becomes active just before a message is delivered.

        The switch holds the message back until the fault is verified.

        Example:
            with cluster.on_message("COMMIT", source=s1, target=s2).kill(s2):
                s1.api.post("/messages", "hello")

        Args:
            matching: A string, bytes or a compiled pattern that the message must contain. The default is any
                TCP segment with data, or any datagram.
            source: The sender. The default is any endpoint.
            target: The receiver. The default is any node.
            port: Watch only connections to this port, and datagrams from or to it.
            after: How many matches are delivered first.

        Raises:
            Unsupported: The cluster is not in namespace mode.
        """
        from cutheal.harness.cluster.triggers.triggers import Triggers

        return Triggers(self.parts).on_message(source, target, CutScope(port, matching, times=1, after=after))

    def lose_power(self, seed: int | None = None) -> dict[str, lazy_types.LostPower]:
        """Cut the power of all nodes at once, and return what each one lost. See `Node.lose_power`.

        This includes paused nodes. A node that was killed earlier loses what was still in the page cache.

        Example:
            cluster.lose_power()
            for node in cluster.nodes:
                node.restart()

        Raises:
            Unsupported: The cluster was not created with `disk=True`.
        """
        return self._faults.lose_power(seed)

    def crash_points(
        self, *, power_loss: bool = False, budget_real_s: float | None = None, part: tuple[int, int] = (0, 1)
    ) -> lazy_types.CrashPoints:
        """Record what the nodes do to their disks during a block, and then restart them from its instants.

        Each turn of the loop kills all nodes, and starts them from the files that they had just before one
        step of one node. There is a point before and after each distinct step, and rare ones come first.
        After the loop, the nodes run on the files that they had before it. This call is experimental.

        Example:
            with cluster.crash_points() as points:
                s1.api.post("/orders", "book")
                acknowledged_at = time.monotonic()
            for point in points:
                cluster.wait_ready(within_s=30)
                if acknowledged_at < point.time:
                    assert s1.api.get("/orders") == ["book"]

        Args:
            power_loss: Whether each point also loses what the nodes had not synced. It then has a turn for
                each state that differs: with none of that, with only names and sizes, and with torn writes.
            budget_real_s: With this, the loop goes on to further points and random states, but begins none
                after this many wall-clock seconds.
            part: `(index, count)` tries only one of `count` parts of the points, counted from 0.

        Raises:
            Unsupported: The cluster lacks `disk=True`, or its nodes share a volume. At the end of the block:
                the recording is too large, or the test has changed a running node's files or the members.
            FaultNotApplied: No node has changed a file during the block.
        """
        from cutheal.harness.cluster.crash_points.points import crash_points_of
        from cutheal.harness.cluster.crash_points.selection import PointSelection

        return crash_points_of(self.parts, PointSelection(budget_real_s, part), power_loss=power_loss)

    def heal(self) -> None:
        """Heal every network, clock and disk fault, and verify the result.

        If one fault cannot be healed, the others still are, and its error is raised afterwards.

        Example:
            cluster.cut(s1, s2)
            cluster.cut(s2, s3)
            cluster.heal()
        """
        self._faults.heal()

    # ---- waits ----

    @overload
    def wait_until[T](self, observe: Observe[T], expected: Expected[T], *, within_s: float) -> T: ...

    @overload  # With a predicate, mypy cannot infer T from the union above.
    def wait_until[T](  # type: ignore[overload-cannot-match]
        self, observe: Callable[[], Awaitable[T]], expected: Callable[[T], object], *, within_s: float
    ) -> T: ...

    def wait_until[T](self, observe: Observe[T], expected: Expected[T], *, within_s: float) -> T:
        """Call a function repeatedly until its result is the expected one, and return that result.

        If a node does not respond, or responds with an error, the wait continues. A call that is still
        blocked a few seconds after the deadline is interrupted, and fails the wait.

        Like every wait, it polls at least every 100 ms. At a timeout, the nodes that cutheal has forked write
        their stack traces to their logs.

        Example:
            cluster.wait_until(lambda: s3.api.get("/messages"), ["hello"], within_s=60)

        Args:
            observe: A function or coroutine function that queries the cluster.
            expected: The value to wait for, or a predicate.
            within_s: The deadline, in scaled seconds.

        Raises:
            ConditionNotMet: The deadline passed. The message has the last result and each node's state.
            NodeDied: A node exited unexpectedly.
            TypeError: An asynchronous test passed a coroutine function. Use `until` there.
        """
        return self._waits.wait_until(observe, expected, within_s=within_s)

    @overload
    async def until[T](
        self, observe: Callable[[], Awaitable[T]], expected: Expected[T], *, within_s: float
    ) -> T: ...

    @overload
    async def until[T](self, observe: Callable[[], T], expected: Expected[T], *, within_s: float) -> T: ...

    async def until[T](self, observe: Observe[T], expected: Expected[T], *, within_s: float) -> T:
        """Like `wait_until`, for asynchronous tests. The test's event loop keeps running the coroutines.

        Example:
            await cluster.until(lambda: client.get("greeting"), b"hello", within_s=60)
        """
        result: T = await wait_in_thread(partial(self.wait_until, observe, expected, within_s=within_s))
        return result

    def run_for(self, for_s: float) -> None:
        """Let the cluster run for some scaled seconds, for example so that its timers expire.

        This takes `for_s * cluster.time_scale` wall-clock seconds. By default, that factor is 0.05 for the
        built-in nodecore, and 1 for an `ExternalProgram` or a ready-made system.

        Example:
            with cluster.isolate(s1):
                cluster.run_for(20)

        Raises:
            NodeDied: A node exited unexpectedly.
        """
        self._waits.run_for(for_s)

    def wait_converged(self, *, within_s: float, nodes: Collection[Node | str] | None = None) -> list[Node]:
        """Wait until the running nodes are ready, see each other, have nothing to send, and have equal data.

        With `cp=True`, that includes all data that Raft replicates. If a fault keeps Raft from replicating,
        as in a minority, the wait leaves that data out. In a test's last wait, that is a gap.

        The wait trusts what the nodes report, so right after a cut it can succeed before they notice the cut.
        If no two nodes share a program, it compares all whose programs have the same `name`, `data` and
        `digest`. For nodecore, it ignores changes that are queued for a node that is down or paused.

        At every depth, sets and dictionaries may be in any order, but lists and an `OrderedDict` may not. A
        list equals a tuple, NaN equals NaN, and cycles are equal if they have the same shape. `1`, `1.0` and
        `True` differ. Other objects are compared by `__eq__`, or by their text if they have none.

        Example:
            assert cluster.wait_converged(within_s=60) == cluster.nodes

        Args:
            within_s: The deadline, in scaled seconds.
            nodes: The nodes that must agree, whatever their programs. By default, each node is compared with
                those that have the same program. It is a gap if no wait of the test compares two nodes.

        Returns:
            The nodes that were compared. Paused and dead nodes are left out.

        Raises:
            ConditionNotMet: The message lists each difference with its age, and the nodes that were left out.
            NodeDied: A node exited unexpectedly.
        """
        return self._waits.wait_converged(within_s=within_s, nodes=nodes)

    def wait_ready(self, *, within_s: float, converged: bool = True) -> dict[str, View]:
        """Wait until every node is ready and considers the others healthy, and then until all agree.

        The fixtures do this for a new cluster. A ready-made system is then formed: its replicas are in sync,
        and it has accepted a write. The result is each node's view when it became ready.

        Example:
            for node in cluster.nodes:
                node.restart()
            cluster.wait_ready(within_s=60)

        Args:
            within_s: The deadline for each step, in scaled seconds.
            converged: If False, each node only has to be ready itself, whatever members and data it reports.

        Raises:
            ConditionNotMet: The deadline passed. The message has the state of every node.
            NodeDied: A node exited while starting. The message has its exit status and last log lines.
        """
        return self._waits.wait_ready(within_s=within_s, converged=converged)

    def wait_members(
        self,
        expected: Mapping[Node, Collection[Node]] | Mapping[str, Collection[str]] | None = None,
        *,
        within_s: float,
    ) -> None:
        """Wait until each node considers exactly the expected nodes healthy, including itself.

        Only nodes that run the same program are compared.

        Example:
            with cluster.isolate(s3):
                cluster.wait_members({s1: [s1, s2], s3: [s3]}, within_s=60)

        Args:
            expected: For each observer, the nodes that it should consider healthy. By default, every running
                node should see all running nodes.
            within_s: The deadline, in scaled seconds.

        Raises:
            ConditionNotMet: The deadline passed. The message has what each observer last reported.
            NodeDied: A node exited unexpectedly.
        """
        self._waits.wait_members(expected, within_s=within_s)

    def leader(self, *, among: Collection[Node | str] | None = None, key: str | None = None) -> Node | None:
        """Return the current leader, or None if there is none or it is unclear which of several leads.

        cutheal calls the program's `leader=` on each running node, or else reads the nodes' logs. If several
        nodes claim to lead, the one with the highest term wins, and then the one that can reach a majority.

        Example:
            assert cluster.leader() is not s1

        Args:
            among: The nodes to query, such as one side of a partition, or one of several groups that each
                elect a leader. The default is all nodes.
            key: The key, stream, queue or topic whose leader is meant, if each has its own.

        Raises:
            Unsupported: The nodes are in several such groups. Or the program has no `leader=`, and no node
                has logged a role so far. Or the program certainly has no leader.
        """
        return self._waits.leader(among=among, key=key)

    def wait_leader(
        self, *, within_s: float, among: Collection[Node | str] | None = None, key: str | None = None
    ) -> Node:
        """Wait until there is a leader, and return it. See `leader` for how it is found.

        Example:
            with cluster.isolate(s1):
                leader = cluster.wait_leader(within_s=60, among=[s2, s3])

        Args:
            within_s: The deadline, in scaled seconds. An election takes a few.
            among: The nodes to query, such as one side of a partition, or one of several groups that each
                elect a leader. The default is all nodes.
            key: The key, stream, queue or topic whose leader is meant, if each has its own.

        Raises:
            Unsupported: The nodes are in several such groups. Or the program has no `leader=`, and no node
                has logged a role by the deadline. Or the program certainly has no leader.
            ConditionNotMet: The deadline passed. The message has what each node last reported.
            NodeDied: A node exited unexpectedly.
        """
        return self._waits.wait_leader(within_s=within_s, among=among, key=key)

    def views(self) -> NodeViews:
        """Return each running node's view, or the reason why it has none. The queries bypass all cuts.

        Example:
            print(cluster.views()["s1"])
        """
        return self._waits.views()

    def check_alive(self) -> None:
        """Raise `NodeDied` if a node has exited unexpectedly. Each exit is reported only once.

        A crash within milliseconds of the test's last request can go unnoticed. Send one more if that
        matters.

        Example:
            for key in keys:
                client.set(key, 1)
                cluster.check_alive()
        """
        self._waits.check_alive()

    def check_alive_now(self) -> None:
        """Like `check_alive`, but first wait for the outcome if a node or its server may be exiting.

        Example:
            with suppress(ConnectionError):
                client.execute_command("DEBUG", "RELOAD")
            cluster.check_alive_now()
        """
        self._waits.check_alive_now()

    def expect_crash(
        self, node: Node | str, *, within_s: float = 60, optional: bool = False
    ) -> AbstractContextManager[list[Exit]]:
        """Say that a node is meant to exit by itself during a `with` block, which then waits for that.

        The node stays down until you restart it. A crash of another node, or before the block, is still an
        error.

        Example:
            with s1.disk.full(), cluster.expect_crash(s1) as exits:
                s1.api.post("/snapshot")
            assert exits[0].status == 1
            s1.restart()

        Args:
            node: The node that may exit.
            within_s: How long the end of the block waits for the exit, in scaled seconds.
            optional: Whether the node may also survive. The block then does not wait.

        Returns:
            A context manager whose value is a list, to which each exit is appended.

        Raises:
            ConditionNotMet: The node did not exit.
        """
        return self._waits.expect_crash(self._deployment.node(node), within_s=within_s, optional=optional)

    def wait[T](
        self,
        name: str,
        observe: Callable[[], T],
        accept: Callable[[T], bool],
        within_s: float,
        describe: Callable[[T], str] = repr,
        poll_real_s: float = POLL_MIN_REAL_S,
    ) -> T:
        """Poll until a result is accepted, and return it. Unlike `wait_until`, this tolerates no exceptions.

        Example:
            cluster.wait("two replicas", count_replicas, lambda count: count >= 2, within_s=60)

        Args:
            name: What is being waited for, for the error message.
            observe: The function that is called at each poll.
            accept: A predicate on its result.
            within_s: The deadline, in scaled seconds.
            describe: Formats the last result for the error message.
            poll_real_s: The shortest interval between polls, in wall-clock seconds.

        Raises:
            ConditionNotMet: The deadline passed. The message has the last result and each node's state.
            NodeDied: A node exited unexpectedly.
        """
        return self._waits.wait(
            name, observe, accept, within_s, describe, poll_real_s, overrun_real_s=OVERRUN_REAL_S
        )

    # ---- endpoints ----

    def add_node(self, *, like: Node | str | None = None) -> Node:
        """Add a node to the running cluster. Return it when it has joined, and its links are verified.

        The node is named with the next unused number. A ready-made system follows its manual's procedure.
        Your own program needs `join=` or, if a new node joins by itself, a cluster with `grow_to=`. A check
        that is in progress gives the node a client, and compares it with the others.

        Example:
            s4 = cluster.add_node()
            cluster.wait_converged(within_s=60)

        Args:
            like: The node whose program it runs, and whose side it takes in each active cut. The default is
                a node of the largest group that can grow, on the largest side.

        Raises:
            Unsupported: The program or the system cannot change its members, or `like` is needed.
            BadSpec: This machine cannot run that many nodes at this time scale.
            NoFreeSlots: Other clusters hold the slots. Use `grow_to=` to reserve them at the start.
            ConditionNotMet: The node did not join in time. It stays in the cluster only if it was started
                for a `join=`, because the server may still complete that change.
        """
        return self.parts.members.add(None if like is None else self._deployment.node(like))

    def remove_node(self, node: Node | str) -> None:
        """Remove a running, paused or dead node from the cluster, along with its links.

        A check that is in progress first compares the node with the others. It is then removed from their
        lists of members, and gets SIGTERM. As in production, whatever it has not sent by then is lost.

        Example:
            cluster.remove_node("s3")

        Raises:
            Unsupported: The program or the system cannot change its members.
            ValueError: The node is not in this cluster, or is its last one.
            ConditionNotMet: The others did not let it go in time. It stays in the cluster.
        """
        self.parts.members.remove(self._deployment.node(node))

    def host(self, name: str) -> Host:
        """Return the network namespace of a node, or create one for a client that faults should apply to.

        Example:
            client = cluster.host("client")
            with cluster.cut(client, "s1"):
                client.run(["redis-cli", "-h", "s2", "ping"])

        Raises:
            Unsupported: The cluster is not in namespace mode.
        """
        return self._deployment.host(name)

    # ---- workloads and diagnostics ----

    def check(  # noqa: PLR0913 - all but one are optional
        self,
        model: str,
        store: lazy_types.Store | None = None,
        *,
        plan: lazy_types.WorkloadPlan | None = None,
        nodes: Sequence[Node | str] = (),
        connect: Callable[[NodePlan], Any] | None = None,
        within_s: float = 60,
        no_answer: Sequence[type[Exception]] = (),
        conflicts: str | None = None,
        durable: bool | None = None,
        replicas: Sequence[Node | str] = (),
        **functions: Callable[..., Any],
    ) -> lazy_types.CheckedWorkload:
        """Run concurrent clients for the duration of a `with` block, then check their history.

        When the block ends, every key is read once more, from the first node that responds. For the models
        "set" and "acknowledged", a read that shows a violation is repeated, because a write may only be late.
        Once that read passes, the clients' other nodes are read too, unless a fault is still active or one of
        those nodes is down. For "eventual" and "deletes", every node is read and gets `within_s` to catch up.

        A ready-made system has its own clients, and needs neither a store nor functions.

        Example:
            with cluster.check("set", REDIS), cluster.nemesis(for_s=20):
                pass

        Args:
            model: The consistency model, as `cutheal check --model` names it: "set", "map", "serializable".
            store: Ready-made operations for the model: `REDIS`, `SQL` or `http_route(path)`.
            plan: The keys, the number of clients and the mix of operations.
            nodes: The nodes that the clients connect to, or the key of a system. The default is all nodes
                or, if the cluster has a ready-made system, those at its `addresses`.
            connect: A function that opens a connection to a node. The default is the program's own.
            within_s: How long `setup` and the final read of each key may wait for a node to respond, in
                scaled seconds. A late write gets a quarter of this time to appear on the first node, and all
                of it on each further node.
            no_answer: Further exceptions after which the outcome of an operation is unknown.
            conflicts: For "eventual", as in `check_replication`.
            durable: For "eventual", as in `check_replication`.
            replicas: For "eventual", as in `check_replication`.
            functions: Your own operations. Each takes a connection, a key and, if it writes, a value:
                `add=lambda db, key, value: ...`. `setup` takes a connection and all keys, and is called once
                before the clients start.

        Raises:
            AssertionError: The history violates the model. The message names the operations involved.
            Inconclusive: The checker could not decide, for example because the final read got no response.
            NodeDied: A node exited unexpectedly.
        """
        from cutheal.harness.cluster.checks import preparation, store_choice

        arguments = store_choice.StoreArguments(model, store, nodes, connect, functions, replicas)
        return preparation.prepare_check(self.parts, arguments, plan, within_s, no_answer, conflicts, durable)

    def check_replication(  # noqa: PLR0913 - all but one are optional
        self,
        scenario: str | Callable[[lazy_types.ScenarioRun], object],
        store: lazy_types.Store | None = None,
        *,
        conflicts: str | None = None,
        durable: bool | None = None,
        nodes: Sequence[Node | str] = (),
        replicas: Sequence[Node | str] = (),
        for_s: float | None = None,
        within_s: float | None = None,
        connect: Callable[[NodePlan], Any] | None = None,
        no_answer: Sequence[type[Exception]] = (),
        stories: Sequence[str] | Callable[[str], object] | None = None,
        refills: bool | None = None,
        budget_real_s: float | None = None,
        part: tuple[int, int] = (0, 1),
        **functions: Callable[..., Any],
    ) -> lazy_types.ReplicationResult:
        """Write and delete keys during a fault, and check that all nodes end with the same, correct data.

        The nodes then have to keep agreeing, take further writes, survive a restart, and take writes again.
        This call is experimental.

        Without `replicas`, the store consists of the nodes that take writes, all nodes with the same program,
        and your other nodes that have `data=` or `digest=`. If the only node that takes writes has a program
        to itself, all your other servers count as its replicas. Without `leader=`, the leader is read from
        the first and last 4 MiB of each log's new lines.

        A subclass of a system may have its own store for "eventual", which the check then uses. The
        subclass's `connect` applies to that store, and to the test's functions.

        Example:
            cluster.check_replication("partition", http_route("/keys/{key}"), conflicts="latest")

        Args:
            scenario: One of `SCENARIOS` or `LONG_SCENARIOS`, or "clock_skew". Or a function of a
                `ScenarioRun`, which injects the faults and changes the members itself.
            store: `http_route(path)`, `REDIS` or `SQL`. nodecore and ready-made stores need none.
            conflicts: Of two writes that did not see each other, "any" may win, or the "latest" has to. With
                "avoid", no key is changed on two nodes at once. The default is a system's own, or "any".
            durable: False if a node keeps its data only in memory. The default is what nodecore or a system
                states, or True.
            nodes: The nodes that take writes. The default is all. Every node of the store is compared.
            replicas: The nodes that hold the store's data, if the cluster has others too. By default, cutheal
                guesses them from their programs.
            for_s: How long a fault lasts, in scaled seconds. The default is 3 s on the nodes' clocks.
            within_s: How long the nodes then get to agree. The default is 30 s on their clocks.
            connect: As in `check`.
            no_answer: As in `check`.
            stories: The names of the stories to play, or a predicate on a name. The default is all.
            refills: Whether a node that has lost its data rejoins by itself. False rules the scenarios with
                an empty node out. Unless it is True, such a node that refuses to run is a gap.
            budget_real_s: As in `crash_points`, for the scenarios "crash_points" and "power_loss".
            part: Likewise.
            functions: `write`, `delete` and `read` in place of a store, as in `check`.

        Returns:
            A result with the `verdict`, such as "passed" or "not tested", and `notes` on what it has noticed.

        Raises:
            AssertionError: The nodes differ, a value is back or lost, or a key cannot be changed.
            ValueError: An argument is wrong, or the functions do not work even without a fault.
            Unsupported: The store has fewer than three nodes, or cannot go through the scenario.
            NodeDied: A node exited unexpectedly.
        """
        from cutheal.harness.cluster.replication import preparation

        plan = preparation.ReplicationPlan(
            scenario,
            store,
            functions,
            conflicts,
            durable,
            nodes,
            for_s,
            within_s,
            connect,
            no_answer,
            stories,
            refills,
            budget_real_s,
            part,
            replicas,
        )
        with skimming_logs():
            return preparation.check_replication(self.parts, plan)

    def record(self) -> lazy_types.Recording:
        """Record a history of client operations, faults and downtimes for the duration of a `with` block.

        The file is written next to the nodes' logs. Give `recording.writer` to a workload or to your client.

        Example:
            with cluster.record() as recording, Workload(plan, recording.writer, connect):
                cluster.run_for(10)
            require(check_acknowledged(recording.history().operations))
        """
        from cutheal.harness.cluster.checks.recording import Recording

        return Recording(self.parts)

    def describe(self) -> ClusterReport:
        """Return a snapshot of the nodes and cuts, as a failure report shows them.

        Example:
            print(cluster.describe().text())
        """
        return take_snapshot(self._deployment, in_full=True)

    def capture(self, path: str | Path) -> int:
        """Write the most recent packets between hosts to a pcapng file, and return their number.

        The bundle of a failed test already contains such a file, `packets.pcapng`.

        Example:
            cluster.capture(tmp_path / "election.pcapng")

        Raises:
            Unsupported: The cluster is not in namespace mode.
        """
        return require_switch(self.links, "cluster.capture()").capture(Path(path))

    def messages(self, since_ns: int = 0) -> tuple[lazy_types.CapturedMessage, ...]:
        """Return the most recent messages that were captured between nodes.

        Example:
            start_ns = time.monotonic_ns()
            cluster.run_for(5)
            assert cluster.messages(since_ns=start_ns)
        """
        return self.links.messages(since_ns)

    @property
    def toxiproxy(self) -> lazy_types.Toxiproxy:
        """A toxiproxy-python client for the proxy backend.

        The next verification detects what you change on the cluster's own proxies. A cluster whose client was
        used is not reused by other tests.

        Example:
            cluster.toxiproxy.create(name="client", listen="127.0.0.1:0", upstream=s1.address)
        """
        self._deployment.mark_unreusable("the test used the Toxiproxy client directly")
        return require_proxies(self.links, "cluster.toxiproxy").toxiproxy()

    def stall_warning(self, since: float) -> str:
        """Return a warning if this machine stalled for long enough to cause a failure, and "" otherwise.

        With `speed=`, every stall seems that many times longer to the nodes. Failure reports include this.

        Example:
            print(cluster.stall_warning(since=cluster.ready_since))

        Args:
            since: The CLOCK_MONOTONIC time from which stalls count.
        """
        return stall_warning(self._deployment, max(since, self.ready_since))

    def close(self) -> None:
        """Stop all processes, and release all links and ports. The fixtures do this when their scope ends.

        Example:
            cluster = cluster_factory(nodes=5)
            cluster.close()  # frees its slots for the next cluster
        """
        try:
            self.parts.before_close()
        finally:
            self._release()
