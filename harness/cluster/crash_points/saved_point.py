"""The directory of a crash point in a bundle, which has each node's files in a directory of its name."""

from pathlib import Path

from cutheal.harness.cluster.crash_points.node_restarts import (
    in_parallel,
    kill_all,
    require_own_disks,
    start_all,
)
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.faults.active import record_instant_fault
from cutheal.harness.machine.disks.recording.control import RecordingControl

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def start_from_saved_point(cluster: ClusterParts, directory: Path) -> None:
    """Restart all nodes from the files in such a directory, and wait until they are ready."""
    require_own_disks(cluster, "cluster.restore(files=)")
    directory = directory.absolute()
    if missing := [node.name for node in cluster.nodes if not (directory / node.name).is_dir()]:
        raise ValueError(f"files: expected a directory with the files of {missing[0]}, got {directory}")

    def load(node: Node) -> None:
        RecordingControl(node.injector.disk().control_address, directory / node.name).load()

    cluster.deployment.mark_unreusable("the test has replaced the nodes' files")
    kill_all(cluster)
    in_parallel(load, cluster.nodes)
    record_instant_fault(f"restart from the files in {directory}", cluster.faults.record)
    start_all(cluster, {node.name: node.program for node in cluster.nodes})
    cluster.waits.wait_ready(within_s=step_timeout_s(cluster))
