"""Decides which nodes one `wait_converged` compares with each other, and names those that it could not."""

from collections import Counter
from collections.abc import Sequence

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.programs.protocol import Capability, Unsupported, require

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_CALL = "wait_converged"


class ComparedNodes:
    """The nodes of the given names as one group, or with None all nodes, in a group for each program."""

    def __init__(self, roster: Roster, names: Sequence[str] | None) -> None:
        self._roster = roster
        self._named = [roster.node(name) for name in dict.fromkeys(names or ())]
        if names is not None and not names:
            raise ValueError("nodes: expected the nodes to compare, got an empty list")
        for node in self._named:
            require(node.program, Capability.CONVERGENCE, f"{_CALL}, for {node.name}")
        self._group = self._named or self._variants_of_one_program()
        self.is_one_group = bool(self._group)
        roster.require(_CALL, None if self.is_one_group else Capability.CONVERGENCE)
        specs = [node.state.spec for node in filter(_reports_data, self._named)]
        if not all(spec.data for spec in specs) and not all(spec.digest for spec in specs):
            raise Unsupported(
                "data= cannot be compared with digest=; give all nodes the same one", call=_CALL
            )

    def running(self) -> list[Node]:
        """Return those that can be compared now."""
        return [node for node in self._group or self._roster.nodes if node.is_running]

    def left_out(self, compared: Sequence[Node]) -> list[str]:
        """Return a line for each named node that a successful wait has not compared."""
        return [
            f"{_CALL}() left out {node.name}, which is {node.condition}; restart it, or do not name it"
            for node in self._named
            if node not in compared
        ]

    def unmatched(self, compared: Sequence[Node]) -> dict[str, str]:
        """Return a line for each node that a successful wait has compared with no other, by its name."""
        lines = {}
        reporting = list(filter(_reports_data, compared)) if self._roster.nodes[1:] else []
        sizes = Counter(node.state.spec.family for node in reporting)
        for node in reporting:
            if (len(compared) if self.is_one_group else sizes[node.state.spec.family]) == 1:
                remedy = f", because no running node has its program; {_remedy(reporting)}"
                lines[node.name] = (
                    f"{_CALL}() compared {node.name} with no other node{remedy if reporting[1:] else ''}"
                )
        return lines

    def _variants_of_one_program(self) -> list[Node]:
        """If no two nodes share a program, return those whose programs differ only in how they start."""
        nodes = list(filter(_reports_data, self._roster.nodes))
        if Capability.CONVERGENCE in self._roster.plan.capabilities or not nodes:
            return []
        if len(nodes) == 1:
            raise Unsupported(
                f"only {nodes[0].name} has data= or digest=, so there is nothing to compare it with",
                Capability.CONVERGENCE,
                call=_CALL,
            )
        kinds = [(node.program.name, node.state.spec.data, node.state.spec.digest) for node in nodes]
        if kinds.count(kinds[0]) < len(kinds):
            raise Unsupported(
                f"no two nodes have the same program; {_remedy(nodes)}", Capability.CONVERGENCE, call=_CALL
            )
        return nodes


def _reports_data(node: Node) -> bool:
    spec = node.state.spec
    return bool(spec.data or spec.digest) and Capability.CONVERGENCE in spec.program.capabilities


def _remedy(nodes: Sequence[Node]) -> str:
    return f"name the nodes that must agree, as in nodes={[node.name for node in nodes]}"
