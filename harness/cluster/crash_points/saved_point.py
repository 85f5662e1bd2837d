"""The directory of a crash point in a bundle, which has each node's files in a directory of its name.

Many servers store their own address and those of their peers. The files are therefore of use only in a
cluster with the same addresses.
"""

from pathlib import Path

import msgspec

from cutheal.harness.cluster.crash_points.node_restarts import (
    in_parallel,
    kill_all,
    require_own_disks,
    start_all,
)
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.placement import Placement
from cutheal.harness.cluster.spec import ClusterSpec
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.faults.active import record_instant_fault
from cutheal.harness.machine.disks.recording.control import RecordingControl
from cutheal.harness.programs.protocol import Unsupported
from cutheal.text_files import read_json_text

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

DESCRIPTION_FILE = "point.json"
DESCRIPTION_MAX_MIB = 16


class SavedPoint(msgspec.Struct, frozen=True):
    """The content of `DESCRIPTION_FILE`, whose field names must not change.

    Args:
        description: The point in words.
        addresses: The address of each node, by its name.
        placement: What gives a new cluster those addresses.
    """

    description: str
    addresses: dict[str, str]
    placement: Placement

    def write(self, directory: Path) -> None:
        """Add this description to the directory of its point."""
        (directory / DESCRIPTION_FILE).write_bytes(msgspec.json.format(msgspec.json.encode(self)) + b"\n")

    def fits(self, spec: ClusterSpec) -> bool:
        """Return whether a cluster has disks, and nodes with the same names."""
        return spec.disk and set(spec.names) == set(self.addresses)


def read_saved_point(directory: Path) -> SavedPoint:
    """Read the description in the directory of a point. Raises ValueError."""
    path = directory / DESCRIPTION_FILE
    if not path.is_file():
        raise ValueError(
            f"expected the directory private/crash-point of a bundle, but there is no {path}; "
            "a published bundle lacks it"
        )
    try:
        point = msgspec.json.decode(read_json_text(path, max_mib=DESCRIPTION_MAX_MIB), type=SavedPoint)
    except msgspec.MsgspecError as error:
        raise ValueError(f"{path} does not describe a crash point: {error}") from None
    if missing := [name for name in point.addresses if not (directory / name).is_dir()]:
        raise ValueError(f"{directory} lacks the files of {missing[0]}")
    return point


def start_from_saved_point(cluster: ClusterParts, directory: Path, point: SavedPoint) -> None:
    """Restart all nodes from the files in the directory of a point, and wait until they are ready.

    Raises:
        Unsupported: The cluster has not got the addresses of the point.
        NodeDied, ConditionNotMet: A node does not start from its files.
    """
    require_own_disks(cluster, "a start from a crash point")
    for node in cluster.nodes:
        if node.address != point.addresses[node.name]:
            raise Unsupported(
                f"the files in {directory} are those of {node.name} at {point.addresses[node.name]}, but it "
                f"has got {node.address}; stop the cluster that has that address, and keep the test's options"
            )

    def load(node: Node) -> None:
        RecordingControl(node.injector.disk().control_address, directory / node.name).load()

    cluster.deployment.mark_unreusable("it was started from a crash point")
    kill_all(cluster)
    in_parallel(load, cluster.nodes)
    record_instant_fault(f"restart from {point.description}", cluster.faults.record)
    start_all(cluster, {node.name: node.program for node in cluster.nodes})
    cluster.waits.wait_ready(within_s=step_timeout_s(cluster))
