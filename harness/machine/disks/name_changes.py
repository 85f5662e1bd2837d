"""An undo log for the directory entries of a simulated disk.

A file that is removed or replaced is moved to a trash directory next to the backing directory. It stays there
until the journal commits the change, so that a power loss can bring it back.
"""

import errno
import os
import stat
from collections.abc import Sequence
from functools import partial
from itertools import count
from typing import Literal, NamedTuple, Protocol

from cutheal.harness.machine.disks.ext4 import Ext4Journal, UncommittedChange
from cutheal.harness.machine.disks.inodes import TRASH, DirectoryEntry, InodeTable
from cutheal.harness.machine.kernel import linux

RENAME_NOREPLACE, RENAME_EXCHANGE = 1, 2

NameChangeKind = Literal["made", "removed", "renamed", "exchanged"]
"""Tests see these values in `LostPower.names`."""


class MoveFunction(Protocol):
    """A function with the signature of `os.rename`."""

    def __call__(self, source: str, target: str, /, *, src_dir_fd: int, dst_dir_fd: int) -> None:
        """Give the file at `source` the name `target`."""


class TrashedFile(NamedTuple):
    """A file that has lost a name, and the entry that keeps it in the trash."""

    node_id: int
    entry: DirectoryEntry


class NameChange(UncommittedChange, kw_only=True, eq=False):
    """A change to a directory.

    Args:
        entries: The affected entry or, for a rename or exchange, the source and the target.
        node_ids: The file that the change is about, and the one that was at the target, if there was one.
        trashed: The file that was removed or replaced.
    """

    kind: NameChangeKind
    entries: tuple[DirectoryEntry, ...]
    node_ids: tuple[int, ...]
    trashed: TrashedFile | None = None

    def referenced_ids(self) -> tuple[int, ...]:
        """Return the node IDs of all inodes that are needed to undo the change."""
        return (*self.node_ids, *(entry.parent for entry in self.entries))


class NameChanges:
    """Changes directory entries in a way that can be undone, and records that in the journal."""

    def __init__(self, inodes: InodeTable, journal: Ext4Journal) -> None:
        self._inodes = inodes
        self._journal = journal
        self._trash_names = count()

    def record_created(self, entry: DirectoryEntry, node_id: int) -> None:
        """Record an entry that the caller has just created."""
        self._record(NameChange(kind="made", entries=(entry,), node_ids=(node_id,)))

    def remove(self, entry: DirectoryEntry) -> None:
        """Remove a file or an empty directory. Raises OSError."""
        trashed = self._move_to_trash(entry, os.rename)
        self._record(
            NameChange(kind="removed", entries=(entry,), node_ids=(trashed.node_id,), trashed=trashed)
        )

    def rename(self, source: DirectoryEntry, target: DirectoryEntry, flags: int = 0) -> None:
        """Rename an entry as `renameat2` does. Raises OSError."""
        source_id = self._inodes.lookup(*source)
        try:
            target_id = self._inodes.lookup(*target)
        except FileNotFoundError:
            target_id = None
        if flags == RENAME_NOREPLACE and target_id is not None:
            raise OSError(errno.EEXIST, os.strerror(errno.EEXIST))
        if source_id == target_id:  # POSIX leaves both links of the same file in place
            return
        entries = source, target
        node_ids = (source_id,) if target_id is None else (source_id, target_id)
        if flags == RENAME_EXCHANGE:
            self._move(source, target, _exchange)
            self._record(NameChange(kind="exchanged", entries=entries, node_ids=node_ids))
            return
        trashed = None
        if target_id is not None:
            if model := self._inodes.model(source_id):
                model.flush_on_replace()
            trashed = self._move_to_trash(target, _hard_link)  # with a link, the target never disappears
        self._move(source, target)
        self._record(NameChange(kind="renamed", entries=entries, node_ids=node_ids, trashed=trashed))

    def undo(self, newest_first: Sequence[NameChange]) -> list[tuple[str, ...]]:
        """Undo changes, and return the kind and the paths of each."""
        descriptions = [(change.kind, *map(self._path, change.entries)) for change in newest_first]
        for change in newest_first:
            self._undo(change)
            self._inodes.close_excess_fds()
        self.discard(newest_first)
        return descriptions

    def discard(self, changes: Sequence[NameChange]) -> None:
        """Give up the ability to undo changes, and delete the files that they have in the trash."""
        for change in changes:
            if change.trashed:
                # Indexing reopens the inode, which is possible only before its last name is deleted.
                self._inodes[change.trashed.node_id].links_in_trash -= 1
                self._delete(change.trashed.entry)
            for node_id in change.referenced_ids():
                self._inodes.release(node_id)

    def _record(self, change: NameChange) -> None:
        for node_id in change.referenced_ids():
            self._inodes.acquire(node_id)
        for node_id in change.node_ids:
            self._inodes.mark_metadata_changed(node_id)
        self._journal.record(change)

    def _undo(self, change: NameChange) -> None:
        for node_id in change.referenced_ids():
            self._inodes[node_id]  # reopens it while it still has the name that the table knows
        if change.kind == "made":
            (entry,) = change.entries
            self._delete(entry)
        if change.kind in ("renamed", "exchanged"):
            source, target = change.entries
            self._move(target, source, os.rename if change.kind == "renamed" else _exchange)
        if change.trashed:
            self._move(change.trashed.entry, change.entries[-1])
            self._inodes[change.trashed.node_id].links_in_trash -= 1
            change.trashed = None

    def _move_to_trash(self, entry: DirectoryEntry, move: MoveFunction) -> TrashedFile:
        node_id = self._inodes.lookup(*entry)
        inode = self._inodes[node_id]
        if stat.S_ISDIR(inode.mode):
            move = os.rename  # a directory cannot have hard links
            if os.listdir(inode.path):  # noqa: PTH208 - pathlib is too slow here
                raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY))
        trash_entry = DirectoryEntry(TRASH, str(next(self._trash_names)))
        self._move(entry, trash_entry, move)
        inode.links_in_trash += 1
        return TrashedFile(node_id, trash_entry)

    def _move(self, source: DirectoryEntry, target: DirectoryEntry, move: MoveFunction = os.rename) -> None:
        source_fd, target_fd = self._inodes[source.parent].fd, self._inodes[target.parent].fd
        move(source.name, target.name, src_dir_fd=source_fd, dst_dir_fd=target_fd)

    def _delete(self, entry: DirectoryEntry) -> None:
        parent_fd = self._inodes[entry.parent].fd
        try:
            os.unlink(entry.name, dir_fd=parent_fd)
        except IsADirectoryError:
            os.rmdir(entry.name, dir_fd=parent_fd)

    def _path(self, entry: DirectoryEntry) -> str:
        return os.path.normpath(f"{self._inodes.relative_path(entry.parent)}/{entry.name}")


_hard_link = partial(os.link, follow_symlinks=False)


def _exchange(source: str, target: str, *, src_dir_fd: int, dst_dir_fd: int) -> None:
    arguments = src_dir_fd, os.fsencode(source), dst_dir_fd, os.fsencode(target), RENAME_EXCHANGE
    linux.call("renameat2", "exchanging names", *arguments)
