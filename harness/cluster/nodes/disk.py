"""Starts the FUSE server behind a node's simulated disk.

Writes that no sync has covered are lost when the power fails. Killing the node's process loses nothing.
"""

from pathlib import Path

from cutheal.harness.faults.active import FaultCallback
from cutheal.harness.machine.control_channel import CommandClient
from cutheal.harness.machine.disks.disk_control import NO_DISK, DiskControl
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Launch, Process, ProcessDied
from cutheal.harness.machine.processes.process import wait_until_reachable
from cutheal.harness.programs.protocol import Unsupported

SERVER_ENTRY = "cutheal.harness.machine.disks.disk_server:main"
MOUNT_ENTRY = "cutheal.harness.machine.disks.mount:attach_and_watch_syncs"
WATCH_SYNCS_ENTRY = "cutheal.harness.machine.disks.mount:watch_syncs"


class NodeDisk(DiskControl):
    """The simulated disk that holds a node's `data_dir`, in a cluster with `disk=True`.

    Example:
        with s1.disk.full():
            ...  # the node's writes fail with ENOSPC

    Raises:
        Unsupported: This machine does not allow mounting a disk. The message says what to do.
    """

    def __init__(
        self,
        node: str,
        directory: Path,
        address: str,
        launcher: Launcher,
        on_fault: FaultCallback,
        speed: float,
    ) -> None:
        server_path = str(directory.with_name(f"{node}.disk"))
        self.mount_step = (MOUNT_ENTRY, str(directory), server_path)
        """The function and arguments that a process runs first, to mount the disk."""
        self.join_step = (WATCH_SYNCS_ENTRY, server_path)
        """What a process runs instead if it shares the mounts of the running node."""
        self.process: Process = launcher.spawn(
            Launch(
                name=f"disk {node}",
                log_path=directory.with_name(f"{node}.disk.log"),
                argv=(address, str(directory), server_path, str(speed)),
                entry=SERVER_ENTRY,
            )
        )
        try:
            wait_until_reachable(self.process, lambda: CommandClient(address))
        except ProcessDied as died:
            for line in died.exit.last_lines:
                if line.startswith(NO_DISK):
                    raise Unsupported(line) from None
            raise
        super().__init__(address, node, on_fault)
