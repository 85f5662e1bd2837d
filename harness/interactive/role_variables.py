"""Replaces the node names in a generated test with variables for their roles.

Each run of a test elects its own leader, so `s2` of the session must become `leader`. A variable keeps
standing for the same node: after `leader.kill()`, `leader.restart()` restarts that node, and its successor is
`leader_2`.

Nodes are interchangeable as long as every fault has treated them alike. After an election, only the variables
of the nodes that are interchangeable with the winner are assigned again.
"""

import ast
from collections import defaultdict
from collections.abc import Hashable, Sequence
from itertools import count
from typing import NamedTuple

from cutheal.harness.cluster.leaders.leader_finder import LeaderSurvey
from cutheal.harness.cluster.leaders.roles import COMMAND_LEADER_WITHIN_S
from cutheal.harness.faults.catalog import AddNode
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.interactive.node_requests import AskNode
from cutheal.harness.interactive.recorded_session import ExecutedCommand
from cutheal.harness.search.node_variables import leader_assignment, nodes_where, variables_in, with_variables
from cutheal.harness.search.syntax_trees import parse_statements


class RoleStep(NamedTuple):
    """A command whose targets are marked variables, and the assignments that must come before it."""

    assignments: list[ast.stmt]
    command: ClusterCommand


def with_role_variables(executed: Sequence[ExecutedCommand], nodes: Sequence[str]) -> list[RoleStep]:
    """Return one step for each command. Without a known leader, the commands stay as they are.

    Args:
        executed: The session's commands, in order.
        nodes: The names of the nodes that the cluster started with.
    """
    variables = _RoleVariables(nodes)
    steps = [variables.translate(entry) for entry in executed]
    return _without_unused_assignments(steps)


class _RoleVariables:
    """Follows a session, and knows at each point which variable stands for which node."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self._initial_nodes = set(nodes)
        self._variables: dict[str, str] = {}
        self._treatments: dict[str, list[Hashable]] = defaultdict(list)
        """For each node, what has set it apart from the others so far."""
        self._leaders: dict[tuple[str, ...], str] = {}
        """The last leader of each group."""
        self._leader_numbers = count(1)
        self._follower_numbers = count(1)
        self._command_numbers = count()

    def translate(self, entry: ExecutedCommand) -> RoleStep:
        assignments = []
        if entry.roles.leader not in (None, self._leaders.get(entry.roles.group)):
            assignments = self._assign_after_election(entry.roles)
        self._record_treatment(entry.command)
        return RoleStep(assignments, with_variables(entry.command, self._variables))

    def _assign_after_election(self, roles: LeaderSurvey) -> list[ast.stmt]:
        leader = roles.leader
        assert leader is not None
        group = sorted([leader, *roles.followers])
        peers = [node for node in group if self._treatments[node] == self._treatments[leader]]
        is_whole_cluster = not self._variables and set(peers) == self._initial_nodes
        peers_source = "cluster.nodes" if is_whole_cluster else self._list_source(peers)

        # A deposed leader may still claim to lead, so the wait must leave it out.
        deposed = self._leaders.get(roles.group)
        candidates = [node for node in group if node != deposed]
        among = self._list_source(candidates) if deposed or roles.group else None
        number = next(self._leader_numbers)
        leader_variable = "leader" if number == 1 else f"leader_{number}"
        source = leader_assignment(leader_variable, "cluster", COMMAND_LEADER_WITHIN_S, among)

        followers = {node: f"follower_{next(self._follower_numbers)}" for node in peers if node != leader}
        if followers:
            remainder = nodes_where(peers_source, f"node is not {leader_variable}")
            source += f"\n[{', '.join(followers.values())}] = {remainder}"
        self._variables |= {leader: leader_variable, **followers}
        self._treatments[leader].append(leader_variable)
        self._leaders[roles.group] = leader
        return parse_statements(source)

    def _record_treatment(self, command: ClusterCommand) -> None:
        if isinstance(command, AddNode):
            self._initial_nodes = set()  # `cluster.nodes` now has a node that the command does not name.
        if isinstance(command, AskNode):
            return
        command_number = next(self._command_numbers)
        for side_number, side in enumerate(command.target_groups):
            for node in side:
                self._treatments[node].append((command_number, side_number))

    def _list_source(self, nodes: Sequence[str]) -> str:
        expressions = [self._variables.get(node, f"cluster[{node!r}]") for node in nodes]
        return f"[{', '.join(expressions)}]"


def _without_unused_assignments(steps: Sequence[RoleStep]) -> list[RoleStep]:
    """Remove the assignments that nothing reads, by a backward liveness analysis."""
    live: set[str] = set()
    pruned = []
    for step in reversed(steps):
        live.update(variables_in(step.command))
        needed: list[ast.stmt] = []
        for assignment in reversed(step.assignments):
            names = [node for node in ast.walk(assignment) if isinstance(node, ast.Name)]
            if any(isinstance(name.ctx, ast.Store) and name.id in live for name in names):
                needed.insert(0, assignment)
                live.update(name.id for name in names if isinstance(name.ctx, ast.Load))
        live.discard("node")  # Each comprehension has its own.
        pruned.append(RoleStep(needed, step.command))
    return pruned[::-1]
