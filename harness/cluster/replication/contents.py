"""Compares what the nodes hold by their own account, through `data=` or `digest=`.

This comes before any read of a client, because such a read can hide a difference, or repair it.
"""

from collections.abc import Sequence

from cutheal.harness.cluster.checks.replicas import Replicas
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.waiting.convergence import (
    DataDifference,
    NodeViews,
    data_disagreements,
    log_differences,
    state_disagreements,
)
from cutheal.harness.programs.protocol import Capability, View

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class Contents:
    """The data of those nodes of a store that report it."""

    def __init__(self, nodes: Sequence[Node], replicas: Replicas) -> None:
        self._replicas = replicas
        self._nodes = [node for node in nodes if Capability.CONVERGENCE in node.program.capabilities]
        self.covers_all_nodes = len(self._nodes) == len(nodes)
        self.digests: list[str | None] = []
        """Those of the last comparison. They show whether all nodes have changed together."""
        self.ignored: set[str] = set()
        """The keys that differ for a reason outside the check. One counts again once it is equal."""

    def ignore_present_differences(self) -> None:
        """Leave out the keys that differ now."""
        self.ignored = set(map(_key_of, _data_differences(self._views())))

    def differences(self, *, only_data: bool = False) -> list[str]:
        """Return one line for each key that differs, and for each node that is not ready or in sync."""
        views = self._views()
        self.digests = [view.digest for view in views.values() if isinstance(view, View)]
        data = _data_differences(views)
        members = {node.name: node.address for node in self._nodes}
        others = state_disagreements(views, members)
        if not others:
            self.ignored &= set(map(_key_of, data))
        return [line for line in data if _key_of(line) not in self.ignored] + ([] if only_data else others)

    def _views(self) -> NodeViews:
        guarded = self._replicas.guarded
        return {node.name: guarded(f"data= on {node.name}", node.view_or_reason) for node in self._nodes}


def _data_differences(views: NodeViews) -> list[str]:
    ready = {name: view for name, view in views.items() if isinstance(view, View) and view.ready}
    return data_disagreements(ready, as_one_group=True) + log_differences(ready)


def _key_of(difference: str) -> str:
    return difference.key if isinstance(difference, DataDifference) else difference
