"""Brings a node back into its whole system after a wipe or an upgrade."""

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.startup import boot_timeout_s
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.cluster.systems.formation import Formation
from cutheal.harness.cluster.waiting.waits import Waits
from cutheal.harness.faults.cause import in_maintenance, maintenance
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class SystemMembership:
    """The `Membership` of one node."""

    def __init__(self, roster: Roster, part: Part, node: Node) -> None:
        self._roster = roster
        self._waits = Waits(roster)
        self._part = part
        self._node = node

    def check_wipe(self) -> None:
        """Raise Unsupported if this node could never join again without its data."""
        others = [node for node in self._roster.nodes_of(self._part) if node is not self._node]
        with outside_hosts(), maintenance():
            running = [node for node in others if node.is_running]
            problem = resolve_awaitable(self._part.system.wipe_problem(self._node, running))
        if problem:
            raise Unsupported(problem, call=f"{self._node.name}.restart(wipe=True)")

    def after_wipe(self) -> None:
        """Prepare the other nodes for the start of this one, which has lost its data."""
        formation = Formation(self._roster, self._waits.leaders, self._part)
        self._waits.repeat_step(
            f"{self._part} to let {self._node.name} join again without its data",
            lambda: formation.after_wipe(self._node),
            self._within_s,
        )

    def wait_joined(self) -> None:
        """Wait until the system is formed again."""
        if not in_maintenance():  # Otherwise the system's own step has restarted the node, and goes on.
            self._waits.wait_formed(self._part, self._within_s)

    @property
    def _within_s(self) -> float:
        return boot_timeout_s(self._node.state.spec, self._roster.timeouts.time_scale)
