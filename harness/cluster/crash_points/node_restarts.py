"""Kills all nodes of a cluster, replaces their files, and starts them again."""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from graphlib import TopologicalSorter

from cutheal.execution.ctrl_c import interrupt_deferred
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.state import UP
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.cause import maintenance
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.protocol import Capability, Unsupported, require

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def require_own_disks(cluster: ClusterParts, call: str) -> None:
    """Raise Unsupported unless each node can be restarted, and has all of its volumes on its own disk."""
    if not cluster.deployment.plan.disk:
        raise Unsupported("this cluster has no disks; create it with disk=True", call=call)
    for node in cluster.nodes:
        node.injector.disk()
        require(node.program, Capability.KILL, call)
        require(node.program, Capability.RESTART, call)
        if (container := node.state.spec.container) and container.shares_volumes:
            raise Unsupported(
                f"{node.name} shares a volume with other nodes, which is on no simulated disk and could not "
                "go back in time; give each node its own volumes",
                call=call,
            )


def in_parallel[T](action: Callable[[Node], T], nodes: Sequence[Node]) -> list[T]:
    """Call a function that waits for a node's disk, for all nodes at once."""
    with interrupt_deferred(), ThreadPoolExecutor(len(nodes), thread_name_prefix="cutheal-disks") as pool:
        return list(pool.map(action, nodes))


def kill_all(cluster: ClusterParts, *, reports_crashes: bool = True) -> None:
    """Kill the nodes and heal all faults. Raises NodeDied for a crash that no wait has reported yet."""
    if reports_crashes:
        cluster.waits.check_alive_now()
    with maintenance():
        for node in reversed(_start_order(cluster)):  # An application may exit when its server does.
            if node.condition in UP:
                node.injector.kill()
    if any(fault.ended is None for fault in cluster.faults.injected):
        cluster.faults.heal()
    if reports_crashes:
        cluster.waits.check_alive()
    for node in cluster.nodes:
        while node.lifecycle.crashes.take():
            pass


def start_all(cluster: ClusterParts, specs: Mapping[str, NodeSpec] | None = None) -> None:
    """Start all nodes, with other programs if given. Only one that depends on others waits for them."""
    awaited = _awaited_nodes(cluster)
    within_s = step_timeout_s(cluster)
    unformed = list(cluster.deployment.systems.values())
    for node in _start_order(cluster):
        if node.condition is ProcessState.DONE:
            continue
        for other in awaited[node]:
            if other.is_running:
                _wait_for(cluster, other, node, within_s)
        while unformed and node.state.part is None:
            cluster.waits.wait_started(unformed.pop(), within_s)
        node.lifecycle.start(specs[node.name] if specs else node.state.spec)
        node.lifecycle.crashes.restored_process = node.process


def _wait_for(cluster: ClusterParts, awaited: Node, waiting: Node, within_s: float) -> None:
    try:
        cluster.waits.wait_back(awaited, within_s)
    except ConditionNotMet as error:
        error.add_note(
            f"{waiting.name} has not been started, because it waits for {awaited.name}; if {awaited.name} "
            "needs it for a quorum, give both one program with argv_of=, or change ready="
        )
        raise


def _awaited_nodes(cluster: ClusterParts) -> dict[Node, list[Node]]:
    """Return what each node waits for.

    The nodes of one system or one program may need each other to get ready. Even a node that has founded its
    cluster alone needs a quorum when it starts again.
    """
    needs = {
        step.names[0]: step.needs_ready for step in cluster.deployment.plan.start_steps if not step.is_forming
    }
    return {
        node: [
            other
            for other in cluster.nodes
            if other.name in needs.get(node.name, ())
            and node.state.part is None
            and other.state.spec.family != node.state.spec.family
        ]
        for node in cluster.nodes
    }


def _start_order(cluster: ClusterParts) -> list[Node]:
    return list(TopologicalSorter(_awaited_nodes(cluster)).static_order())
