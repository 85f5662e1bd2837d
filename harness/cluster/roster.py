"""The endpoints that a cluster currently has, and their lookup by name.

Waits and snapshots need only this much. `Deployment` extends it with starting and stopping.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Protocol

from cutheal.execution.clock import Pace
from cutheal.harness.cluster.leaders.role_logs import RoleLogs
from cutheal.harness.cluster.nodes.host import Host
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.faults.topology import EndpointOrName, HasName
from cutheal.harness.machine.logs.node_log import NodeLog
from cutheal.harness.machine.processes import Process
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.waits.timeout_policy import TimeoutPolicy
from cutheal.harness.network.interface import Network
from cutheal.harness.network.modes import proxies_of
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Capability, Unsupported, require

if TYPE_CHECKING:
    from cutheal.harness.cluster.systems.own_connections import OwnConnections
    from cutheal.harness.cluster.systems.primary_address import PrimaryAddress

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


Endpoint = EndpointOrName
"""Anything that a cut can target: a node, a client, a health-checked server, a host, or its name."""


class CheckedServer(Protocol):
    """A server outside of the cluster, whose health the nodes check."""

    @property
    def name(self) -> str:
        """Its name as an endpoint of cuts."""

    @property
    def address(self) -> str:
        """The address on which it listens."""


class ClientProcess(Protocol):
    """A client that runs in a process of its own, and has its own links to the nodes."""

    name: str
    log: NodeLog
    process: Process
    condition: ProcessState

    @property
    def pid(self) -> int:
        """The ID of its process."""

    @property
    def instance(self) -> object:
        """What reports show in place of a node's address."""


class Roster:
    """The nodes, client processes, client hosts and health-checked servers of one cluster."""

    def __init__(self, plan: ClusterPlan, timeouts: TimeoutPolicy, links: Network) -> None:
        self.plan = plan
        """The description of the present nodes."""
        self.timeouts = timeouts
        self.links = links
        self.proxies = proxies_of(links)
        """The network again, with what only proxies can do. It is None in namespace mode."""
        self.replica_guess: str | None = None
        """Which nodes the latest check has only guessed to be one store, for the report of a failure."""
        self.is_closed = False
        self.nodes: list[Node] = []
        self.removed: list[Node] = []
        self.clients: list[ClientProcess] = []
        self.hosts: list[Host] = []
        """The namespaces of clients. Those of nodes are not listed."""
        self.servers: list[CheckedServer] = []
        self.role_logs = RoleLogs()
        self.primaries: dict[str, PrimaryAddress] = {}
        """The primary address of each whole system that has one, by its key."""
        self.own_connections: dict[str, OwnConnections] = {}
        """The connections that cutheal itself has made to each node of a whole system."""

    @property
    def systems(self) -> Mapping[str, Part]:
        """The whole systems, by their keys."""
        return self.plan.parts

    @property
    def speed(self) -> float:
        """The factor by which the nodes' time is accelerated."""
        return self.links.time.speed if self.links.time else 1.0

    @property
    def pace(self) -> Pace:
        """The conversion between this machine's monotonic clock and the nodes'."""
        return self.links.time.pace if self.links.time else Pace()

    @property
    def node_addresses(self) -> dict[str, str]:
        """The address of each node, by its name."""
        return {node.name: node.address for node in self.nodes}

    @property
    def nodes_and_clients(self) -> list[Node | ClientProcess]:
        """The endpoints that have a process."""
        return [*self.nodes, *self.clients]

    @property
    def endpoints(self) -> list[HasName]:
        """Everything that a cut can target."""
        return [*self.nodes, *self.clients, *self.servers, *self.hosts]

    def __getitem__(self, name: str) -> Node | ClientProcess:
        for endpoint in self.nodes_and_clients:
            if endpoint.name == name:
                return endpoint
        known = ", ".join(endpoint.name for endpoint in self.nodes_and_clients)
        raise KeyError(f"no node or client {name!r} in this cluster; there are {known}")

    def name_of(self, endpoint: Endpoint) -> str:
        """Return an endpoint's name. An object from another cluster is rejected, even if its name matches."""
        if isinstance(endpoint, str):
            return endpoint
        if endpoint not in self.endpoints and not isinstance(endpoint, Host):
            known = ", ".join(map(str, self.endpoints))
            raise ValueError(f"{endpoint} is not in this cluster; there are {known}")
        return endpoint.name

    def with_systems_expanded[T](self, endpoints: Iterable[T]) -> list[T | str]:
        """Return the endpoints, with the names of a system's nodes in place of its key."""
        expanded: list[T | str] = []
        for endpoint in endpoints:
            part = self.systems.get(endpoint) if isinstance(endpoint, str) and endpoint else None
            expanded += part.members if part else [endpoint]
        return expanded

    def connect(self, node: NodePlan) -> Any:
        """Return a new client for a node, even for one that is added after this method was looked up."""
        return self.plan.connect(node)

    def present(self, part: Part) -> Part:
        """Return a whole system with the members that it has by now."""
        return self.systems.get(part.key, part)

    def nodes_named(self, names: Collection[str]) -> list[Node]:
        """Return those of some nodes that are members and have been started, in the cluster's order."""
        return [node for node in self.nodes if node.name in names]

    def nodes_of(self, part: Part) -> list[Node]:
        """Return the nodes of a whole system that have been started."""
        return self.nodes_named(self.present(part).members)

    def nodes_for_clients(self, targets: Iterable[Node | str]) -> list[Node]:
        """Return some nodes, with those that serve a system's clients in place of its key."""
        nodes: list[Node] = []
        for target in targets:
            if isinstance(target, str) and (part := self.systems.get(target)):
                nodes += self.nodes_named(part.writers)
            else:
                nodes.append(self.node(target))
        return nodes

    def node(self, node_or_name: Node | str) -> Node:
        """Return the node. Raise ValueError if it is not a node of this cluster."""
        name = self.name_of(node_or_name)
        for node in self.nodes:
            if node.name == name:
                return node
        known = ", ".join(node.name for node in self.nodes)
        raise ValueError(f"expected a node, one of {known}, got {name}")

    def require(self, call: str, capability: Capability | None = None) -> None:
        """Raise Unsupported if the cluster is closed or its program lacks the capability."""
        if self.is_closed:
            raise Unsupported(f"{call}: the cluster is closed")
        if capability:
            require(self.plan, capability, call)
