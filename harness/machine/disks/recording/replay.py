"""Executes logged requests again, on a copy of a checkpoint."""

import os
import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from cutheal.harness.machine.disks import fuse_protocol as fuse
from cutheal.harness.machine.disks.fuse_operations import FuseOperations
from cutheal.harness.machine.disks.fuse_protocol import Opcode, Request
from cutheal.harness.machine.disks.inodes import ROOT
from cutheal.harness.machine.disks.power_states import PowerState
from cutheal.harness.machine.disks.recording import remains
from cutheal.harness.machine.disks.recording.checkpoint import Checkpoint, take_checkpoint
from cutheal.harness.machine.disks.recording.control import Remains
from cutheal.harness.machine.disks.recording.file_trees import copy_tree
from cutheal.harness.machine.disks.recording.request_log import SYNC_ALL, LoggedRequest
from cutheal.harness.machine.disks.simulated_disk import IoFault, SimulatedDisk

_TWO_INODE_OPCODES = frozenset({Opcode.LINK, Opcode.RENAME, Opcode.RENAME2})
"""The bodies of these begin with a second node ID."""


class MissingFile(Exception):
    """A request has found a file that neither the checkpoint nor an earlier request has created."""

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self.path = path


class Replay:
    """A second simulated disk, which starts from a checkpoint and whose clock is that of the requests.

    Args:
        checkpoint: The files to start from.
        target: An empty directory, which becomes the backing directory.
        trash: A path on the same file system, at which the replay keeps a directory until it is closed.
        open_max: How many inodes it may keep open.
    """

    def __init__(self, checkpoint: Checkpoint, target: Path, trash: Path, open_max: int) -> None:
        owners = checkpoint.copy_to(target)
        trash.mkdir(0o700)
        copy_tree(checkpoint.nameless_files, trash)
        self._target = target
        self._trash = trash
        self._now = checkpoint.journal_time
        self._disk = SimulatedDisk(target, trash, lambda: self._now)
        self._disk.inodes.open_max = open_max
        self.owners = self._disk.inodes.owners = owners
        """The `InodeTable.owners` of the files in `target`."""
        self._mounts: dict[tuple[int, int], FuseOperations] = {}
        self._ids = {ROOT: ROOT}
        """This disk's node ID for each one of the recorded disk."""
        self._adopt_inodes(checkpoint)

    @property
    def is_durable(self) -> bool:
        """Whether a power loss would change nothing now."""
        return self._disk.journal.is_idle

    def take_checkpoint(self, directory: Path) -> Checkpoint:
        """Return a checkpoint from which another replay can continue with the next request."""
        own = take_checkpoint(self._disk, self._target, directory)
        ids = self._ids.items()
        return replace(own, inodes={old: own.inodes[new] for old, new in ids if new in own.inodes})

    def execute(self, logged: LoggedRequest) -> None:
        """Execute one request. Raises MissingFile and OSError."""
        self._now = logged.journal_time
        if (
            logged.request.node_id not in self._ids
        ):  # It is a directory that was removed before the checkpoint.
            return
        if not logged.has_failed_sync:
            self._dispatch(logged)
        else:
            sync_faults = self._disk.faults["fsync"]
            sync_faults.append(IoFault(0))
            with suppress(OSError):
                self._dispatch(logged)
            sync_faults.clear()
        for node_id, accessed_ns, modified_ns in logged.file_times:
            os.utime(self._disk.inodes[self._ids[node_id]].path, ns=(accessed_ns, modified_ns))

    def lose_power(self, journal_time: float, state: PowerState) -> Remains:
        """Roll back what is not durable at a time after the last request."""
        self._now = max(self._now, journal_time)
        return remains.lose_power(self._disk, state)

    def close(self) -> None:
        """Release everything but the files in `target`."""
        self._disk.inodes.close()
        shutil.rmtree(self._trash)

    def _adopt_inodes(self, checkpoint: Checkpoint) -> None:
        inodes = self._disk.inodes
        for recorded_id, known in checkpoint.inodes.items():
            node_id = self._ids[recorded_id] = inodes.lookup(known.root, known.path)
            inodes.acquire(node_id, known.references)
            if known.allocation:
                inodes.content(node_id).model.adopt_allocation(known.allocation)
            inodes.close_excess_fds()

    def _dispatch(self, logged: LoggedRequest) -> None:
        request = self._translated(logged.request)
        if request.opcode == SYNC_ALL:
            self._disk.sync_all()
        elif request.opcode == Opcode.FORGET:
            self._disk.inodes.release(request.node_id, *fuse.FORGET_IN.unpack_from(request.body))
        else:
            if logged.mount_owner not in self._mounts:
                self._mounts[logged.mount_owner] = FuseOperations(self._disk, logged.mount_owner)
            reply = self._mounts[logged.mount_owner].handle(request)
            if logged.entry_id:
                self._ids[logged.entry_id] = self._entry_id(request, reply)

    def _entry_id(self, request: Request, reply: bytes) -> int:
        node_id: int = fuse.ENTRY_ID.unpack_from(reply)[0]
        if not node_id:
            directory = self._disk.inodes.relative_path(request.node_id)
            raise MissingFile(os.path.normpath(f"{directory}/{request.names()[0]}"))
        return node_id

    def _translated(self, request: Request) -> Request:
        body = request.body
        if request.opcode in _TWO_INODE_OPCODES:
            (other_id,) = fuse.ENTRY_ID.unpack_from(body)
            body = memoryview(fuse.ENTRY_ID.pack(self._ids[other_id]) + body[fuse.ENTRY_ID.size :])
        return structs.replace(request, node_id=self._ids[request.node_id], body=body)
