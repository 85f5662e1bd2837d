"""Resolves the roles that faults and commands name, such as `leader`, to the nodes that have them now."""

from collections.abc import Collection, Sequence

from cutheal.harness.cluster.leaders.leader_finder import AmbiguousLeader, LeaderSurvey
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults.commands import Restart, Resume, Terminate
from cutheal.harness.faults.model import Fault
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.faults.roles import FOLLOWER, LEADER, OTHERS, check_roles, roles_of
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

COMMAND_LEADER_WITHIN_S = 30.0
"""How long a command that names a role waits for an election to end, in scaled seconds."""


class RoleNotResolved(FaultNotApplied):
    """No node has a role that a fault names, so the fault was not injected."""


def assign_roles(
    targeted: ClusterCommand, nodes: Sequence[str], survey: LeaderSurvey, avoided: Collection[str] = ()
) -> dict[str, tuple[str, ...]]:
    """Return the nodes for the roles that a fault or a command names.

    Args:
        targeted: The fault or the command.
        nodes: The names of the real nodes, of which `others` is the remainder.
        survey: The current leader and its followers.
        avoided: Nodes that become the `follower` only if there is no other choice.

    Raises:
        RoleNotResolved: No node has one of the roles at present.
    """
    roles = roles_of(targeted, nodes)
    named = set(targeted.targets) - set(roles)
    assignment: dict[str, tuple[str, ...]] = {}
    if LEADER in roles or FOLLOWER in roles:
        if survey.leader is None:
            raise RoleNotResolved.because(f"there is no leader{survey.details}")
        if LEADER in roles:
            assignment[LEADER] = (survey.leader,)
    if FOLLOWER in roles:
        followers = [name for name in survey.followers if name not in named]
        if not followers:
            raise RoleNotResolved.because(f"the leader {survey.leader} has no running follower")
        assignment[FOLLOWER] = (min(followers, key=lambda name: name in avoided),)
    if OTHERS in roles:
        named.update(name for names in assignment.values() for name in names)
        assignment[OTHERS] = tuple(name for name in nodes if name not in named)
    return assignment


class CommandRoles:
    """Resolves the roles in a sequence of commands, such as those of an interactive session.

    A node that is down leads nothing. So after `kill leader`, `restart leader` means the node that was
    killed, and after `pause leader`, `resume leader` means the node that was paused.

    Example:
        command, assignment = CommandRoles(cluster.parts).resolve(KillNode(node="leader"))
        command.call.on(cluster)
    """

    def __init__(self, cluster: ClusterParts) -> None:
        self._cluster = cluster
        self._stopped: list[tuple[str, str]] = []
        """The role and the name of each node that a command has stopped by its role, oldest first."""

    def resolve[Command: ClusterCommand](
        self, command: Command
    ) -> tuple[Command, dict[str, tuple[str, ...]]]:
        """Return a command with names in place of its roles, and the nodes that each role stood for.

        Raises:
            Unsupported: cutheal cannot tell which node of this program leads.
            ConditionNotMet: No leader was elected in time.
            RoleNotResolved: Several groups have a leader, the leader has no running follower, or no node was
                paused under the role.
            ValueError: `others` appears outside a partition.
        """
        check_roles(command, self._cluster.names)
        nodes = [node.name for node in self._cluster.nodes]
        roles = roles_of(command, {*nodes, *self._cluster.names})
        if not roles:
            return command, {}
        assignment = self._stopped_earlier(command, roles[0])
        if assignment is None:
            survey = LeaderSurvey() if roles == [OTHERS] else self._wait_for_leader()
            assignment = assign_roles(command, nodes, survey)
        if isinstance(command, Terminate) or (isinstance(command, Fault) and command.leaves_node):
            self._stopped.append((roles[0], assignment[roles[0]][0]))
        return command.with_targets(assignment), assignment

    def _wait_for_leader(self) -> LeaderSurvey:
        try:
            return self._cluster.waits.wait_for_survey(COMMAND_LEADER_WITHIN_S)
        except AmbiguousLeader as error:
            raise RoleNotResolved.because(f"{error.problem}; name the node, which `leader` shows") from None

    def _stopped_earlier(self, command: ClusterCommand, role: str) -> dict[str, tuple[str, ...]] | None:
        """Return the node that a restart or a resume undoes the stop of, if there is one."""
        if not isinstance(command, Restart | Resume):
            return None
        conditions = {node.name: node.condition for node in self._cluster.nodes if not node.is_running}
        self._stopped = [(its_role, name) for its_role, name in self._stopped if name in conditions]
        for its_role, name in reversed(self._stopped):
            if its_role == role and (isinstance(command, Restart) or conditions[name] is ProcessState.PAUSED):
                return {role: (name,)}
        if isinstance(command, Resume):
            raise RoleNotResolved.because(f"no node was paused as the {role}; name the node to resume")
        return None
