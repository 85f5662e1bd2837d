"""The part of `Cluster` that injects faults and changes the set of endpoints.

The nemesis, recordings and `Cluster.check` are built on this class, and `Cluster` puts them all together.
Every cut and every heal is verified before the call returns.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol

from msgspec import structs

from cutheal.clock import Pace
from cutheal.harness.cluster.cut_scope import CutScope, require_switch
from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.nodes.host import Host
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Endpoint
from cutheal.harness.cluster.snapshot import ClusterReport, take_snapshot
from cutheal.harness.cluster.strict import raise_no_traffic
from cutheal.harness.cluster.triggers.triggers import Trigger, log_trigger, message_trigger
from cutheal.harness.cluster.usage import CheckedKeys, RunMode
from cutheal.harness.cluster.waiting.waits import ConditionNotMet, Waits
from cutheal.harness.faults.cause import with_cause
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.faults.fault import ActiveCut, ActiveFault, record_instant_fault
from cutheal.harness.faults.selector import Matching, Times, describe_selector
from cutheal.harness.faults.topology import Grudge, groups, one_way
from cutheal.harness.machine.disks.disk_control import LostPower
from cutheal.harness.network.proxies.link_network import CheckedInstance
from cutheal.harness.nodecore_program.agent import Agent
from cutheal.harness.nodecore_program.client import grouped_names
from cutheal.harness.programs.protocol import Capability

if TYPE_CHECKING:
    from pathlib import Path

    from cutheal.harness.cluster.triggers.triggered_fault import TriggeredFault

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

PROXY_BACKEND_REPLACED = "proxy backend restarted: all connections were closed"
"""The nodes experience that restart as a fault, so it is recorded as one."""


class Recorder(Protocol):
    """An observer of the faults and nodes of a cluster."""

    def begin(self, fault: ActiveFault) -> None:
        """Record a fault that has just been verified."""

    def follow(self, node: Node) -> None:
        """Record the state changes of a node from now on."""


class ClusterControls(Waits):
    """The endpoints of a cluster, and the faults that a test can inject between them."""

    def __init__(self, deployment: Deployment, mode: RunMode, keys: CheckedKeys) -> None:
        super().__init__(deployment)
        self._deployment = deployment
        self._mode = mode
        self._keys = keys
        self._triggered_faults: list[TriggeredFault] = []
        self._untested: dict[object, str] = {}
        """Why a trigger or a cut of single requests has tested nothing, if no exception has said so yet."""
        self.links = deployment.links
        """The network between the endpoints. `print(cluster.links.matrix())` shows its connectivity."""
        self.faults: list[ActiveFault] = []
        """All network, clock and disk faults so far, including those that are healed."""
        self._leader_finder.faults = self.faults
        self.recordings: list[Recorder] = []
        """The observers that are notified of new faults and nodes."""
        self.histories: list[Path] = []
        """The history files that `record` and `check` have written, or are writing."""
        self.links.on_restored = lambda: record_instant_fault(PROXY_BACKEND_REPLACED, self._record_fault)
        deployment.on_fault = self._record_fault

    def __getitem__(self, name: str) -> Node | Agent:
        """Return the node or agent of this name, as in `cluster["s1"]`."""
        return self._deployment[name]

    @property
    def nodes(self) -> list[Node]:
        """The nodes, initially in the order s1, s2, and so on. After `add_node`, they are sorted by address.

        Example:
            s1, s2, s3 = cluster.nodes
        """
        return list(self._deployment.nodes)

    @property
    def agents(self) -> list[Agent]:
        """The agents, in the order in which they were started.

        Example:
            assert all(agent.is_running for agent in cluster.agents)
        """
        return list(self._deployment.agents)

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
        return self.links.time.pace if self.links.time else Pace()

    @property
    def is_quick(self) -> bool:
        """Whether a search takes shortcuts with this cluster, by reusing it or by accelerating its time.

        Example:
            if not cluster.is_quick:
                assert s1.api.get("/keys") == []
        """
        return self._mode.reused or self._mode.speedup > 1

    def partition(
        self,
        *sides: Collection[Endpoint],
        cut: Cut | str = Cut.BLACKHOLE,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
    ) -> ActiveCut:
        """Partition the network, so that endpoints on different sides cannot reach each other.

        An endpoint that is on two sides is a bridge. One that is on no side keeps all of its links.

        Example:
            with cluster.partition([s1, s2], [s3]):
                cluster.run_for(30)

        Args:
            sides: Two or more lists of nodes, agents, hosts, or their names.
            cut: What happens to the traffic between the sides.
            port: Cut only connections to this port, and datagrams from or to it. This needs namespace mode.
            matching: Fault only requests that contain this string, these bytes or this compiled pattern. Like
                `times` and `after`, it needs namespace mode, and one of the cuts "lose_requests",
                "lose_replies", "reset", "hold" and "slow".
            times: How many requests to fault, or "all". The default is one.
            after: How many selected requests pass unharmed first.

        Returns:
            The active, verified fault. To end it, leave its `with` block or call its `heal`.

        Raises:
            ValueError: A side is empty, an endpoint is unknown, or `port` is used outside namespace mode.
            Unsupported: Requests are selected outside namespace mode.
            FaultNotApplied: A link is not cut as intended. Also when a cut that selects requests is healed,
                if it has hit none.
        """
        sides = tuple(list(side) if isinstance(side, Iterator) else side for side in sides)  # read twice
        groups(*sides)  # This rejects a side that is not a list, before a string is split into letters.
        names = [[self._deployment.name_of(endpoint) for endpoint in side] for side in sides]
        label = " | ".join("{" + ", ".join(side) + "}" for side in names)
        facts = FaultFacts(FaultKind.PARTITION, sides=tuple(map(tuple, names)))
        scope = CutScope(port, matching, times, after)
        return self._inject(groups(*names), cut, f"partition {label}", facts, scope)

    def isolate(
        self,
        node: Endpoint,
        cut: Cut | str = Cut.BLACKHOLE,
        *,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
    ) -> ActiveCut:
        """Cut one endpoint off from all others, in both directions. See `partition` for the details.

        Example:
            with cluster.isolate(s1):
                cluster.wait_leader(within_s=60, among=[s2, s3])
        """
        name = self._deployment.name_of(node)
        others = [other for other in self.links.names if other != name]
        facts = FaultFacts(FaultKind.ISOLATION, nodes=(name,))
        scope = CutScope(port, matching, times, after)
        return self._inject(groups([name], others), cut, f"isolate {name}", facts, scope)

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
    ) -> ActiveCut:
        """Cut only the direction from `source` to `target`. See `partition` for the details.

        Depending on its kind, the cut affects the messages in that direction or the connections that `source`
        opens.

        Example:
            with cluster.cut(s1, s2, "slow(200)"):
                cluster.run_for(30)
        """
        source_name = self._deployment.name_of(source)
        target_name = self._deployment.name_of(target)
        facts = FaultFacts(FaultKind.ONE_WAY, nodes=(source_name, target_name))
        grudge = one_way([source_name], [target_name])
        scope = CutScope(port, matching, times, after)
        return self._inject(grudge, cut, f"cut {source_name} -> {target_name}", facts, scope)

    def grudge(
        self,
        grudge: Grudge,
        cut: Cut | str = Cut.BLACKHOLE,
        description: str = "grudge",
        *,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
    ) -> ActiveCut:
        """Inject a partition of any shape. `description` names it in reports. See `partition` for the rest.

        Example:
            with cluster.grudge(majority_ring(cluster.nodes), description="ring"):
                cluster.run_for(30)
        """
        scope = CutScope(port, matching, times, after)
        return self._inject(grudge, cut, description, FaultFacts(FaultKind.GRUDGE), scope)

    def on_log(
        self, pattern: str | re.Pattern[str], *, node: Node | str | None = None, after: int = 0
    ) -> Trigger:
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
        return log_trigger(self, self._deployment, pattern, node, after)

    def on_message(
        self,
        matching: Matching | None = None,
        *,
        source: Endpoint | None = None,
        target: Endpoint | None = None,
        port: int | None = None,
        after: int = 0,
    ) -> Trigger:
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
        scope = CutScope(port, matching, times=1, after=after)
        return message_trigger(self, self._deployment, source, target, scope)

    def lose_power(self, seed: int | None = None) -> dict[str, LostPower]:
        """Cut the power of all nodes at once, and return what each one lost. See `Node.lose_power`.

        This includes paused nodes. A node that was killed earlier loses what was still in the page cache.

        Example:
            cluster.lose_power()
            for node in cluster.nodes:
                node.restart()

        Raises:
            Unsupported: The cluster was not created with `disk=True`.
        """
        # Each step covers all nodes before the next begins, so that none runs on while another is killed.
        for node in self.nodes:
            node._check_power(seed)
        for node in self.nodes:
            node._block_io()
        for node in self.nodes:
            node._freeze()
        return {node.name: node.lose_power(seed) for node in self.nodes}

    def heal(self) -> None:
        """Heal every network, clock and disk fault, and verify the result.

        If one fault cannot be healed, the others still are, and its error is raised afterwards.

        Example:
            cluster.cut(s1, s2)
            cluster.cut(s2, s3)
            cluster.heal()
        """
        active = [fault for fault in self.faults if fault.ended is None]
        steps = [fault.heal for fault in active if not fault.edges]
        steps.append(self.links.heal_all)
        # The cuts have ended together by now. Healing each again only reports those that affected no traffic.
        steps += [fault.heal for fault in active if fault.on_no_effect]
        errors = []
        for step in steps:
            try:
                step()
            except Exception as error:  # noqa: BLE001 - raised below
                errors.append(error)
        if errors:
            first, *others = errors
            for other in others:
                first.add_note(f"and {type(other).__name__}: {other}")
            raise first

    def add_node(self) -> Node:
        """Add a node to the running cluster. Return it when it responds and its links are verified.

        The node is named with the next unused number, and every running node knows it before it starts.
        Active cuts stay as they are, and do not apply to it. Agents that are already running do not learn of
        it, because a client's list of servers is fixed. With `cp=True`, it votes once the leader adds it.

        Example:
            s4 = cluster.add_node()
            cluster.wait_converged(within_s=60)

        Raises:
            Unsupported: The program reads its members only at startup.
            BadSpec: This machine cannot run that many nodes at this time scale.
            NoFreeSlots: Other clusters hold the slots. Use `grow_to=` to reserve them at the start.
            ConditionNotMet: A running node did not read the new member list. The cluster is left unchanged.
        """
        node = self._deployment.add_node()
        for recording in self.recordings:
            recording.follow(node)
        return node

    def remove_node(self, node: Node | str) -> None:
        """Remove a running, paused or dead node from the cluster, along with its links.

        The node is first removed from the member lists of the others, and gets SIGTERM once all running nodes
        have read theirs. As in production, whatever it has not sent by then is lost.

        Example:
            cluster.remove_node("s3")

        Raises:
            Unsupported: The program reads its members only at startup.
            ValueError: The node is not in this cluster, or is its last one.
            ConditionNotMet: A running node did not read the new member list.
        """
        self._deployment.remove_node(self._deployment.node(node))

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

    def agent(
        self, name: str, services: Sequence[str] = (), subscribes: Sequence[str] = (), instances: int = 1
    ) -> Agent:
        """Start a nodecore client, which registers an instance in each service and sends heartbeats for it.

        Example:
            agent = cluster.agent("C1", services=["payments"])
            cluster.wait_until(lambda: s1.api.instances("payments"), [agent.instance], within_s=60)

        Args:
            name: A name that is unique in the cluster.
            services: The services to register in, as plain or grouped names.
            subscribes: The services to poll and receive pushes for. `Agent.sees` returns the results.
            instances: The number of clients that share the agent's process. Faults hit all of them together.
        """
        self._deployment.require(f"cluster.agent({name!r})", Capability.SERVICES)
        registered = grouped_names("services", services)
        subscribed = grouped_names("subscribes", subscribes)
        return self._deployment.start_agent(name, registered, subscribed, instances)

    def probe_links(self, address: str, name: str = "") -> CheckedInstance:
        """Route each nodecore node's health checks of a persistent instance through a link (R19).

        The result is an endpoint that you can cut off. A blackhole or hold on these links refuses
        connections, because connecting to a proxy would succeed whatever is behind it.

        Example:
            database = cluster.probe_links("127.0.0.1:5432")
            with cluster.cut(s1, database):
                cluster.run_for(30)

        Args:
            address: The address under which the instance is, or will be, registered.
            name: The endpoint's name. The default is i1, i2, and so on.

        Raises:
            Unsupported: The cluster was not created with `cp=True`, so it has no persistent instances.
            ValueError: The address is invalid or already linked, the name is taken, or a node is paused.
        """
        self._deployment.require_raft("cluster.probe_links()")
        return self._deployment.probe_links(address, name)

    def describe(self) -> ClusterReport:
        """Return a snapshot of the nodes and cuts, as a failure report shows them.

        Example:
            print(cluster.describe().text())
        """
        return take_snapshot(self._deployment, in_full=True)

    def _inject(
        self, grudge: Grudge, cut: Cut | str, description: str, facts: FaultFacts, scope: CutScope
    ) -> ActiveCut:
        """Cut the edges of a grudge, and record the fault."""
        self._deployment.require(description, Capability.DIAL_MAP)
        cut = Cut.parse(cut)
        if scope.port is not None:
            cut = replace(cut, port=scope.port)
        selector = scope.selector_for(cut)
        # Reports conclude from a bare kind, such as "reset", that nothing got through.
        summary = str(cut) if selector is None else f"{cut} for {describe_selector(selector, scope.matching)}"
        description = with_cause(f"{description} ({summary})")
        if selector is None:
            fault = self.links.cut(grudge.edges, cut, description, self._explain)
        else:
            network = require_switch(self.links, "selecting requests with matching=, times= or after=")
            fault = network.cut_requests(grudge.edges, cut, selector, description, self._explain)
            fault._on_hidden_error = lambda error: self._untested.update({fault: str(error)})
        fault.facts = structs.replace(facts, cut=summary)
        try:
            self._record_fault(fault)
        except BaseException:  # The caller never gets the fault, and so could not heal it.
            fault.heal()
            raise
        if self._mode.strict:
            fault.on_no_effect = raise_no_traffic
        return fault

    def _end_triggers(self, *, requires_events: bool) -> None:
        """Disarm what the test has left waiting for an event, and optionally raise if that never came."""
        triggered, self._triggered_faults = self._triggered_faults, []
        with ExitStack() as steps:
            for fault in triggered:
                if requires_events:
                    steps.callback(fault._require_started)
                steps.callback(fault._disarm)
            for cut in self.faults:
                if requires_events and isinstance(cut, ActiveCut) and cut.selector and cut.ended is None:
                    steps.callback(cut.heal)

    def _take_untested(self) -> list[str]:
        """Return the messages of `_untested`, and forget them."""
        untested, self._untested = self._untested, {}
        return list(untested.values())

    def _record_fault(self, fault: ActiveFault) -> None:
        self.faults.append(fault)
        for recording in self.recordings:
            recording.begin(fault)

    def _explain(self, raised: Exception) -> str:
        """Describe the cluster under a fault. The message of a failed wait already contains that."""
        return "" if isinstance(raised, ConditionNotMet) else f":\n{self.describe().text()}"
