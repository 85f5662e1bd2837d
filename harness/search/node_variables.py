"""Lets generated code name a node by a variable, such as `leader`, where a fault or a command has a name.

The variable's name is marked and put in place of the node's. Once the call has been rendered and parsed,
`substitute_variables` turns every marked string into the variable.

Which variables a test needs is decided by `role_steps` for a schedule, whose faults name roles, and by
`interactive.role_variables` for a session, whose commands name nodes.
"""

import ast
from collections.abc import Mapping

from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.search.syntax_trees import parse_expression

VARIABLE_MARKER = "\0variable "
"""Marks a node name as the name of a variable. No real name contains a NUL."""


def with_variables[Command: ClusterCommand](command: Command, variables: Mapping[str, str]) -> Command:
    """Return a command in which each of these nodes or roles is replaced by its marked variable."""
    return command.with_targets({name: (VARIABLE_MARKER + variable,) for name, variable in variables.items()})


def variables_in(command: ClusterCommand) -> list[str]:
    """Return the variables that a command has in place of nodes."""
    return [
        name.removeprefix(VARIABLE_MARKER) for name in command.targets if name.startswith(VARIABLE_MARKER)
    ]


def leader_assignment(variable: str, cluster: str, within_s: float, among: str | None) -> str:
    """Return the statement that waits for a leader, among the nodes of an expression if one is given."""
    candidates = "" if among is None else f", among={among}"
    return f"{variable} = {cluster}.wait_leader(within_s={within_s:g}{candidates})"


def nodes_where(nodes: str, condition: str) -> str:
    """Return the expression for those of some nodes that meet a condition on `node`."""
    return f"[node for node in {nodes} if {condition}]"


def substitute_variables(expression: ast.expr) -> ast.expr:
    """Return the code of a call with its marked names turned into variables."""
    substituted: ast.expr = _VariableSubstitution().visit(expression)
    return substituted


class _VariableSubstitution(ast.NodeTransformer):
    """Turns `cluster[MARKED]` and `MARKED` into a variable, and `cluster.host(MARKED)` into its name."""

    def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
        return _marked_variable(node.slice) or self.generic_visit(node)

    def visit_Call(self, node: ast.Call) -> ast.AST:
        is_host_call = isinstance(node.func, ast.Attribute) and node.func.attr == "host"
        if is_host_call and (variable := _marked_variable(node.args[0])):
            return parse_expression(f"cluster.host({variable.id}.name)")
        return self.generic_visit(node)

    def visit_Constant(self, node: ast.Constant) -> ast.AST:
        return _marked_variable(node) or node


def _marked_variable(node: ast.expr) -> ast.Name | None:
    if (
        isinstance(node, ast.Constant)
        and isinstance(node.value, str)
        and node.value.startswith(VARIABLE_MARKER)
    ):
        return ast.Name(node.value.removeprefix(VARIABLE_MARKER), ast.Load())
    return None
