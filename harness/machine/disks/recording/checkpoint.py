"""A copy of a disk's files, with what the disk's process knows about them beyond their content."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cutheal.harness.machine.disks.ext4 import Allocation
from cutheal.harness.machine.disks.inodes import ROOT, TRASH
from cutheal.harness.machine.disks.recording.file_trees import copy_file, copy_tree
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk


class KnownInode(NamedTuple):
    """An inode that later requests may name without having looked it up.

    Args:
        root: ROOT, or TRASH for a file that is open but has no name.
        path: One of its paths below that directory.
        references: Its number of references in the inode table.
        allocation: The state of its model, if it has one.
    """

    root: int
    path: str
    references: int
    allocation: Allocation | None


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """All files of a disk at one instant. Whatever starts from a checkpoint treats them as durable.

    Args:
        directory: Where the copy is.
        journal_time: The time that the model of ext4 had.
        inodes: The inodes that were in use, by their node IDs.
        owners: The entries of `InodeTable.owners`, by path.
    """

    directory: Path
    journal_time: float
    inodes: dict[int, KnownInode]
    owners: dict[str, tuple[int, int]]

    @property
    def files(self) -> Path:
        """The copy of the backing directory."""
        return self.directory / "files"

    @property
    def nameless_files(self) -> Path:
        """A directory with the files that were open but had no name."""
        return self.directory / "nameless"

    def copy_to(self, target: Path) -> dict[int, tuple[int, int]]:
        """Copy the files into an empty directory, and return the `InodeTable.owners` that belong to them."""
        copy_tree(self.files, target)
        return {
            ROOT if path == "." else os.lstat(target / path).st_ino: owner
            for path, owner in self.owners.items()
        }


def take_checkpoint(disk: SimulatedDisk, backing: Path, directory: Path) -> Checkpoint:
    """Copy a disk's files into a new directory. The caller holds the disk's lock. Raises OSError."""
    disk.catch_up()
    checkpoint = Checkpoint(directory, disk.journal.now, {}, {})
    checkpoint.files.mkdir(parents=True)
    checkpoint.nameless_files.mkdir()
    paths = copy_tree(backing, checkpoint.files) | {ROOT: "."}
    undo_references = disk.undo_references()  # What starts from a checkpoint has nothing to undo.
    for node_id, inode in disk.inodes:
        references = inode.references - undo_references[node_id]
        root, path = ROOT, paths.get(node_id)
        if node_id in (ROOT, TRASH) or references <= 0:
            continue
        if path is None:
            if not disk.inodes.is_regular_file(node_id) or inode.reopen_at is not None:
                continue  # A removed directory cannot get entries, and a closed file is not in use.
            root, path = TRASH, f"open-{node_id}"
            copy_file(inode.path, str(checkpoint.nameless_files / path), os.fstat(inode.fd))
        allocation = inode.content.model.allocation() if inode.content else None
        checkpoint.inodes[node_id] = KnownInode(root, path, references, allocation)
    owners = disk.inodes.owners
    checkpoint.owners.update({paths[node_id]: owners[node_id] for node_id in owners.keys() & paths.keys()})
    return checkpoint
