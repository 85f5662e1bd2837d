"""Brings a whole system back to the state in which a test finds it."""

from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.plan.group import Part

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def start_all(cluster: ClusterParts, part: Part | None) -> None:
    """Start the nodes of a system, or those outside of any. They may need each other to get ready."""
    for node in (node for node in cluster.nodes if node.state.part == part):
        if node.condition is ProcessState.PAUSED:
            node.resume()
        elif node.condition.is_fault:
            node.injector.start_again()


def wait_all_back(cluster: ClusterParts, part: Part) -> None:
    """Wait until each node of a system is ready after its start."""
    for node in cluster.deployment.nodes_of(part):
        cluster.waits.wait_back(node, step_timeout_s(cluster))


def restore_system(cluster: ClusterParts, part: Part) -> None:
    """Start its nodes, and wait until it is formed and its primary address leads to the leader."""
    start_all(cluster, part)
    wait_all_back(cluster, part)
    within_s = step_timeout_s(cluster)
    cluster.waits.wait_formed(part, within_s)
    cluster.waits.wait_primary(part, within_s)


def restore_cluster(cluster: ClusterParts) -> None:
    """Heal all faults, restore each system, and then start the other nodes, which may depend on those."""
    cluster.faults.heal()
    for part in cluster.deployment.systems.values():
        restore_system(cluster, part)
    start_all(cluster, None)
    cluster.waits.wait_ready(within_s=step_timeout_s(cluster))
