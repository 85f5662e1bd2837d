"""The archive of a crash point in a bundle, which has each node's files in a directory of its name.

The artifacts of CI would lose the modes, owners and empty directories of loose files. Release 0.15 saved the
same tree as a directory, and such a directory can be used in place of an archive.

Many servers store their own address and those of their peers. The files are therefore of use only in a
cluster with the same addresses.
"""

import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from cutheal.files.text_files import read_json_text
from cutheal.harness.cluster.crash_points.node_restarts import (
    in_parallel,
    kill_all,
    require_own_disks,
    start_all,
)
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.placement import Placement
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.faults.active import record_instant_fault
from cutheal.harness.machine.disks.recording.control import RecordingControl
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

DESCRIPTION_FILE = "point.json"
DESCRIPTION_MAX_MIB = 16

_KEEP_EVERYTHING = ("--format=posix", "--sparse", "--xattrs", "--numeric-owner", "--preserve-permissions")
"""Python's `tarfile` would lose holes, extended attributes and the nanoseconds of times."""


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

    def write(self, directory: Path, archive: Path) -> None:
        """Add this description to the directory with the nodes' files, and pack that. Raises OSError."""
        (directory / DESCRIPTION_FILE).write_bytes(msgspec.json.format(msgspec.json.encode(self)) + b"\n")
        _tar("--create", archive, directory, DESCRIPTION_FILE, *self.addresses)

    def fits(self, plan: ClusterPlan) -> bool:
        """Return whether a cluster has disks, and nodes with the same names."""
        return plan.disk and set(plan.nodes) == set(self.addresses)


def read_saved_point(saved: Path) -> SavedPoint:
    """Read the description of a point. Raises ValueError."""
    if saved.is_dir():
        return _read_description(saved, saved)
    if not saved.is_file():
        raise ValueError(
            f"expected private/crash-point.tar of a bundle, but there is no {saved}; "
            "a published bundle lacks it"
        )
    with TemporaryDirectory() as scratch:
        try:
            _tar("--extract", saved, Path(scratch), DESCRIPTION_FILE)
        except OSError as error:
            raise ValueError(f"{saved} is not the archive of a crash point: {error}") from None
        return _read_description(Path(scratch), saved)


def _read_description(directory: Path, saved: Path) -> SavedPoint:
    path = directory / DESCRIPTION_FILE
    if not path.is_file():
        raise ValueError(
            f"expected private/crash-point.tar of a bundle, but {saved} has no {DESCRIPTION_FILE}"
        )
    try:
        return msgspec.json.decode(read_json_text(path, max_mib=DESCRIPTION_MAX_MIB), type=SavedPoint)
    except msgspec.MsgspecError as error:
        raise ValueError(f"{saved} does not describe a crash point: {error}") from None


def _tar(operation: str, archive: Path, directory: Path, *names: str) -> None:
    command = ["tar", operation, *_KEEP_EVERYTHING, f"--file={archive.resolve()}", "--", *names]
    result = subprocess.run(
        command, cwd=directory, capture_output=True, text=True, errors="replace", check=False
    )
    if result.returncode:
        raise OSError(result.stderr.partition("\n")[0])


def start_from_saved_point(cluster: ClusterParts, saved: Path, point: SavedPoint) -> None:
    """Restart all nodes from the files of a saved point, and wait until they are ready.

    Raises:
        Unsupported: The cluster has not got the addresses of the point, or the point lacks files.
        NodeDied, ConditionNotMet: A node does not start from its files.
    """
    require_own_disks(cluster, "a start from a crash point")
    for node in cluster.nodes:
        if node.address != point.addresses[node.name]:
            raise Unsupported(
                f"the files in {saved} are those of {node.name} at {point.addresses[node.name]}, but it "
                f"has got {node.address}; stop the cluster that has that address, and keep the test's options"
            )

    directory = saved if saved.is_dir() else _unpack(saved, cluster.deployment.directory / "crash-point")
    if missing := [name for name in point.addresses if not (directory / name).is_dir()]:
        raise Unsupported(f"{saved} lacks the files of {missing[0]}")

    def load(node: Node) -> None:
        RecordingControl(node.injector.disk().control_address, directory / node.name).load()

    cluster.deployment.mark_unreusable("it was started from a crash point")
    kill_all(cluster)
    in_parallel(load, cluster.nodes)
    record_instant_fault(f"restart from {point.description}", cluster.faults.record)
    start_all(cluster)
    cluster.waits.wait_ready(within_s=step_timeout_s(cluster))


def _unpack(archive: Path, directory: Path) -> Path:
    directory.mkdir(0o700)
    try:
        _tar("--extract", archive, directory)
    except OSError as error:
        raise Unsupported(f"cannot unpack {archive}: {error}") from None
    return directory
