"""Reads what the nodes of a store hold by their own account."""

from collections.abc import Sequence

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.checks.replicas import Replicas
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.rules.look import Look, NodeContents
from cutheal.harness.cluster.waiting.convergence import (
    DataDifference,
    data_disagreements,
    log_differences,
    state_disagreements,
)
from cutheal.harness.programs.protocol import Capability, View

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def look_at(nodes: Sequence[Node], replicas: Replicas) -> Look:
    """Return the contents of those nodes that report them. `replicas` interrupts a `data=` that hangs."""
    reporting = [node for node in nodes if Capability.CONVERGENCE in node.program.capabilities]
    views = replicas.on_each({node.name: node.view_or_reason for node in reporting}, "data=")
    ready = {name: view for name, view in views.items() if isinstance(view, View) and view.ready}
    # A primary and its replicas may run different programs, and still have to hold the same data.
    lines = data_disagreements(ready, as_one_group=True) + log_differences(ready)
    return Look(
        nodes={
            name: NodeContents(view.data, view.digest, hash(repr(view.log)), view.values or {})
            for name, view in ready.items()
        },
        differences={line.key if isinstance(line, DataDifference) else line: line for line in lines},
        state_problems=state_disagreements(views, {node.name: node.address for node in reporting}),
        is_complete=0 < len(ready) == len(reporting),
        do_all_report=len(reporting) == len(nodes),
        at=monotonic(),
    )
