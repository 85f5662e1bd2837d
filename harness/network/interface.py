"""The interface between a cluster and its network.

`LinkNetwork` connects nodes on localhost through proxies, and `NamespaceNetwork`
connects nodes in network namespaces through a virtual switch. `Network` has only what both can do. For the
rest, call `require_proxies` or `require_switch` in `modes.py`.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from cutheal.harness.faults.active import ActiveCut, Explain, no_explanation
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.topology import Edge
from cutheal.harness.machine.processes import Launch
from cutheal.harness.network.forwarding.client_records import ForwardedConnection
from cutheal.harness.network.forwarding.forwarded_primary import Primary
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.node_plan import NodePlan, Ports
from cutheal.outcomes.verdicts import Observation

if TYPE_CHECKING:
    from cutheal.harness.machine.clocks.dilation import ClusterTime
    from cutheal.harness.network.namespaces.hosts.hosts import Hosts


class Forwarder(Protocol):
    """Relays the clients of a whole system to its nodes: the port forwarder, or the address proxies."""

    def silence(self, node: str) -> None:
        """Let no client get any packet from a node, until that is started again."""

    def lose_replies(self, node: str, client_ports: list[int]) -> None:
        """Drop all that a node sends on the present forwarded connections from these ports."""

    def reserve_primary(self, port: int) -> str:
        """Return the IP address for another primary address."""

    def move_primary(self, ip: str, port: int, primary: Primary) -> None:
        """Make a primary address lead to a node."""

    def forwarded_since(self, since: float) -> list[ForwardedConnection]:
        """Return the connections that are open, or have been used since a time."""


class Network(Protocol):
    """Connects the endpoints of one cluster. Tests reach it as `cluster.links`."""

    may_still_arrive: bool
    """Whether something that was sent during a cut may be delivered after the heal."""
    uses_namespaces: bool
    """Whether each node has its own namespaces for addresses, ports and processes."""

    @property
    def title(self) -> str:
        """The name of this network in reports."""

    @property
    def time(self) -> ClusterTime | None:
        """The nodes' shared clock, if this network supports time dilation."""

    @property
    def names(self) -> list[str]:
        """The names of all endpoints that a fault can target."""

    @property
    def pids(self) -> list[int]:
        """The IDs of the helper processes that serve only this cluster's network."""

    def cut(
        self, edges: Sequence[Edge], cut: Cut, description: str = "", explain: Explain = no_explanation
    ) -> ActiveCut:
        """Cut every (source, target) edge, verify the cut, and return it."""

    def share_side(self, new: str, model: str) -> None:
        """Put a node that has not been started on the side of another, in each active cut."""

    def heal(self, *faults: ActiveCut) -> None:
        """Heal cuts and verify the result. Cuts that are already healed are ignored."""

    def heal_all(self) -> None:
        """Heal every cut."""

    def count_traffic(self) -> None:
        """Set `had_no_effect` of the cuts that are still active, by the traffic so far."""

    def is_idle(self, fault: ActiveCut) -> bool:
        """Return whether an active cut is known to have met no traffic so far."""

    def review_bypasses(self, *, has_passed: bool) -> list[Observation]:
        """Observe what could have gone around the cuts unnoticed, when a test has ended."""

    def describe_cut_links(self) -> tuple[str, ...]:
        """Return one line for each link that a fault currently affects."""

    def no_faults_active(self) -> bool:
        """Return whether nothing is cut, and no endpoint is dead or paused."""

    def verify(self, answered: Collection[str] = ()) -> Any:
        """Verify the state of every link, and return the connectivity matrix.

        The links in `answered` have just carried traffic, and are not probed again.
        """

    def matrix(self) -> Any:
        """Return the connectivity matrix without verifying it. It prints as a table."""

    def open(self, nodes: Sequence[NodeSpec]) -> dict[str, Ports]:
        """Connect new nodes to all other endpoints, and return the addresses on which each must listen."""

    def plan_with(self, plan: NodePlan, members: Mapping[str, str]) -> NodePlan:
        """Add the routes to the members to a node's plan. `members` maps names to addresses, its own too."""

    def reached(self, plan: NodePlan) -> NodePlan:
        """Return the plan with the addresses through which the test process reaches the node."""

    def place(self, launch: Launch) -> Launch:
        """Adapt a launch so that the process starts in its node's namespaces, if it has any."""

    def listening(self, name: str) -> dict[int, str] | None:
        """Return the IP address of each listening port in a node's namespace, or None if it has none.

        When this returns, the forwarded ports match the result.
        """

    def require_hosts(self, call: str) -> Hosts:
        """Return the network namespaces. Outside namespace mode, raise Unsupported and name the call."""

    def forwarder_of(self, node: str, call: str) -> Forwarder:
        """Return what relays clients to a node. If nothing does, raise Unsupported and name the call."""

    def node_died(self, endpoint: str) -> None:
        """Refuse connections to an endpoint whose process has exited."""

    def node_started(self, endpoint: str) -> None:
        """Accept connections to an endpoint again."""

    def set_condition(self, endpoint: str, condition: str) -> None:
        """Record the state of an endpoint's process. Only a running one is expected to respond to probes."""

    def remove(self, endpoint: str) -> None:
        """Remove an endpoint and all of its links."""

    def messages(self, since_ns: int = 0) -> tuple[CapturedMessage, ...]:
        """Return the messages between nodes that were captured."""

    def close(self) -> None:
        """Release everything. All endpoints must have exited."""
