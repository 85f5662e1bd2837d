"""The members of `Cluster` that only a service registry such as nodecore supports."""

from collections.abc import Collection, Sequence
from typing import cast

from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.nodecore_program.agent import Agent
from cutheal.harness.nodecore_program.agent_plan import AgentPlan
from cutheal.harness.nodecore_program.checked_instance import CheckedInstance
from cutheal.harness.nodecore_program.client import grouped_names
from cutheal.harness.nodecore_program.ownership import name_owned_by
from cutheal.harness.nodecore_program.program import runs_raft
from cutheal.harness.nodecore_program.variants import WITHOUT_CP
from cutheal.harness.programs.protocol import Capability, Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

AGENT_PORT = 8080
AGENT_ENTRY = "cutheal.harness.nodecore_program.agent_process:main"
AGENT_HEARTBEAT_S = 5.0
AGENT_TIMEOUT_S = 1.0
AGENT_TIMEOUT_MIN_REAL_S = 0.3

LISTEN_WITHIN_S = 200.0

INSTANCES_MAX = 1_000
"""The limit for one agent, which has a heartbeat thread for each instance."""


class NodecoreClusterMembers:
    """A base class of `Cluster`."""

    _deployment: Deployment

    @property
    def agents(self) -> list[Agent]:
        """The agents, in the order in which they were started.

        Example:
            assert all(agent.is_running for agent in cluster.agents)
        """
        return cast("list[Agent]", list(self._deployment.clients))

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
        return start_agent(self._deployment, name, registered, subscribed, instances)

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
        ring = [
            self._deployment.node(member).address
            for member in (self._deployment.nodes if alive is None else alive)
        ]
        return name_owned_by(self._deployment.node(node).address, ring, prefix)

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
        call = "cluster.probe_links()"
        self._deployment.require(call, Capability.CP)
        if not runs_raft(self._deployment.nodes[0].plan):
            raise Unsupported(WITHOUT_CP, call=call)
        instance = CheckedInstance(name=name or f"i{len(self._deployment.servers) + 1}", address=address)
        self._deployment.link_checked_server(instance)
        for node in self._deployment.nodes:
            if node.is_running:  # The others get the links when they start.
                node.api.dial_instances(dict(node.plan.server_dial), node.plan.identity)
        return instance


def start_agent(
    cluster: Deployment, name: str, services: tuple[str, ...], subscribes: tuple[str, ...], instances: int
) -> Agent:
    """Link a new agent to every node and start it. A subscriber also gets links for the nodes' pushes."""
    cluster.check_name_is_free(name)
    _check_agent(name, (*services, *subscribes), instances)
    node_addresses = cluster.node_addresses
    proxies = cluster.proxies
    if proxies is None:
        raise Unsupported(
            f"the client {name} cannot have proxied links with netns=True; use cluster.host({name!r}), "
            "which gives a client its own network namespace"
        )
    servers = proxies.link_client(name, node_addresses)
    push_addresses: dict[str, str] = {}
    if subscribes:
        cluster.mark_unreusable("an agent subscribed to pushes")
        push_addresses = proxies.open_datagram_links(name, list(node_addresses))
    plan = AgentPlan(
        name=name,
        ip=f"10.0.0.{len(cluster.clients) + 1}",
        port=AGENT_PORT,
        services=services,
        servers=servers,
        beat_real_s=AGENT_HEARTBEAT_S * cluster.timeouts.time_scale,
        timeout_real_s=max(AGENT_TIMEOUT_S * cluster.timeouts.time_scale, AGENT_TIMEOUT_MIN_REAL_S),
        seed=cluster.seed,
        instances=instances,
        subscribes=subscribes,
        push=tuple(push_addresses.items()),
    )
    process, log = cluster.fork_client(name, AGENT_ENTRY, plan.to_json())
    agent = Agent(plan, log, process)
    cluster.add_client(agent)
    if subscribes:
        listening = agent.wait_listening(within_s=LISTEN_WITHIN_S)
        proxies.forward_datagrams(name, listening, lambda: agent.is_running)
    return agent


def _check_agent(name: str, services: Sequence[str], instances: int) -> None:
    """Raise ValueError if an agent would have no services, or an invalid number of instances."""
    if not services:
        raise ValueError(f"agent {name!r} needs at least one service to register in or to subscribe to")
    if type(instances) is not int or not 1 <= instances <= INSTANCES_MAX:
        raise ValueError(f"expected 1 to {INSTANCES_MAX} instances of agent {name!r}, got {instances!r}")
