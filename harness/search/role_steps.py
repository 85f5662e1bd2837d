"""Writes the statements with which a minimized test finds the nodes for the roles that its faults name."""

import ast
from collections.abc import Collection, Sequence
from itertools import chain, count

from cutheal.harness.faults.catalog import PartitionNodes
from cutheal.harness.faults.model import Fault
from cutheal.harness.faults.roles import FOLLOWER, LEADER, OTHERS, roles_of
from cutheal.harness.faults.scheduled import ScheduledFault
from cutheal.harness.search.node_variables import (
    leader_assignment,
    nodes_where,
    substitute_variables,
    with_variables,
)
from cutheal.harness.search.syntax_trees import parse_expression, parse_statements

LEADER_WITHIN_S = 60
"""How long a generated test waits for a leader, in scaled seconds."""


class RoleSteps:
    """Assigns a variable to each role of a fault, and keeps it until the fault ends.

    Args:
        cluster: The name of the cluster's variable.
        nodes: The names of the cluster's nodes.
        taken: The names that the test already uses.
        group: The nodes that have the roles, or none if that is all of them.
    """

    def __init__(
        self, cluster: str, nodes: Collection[str], taken: Collection[str], group: Sequence[str] = ()
    ) -> None:
        self._cluster = cluster
        self._nodes = nodes
        self._taken = taken
        self._group = list(group)
        self._held: dict[int, dict[str, str]] = {}
        """For each active fault, the variable of each of its roles."""
        self._last_leader: tuple[float, str] | None = None
        """The start of the fault for which the leader was last looked up, and the variable that holds it."""

    def start(self, index: int, entry: ScheduledFault) -> tuple[list[ast.stmt], Fault]:
        """Return the assignments that come before a fault, and the fault with marked variables as targets."""
        fault = entry.fault
        roles = roles_of(fault, self._nodes)
        lines: list[str] = []
        variables: dict[str, str] = {}
        if LEADER in roles or FOLLOWER in roles:
            leader = self._leader_variable(entry.at_s, lines)
            if LEADER in roles:
                variables[LEADER] = leader
            if FOLLOWER in roles:
                variables[FOLLOWER] = self._unused(FOLLOWER)
                lines.append(f"{variables[FOLLOWER]} = {self._follower_source(leader)}")
        self._held[index] = variables
        return parse_statements("\n".join(lines)), with_variables(fault, variables)

    def end(self, index: int, fault: Fault) -> Fault:
        """Return a fault with the same marked variables as at its start, and release them."""
        self._last_leader = None
        return with_variables(fault, self._held.pop(index))

    def finish(self, source: str, fault: Fault) -> str:
        """Return the source of a marked fault's call with real variables, and with `others` spelled out."""
        statements = ast.parse(source)
        if isinstance(fault, PartitionNodes) and OTHERS in roles_of(fault, self._nodes):
            self._spell_out_others(statements, fault)
        for statement in statements.body:
            if isinstance(statement, ast.Expr):
                statement.value = substitute_variables(statement.value)
        return ast.unparse(statements)

    def _leader_variable(self, at_s: float, lines: list[str]) -> str:
        """As in the nemesis, faults that start together see the same leader."""
        if self._last_leader is None or self._last_leader[0] != at_s:
            variable = self._unused(LEADER)
            among = repr(self._group) if self._group else None
            lines.append(leader_assignment(variable, self._cluster, LEADER_WITHIN_S, among))
            self._last_leader = (at_s, variable)
        return self._last_leader[1]

    def _follower_source(self, leader: str) -> str:
        """Pick a node that no active fault has singled out if there are enough, and else any running one."""
        excluded = list(dict.fromkeys([leader, *self._held_variables()]))
        if len(excluded) == 1:
            condition = f"node is not {leader}"
        elif len(excluded) < len(self._group or self._nodes):
            condition = f"node not in ({', '.join(excluded)})"
        else:
            condition = f"node is not {leader} and node.is_running"
        if self._group:
            condition = f"node.name in {self._group} and {condition}"
        return nodes_where(f"{self._cluster}.nodes", condition) + "[0]"

    def _spell_out_others(self, statements: ast.Module, partition: PartitionNodes) -> None:
        """Rewrite a call of `partition` in place. Cutting one node off from the others becomes `isolate`."""
        call = next(node for node in ast.walk(statements) if isinstance(node, ast.Call))
        named = [name for name in dict.fromkeys(chain(*partition.sides)) if name != OTHERS]
        if len(named) == 1 and sorted(partition.sides) == sorted([(OTHERS,), (named[0],)]):
            call.func = parse_expression(f"{self._cluster}.isolate")
            call.args = [ast.Constant(named[0])]
            return
        excluded = ", ".join(f"{self._cluster}[{name!r}]" for name in named)
        others = nodes_where(f"{self._cluster}.nodes", f"node not in [{excluded}]")
        for position, side in enumerate(partition.sides):
            if OTHERS in side:
                rest = [name for name in side if name != OTHERS]
                call.args[position] = parse_expression(f"{rest!r} + {others}" if rest else others)

    def _held_variables(self) -> list[str]:
        return [variable for variables in self._held.values() for variable in variables.values()]

    def _unused(self, role: str) -> str:
        names = chain([role], (f"{role}_{number}" for number in count(2)))
        return next(name for name in names if name not in {*self._taken, *self._held_variables()})
