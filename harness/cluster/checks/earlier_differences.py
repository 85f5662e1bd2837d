"""Finds the entries of `data=` that differ between the nodes before a check, and in the same way after it.

The check's clients use only their own keys, so its history cannot show those.
"""

from collections.abc import Sequence

from cutheal.harness.cluster.checks.replica_reads import POLL_REAL_S
from cutheal.harness.cluster.checks.replicas import poll_until
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.waiting.convergence import data_disagreements
from cutheal.harness.programs.protocol import Capability
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt


class EarlierDifferences:
    """Remembers how the nodes of the user's own programs differ at its creation."""

    def __init__(self, cluster: ClusterParts, nodes: Sequence[Node]) -> None:
        self._cluster = cluster
        self._nodes = [
            node
            for node in nodes
            if node.state.spec.is_users and Capability.CONVERGENCE in node.program.capabilities
        ]
        self._lines = self._present_lines()

    def observe_lasting(self, within_real_s: float) -> None:
        """Give the nodes time to resolve those differences. One that changes, as a lease does, is gone."""

        def are_gone() -> bool:
            self._lines &= self._present_lines()
            return not self._lines

        if self._lines and not poll_until(
            self._cluster, "the nodes to agree", are_gone, within_real_s, POLL_REAL_S
        ):
            self._cluster.observations.add(
                Case.DIFFERING_DATA,
                'check("eventual"): the nodes\' contents differed before the check, and still do; if an '
                "entry is not meant to be replicated, leave it out of data=: "
                + excerpt(min(self._lines), LINE_CHARS_MAX),
            )

    def _present_lines(self) -> set[str]:
        views = {node.name: node.view_or_reason() for node in self._nodes if node.is_running}
        return set(data_disagreements(views, as_one_group=True))
