"""The members of `Cluster` that only a service registry such as nodecore supports."""

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, cast

from cutheal.harness.nodecore_program.agent import Agent, start_agent
from cutheal.harness.nodecore_program.checked_instance import CheckedInstance
from cutheal.harness.nodecore_program.client import grouped_names
from cutheal.harness.nodecore_program.ownership import name_owned_by
from cutheal.harness.nodecore_program.program import raft_address
from cutheal.harness.nodecore_program.variants import WITHOUT_CP
from cutheal.harness.programs.protocol import Capability, Unsupported

if TYPE_CHECKING:
    from cutheal.harness.cluster.deployment import Deployment
    from cutheal.harness.cluster.nodes.node import Node

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class NodecoreClusterMembers:
    """A base class of `Cluster`."""

    _deployment: "Deployment"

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
        self, node: "Node | str", alive: Collection["Node | str"] | None = None, prefix: str = "Service"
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
        if not raft_address(self._deployment.nodes[0].plan):
            raise Unsupported(WITHOUT_CP, call=call)
        instance = CheckedInstance(name=name or f"i{len(self._deployment.servers) + 1}", address=address)
        self._deployment.link_checked_server(instance)
        for node in self._deployment.nodes:
            if node.is_running:  # The others get the links when they start.
                node.api.dial_instances(dict(node.plan.server_dial), node.plan.identity)
        return instance
