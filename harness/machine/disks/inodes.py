"""The inode table of a simulated disk: maps FUSE node IDs to the files of the backing directory.

Each file is referred to by an `O_PATH` descriptor, which stays valid when it is renamed or unlinked. A disk
can have more files than a process may have descriptors, so the oldest ones are closed when there are too
many. Such a file is reopened by name, and its parent directory is kept in the table until then.
"""

import os
import resource
import stat
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from cutheal.harness.machine.disks.ext4 import Ext4File, Ext4Journal
from cutheal.harness.machine.disks.file_content import CLOSED, FileContent

ROOT = 1
"""FUSE's node ID for the root directory. Other files use their inode number in the backing directory."""

TRASH = 0
"""The node ID of the directory for removed files, which the kernel never sees."""

RESERVED_FDS = 100
"""This many descriptors are left for sockets and mounts."""

_DELETED_SUFFIX = " (deleted)"


class DirectoryEntry(NamedTuple):
    """A name in the directory that has the node ID `parent`."""

    parent: int
    name: str


class Inode(Struct, eq=False):
    """A file, directory or other object in the backing directory."""

    mode: int
    fd: int = CLOSED
    reopen_at: DirectoryEntry | None = None
    """Where to find it while its descriptor is closed."""
    content: FileContent | None = None
    """This is set once a regular file has been read or changed."""
    references: int = 0
    """The kernel's lookup count, plus the references of changes that may still be undone."""
    links_in_trash: int = 0
    """These hard links must not be counted in the `st_nlink` that programs see."""

    @property
    def path(self) -> str:
        """A path that leads to it, whatever its current name is."""
        return f"/proc/self/fd/{self.fd}"


class InodeTable:
    """The inodes that the kernel refers to, or that a power loss would change."""

    def __init__(self, backing: Path, trash: Path, journal: Ext4Journal) -> None:
        self._journal = journal
        self._backing = str(backing.resolve())
        self._inodes: dict[int, Inode] = {}
        self._open_inodes: dict[int, Inode] = {}
        """These are in the order of opening. Each has up to two descriptors."""
        self._unreferenced_but_dirty: set[int] = set()
        self._special_ids: dict[int, int] = {}
        """ROOT and TRASH, by their real inode numbers."""
        self.open_max = (resource.getrlimit(resource.RLIMIT_NOFILE)[0] - RESERVED_FDS) // 2
        self.owners: dict[int, tuple[int, int]] = {}
        """The uid and gid to report for files that an unprivileged server could not really `chown`."""
        for node_id, path in ((ROOT, backing), (TRASH, trash)):
            fd = os.open(path, os.O_PATH | os.O_DIRECTORY)  # type: ignore[attr-defined, unused-ignore]
            self._special_ids[os.fstat(fd).st_ino] = node_id
            self._register(node_id, fd, stat.S_IFDIR)
            self.acquire(node_id)

    def __getitem__(self, node_id: int) -> Inode:
        """Return an inode with a descriptor that is valid until `close_excess_fds`. Raises OSError."""
        inode = self._inodes[node_id]
        if inode.reopen_at is not None:
            self._register(node_id, self._open_entry(*inode.reopen_at), inode.mode)
        return inode

    def __iter__(self) -> Iterator[tuple[int, Inode]]:
        return iter(list(self._inodes.items()))

    @property
    def spare_count(self) -> int:
        """How many more inodes may be opened before the oldest ones are closed."""
        return self.open_max - len(self._open_inodes)

    def lookup(self, parent: int, name: str) -> int:
        """Return the node ID of a directory entry. Raises OSError."""
        return self._add(self._open_entry(parent, name))

    def add_created(self, fd: int) -> int:
        """Take over the descriptor of a new file, and return its node ID.

        That descriptor is used for I/O, because the creator may write even if the file's mode forbids it.
        """
        node_id = self._add(fd)
        content = self.content(node_id)
        if content.fd == CLOSED:
            content.fd = fd
        content.model.join_transaction(affects_data=True)
        return node_id

    def content(self, node_id: int) -> FileContent:
        """Return the content of a regular file."""
        inode = self._inodes[node_id]
        if inode.content is None:
            size = os.fstat(self[node_id].fd).st_size
            inode.content = FileContent(partial(self._open_for_io, node_id), self._journal, size)
        return inode.content

    def is_regular_file(self, node_id: int) -> bool:
        """Whether an inode is a regular file."""
        return stat.S_ISREG(self._inodes[node_id].mode)

    def model(self, node_id: int) -> Ext4File | None:
        """Return the ext4 model of a regular file, or None for any other inode."""
        return self.content(node_id).model if self.is_regular_file(node_id) else None

    def mark_metadata_changed(self, node_id: int) -> None:
        """Add a file to the running transaction, because its name or an attribute has changed."""
        if model := self.model(node_id):
            model.join_transaction()

    def acquire(self, node_id: int, count: int = 1) -> None:
        """Add references to an inode."""
        self._inodes[node_id].references += count

    def release(self, node_id: int, count: int = 1) -> None:
        """Drop references. An inode without any is forgotten, as soon as it is durable."""
        inode = self._inodes[node_id]
        inode.references -= count
        if inode.references > 0:
            return
        if inode.content is not None and not inode.content.model.is_durable:
            self._unreferenced_but_dirty.add(node_id)
            return
        self._close(node_id)
        del self._inodes[node_id]
        self._release_parent(inode)

    def forget_durable(self) -> None:
        """Forget the unreferenced inodes that have become durable since they were released."""
        if self._unreferenced_but_dirty:
            candidates, self._unreferenced_but_dirty = self._unreferenced_but_dirty, set()
            for node_id in candidates & self._inodes.keys():
                self.release(node_id, 0)

    def relative_path(self, node_id: int) -> str | None:
        """Return the path of an inode on the disk, which is "." for the root, or None if it was removed."""
        path = str(Path(self[node_id].path).readlink())
        is_on_disk = path == self._backing or path.startswith(f"{self._backing}/")
        if not is_on_disk or path.endswith(_DELETED_SUFFIX):
            return None
        return os.path.relpath(path, self._backing)

    def close_excess_fds(self) -> None:
        """Close the older half of the inodes if too many are open. No descriptor may be in use."""
        if len(self._open_inodes) > self.open_max:
            for node_id in list(self._open_inodes)[: self.open_max // 2]:
                self._close_if_reopenable(node_id)

    def close(self) -> None:
        """Close all descriptors. The table cannot be used afterward."""
        for node_id in list(self._open_inodes):
            self._close(node_id)

    def _open_entry(self, parent: int, name: str) -> int:
        return os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=self[parent].fd)  # type: ignore[attr-defined, unused-ignore]

    def _add(self, fd: int) -> int:
        status = os.fstat(fd)
        if status.st_ino in self._open_inodes:
            os.close(fd)
        else:
            self._register(status.st_ino, fd, status.st_mode)
        return status.st_ino

    def _register(self, node_id: int, fd: int, mode: int) -> None:
        inode = self._inodes.setdefault(node_id, Inode(mode))
        inode.fd = fd
        self._open_inodes[node_id] = inode
        self._release_parent(inode)

    def _release_parent(self, inode: Inode) -> None:
        if inode.reopen_at is not None:
            parent = inode.reopen_at.parent
            inode.reopen_at = None
            self.release(parent)

    def _open_for_io(self, node_id: int) -> int:
        path = self[node_id].path
        try:
            return os.open(path, os.O_RDWR)
        except PermissionError:  # the node, which runs as the same user, may not write to it either
            return os.open(path, os.O_RDONLY)

    def _close(self, node_id: int) -> None:
        inode = self._open_inodes.pop(node_id, None)
        if inode is None:
            return
        if inode.content is not None:
            if inode.content.fd not in (CLOSED, inode.fd):
                os.close(inode.content.fd)
            inode.content.fd = CLOSED
        os.close(inode.fd)
        inode.fd = CLOSED

    def _close_if_reopenable(self, node_id: int) -> None:
        path = Path(self._inodes[node_id].path).readlink()
        if node_id in self._special_ids.values() or path.name.endswith(_DELETED_SUFFIX):
            return
        parent_number = path.parent.stat().st_ino
        parent = self._special_ids.get(parent_number, parent_number)
        if parent in self._inodes:
            self.acquire(parent)
            self._close(node_id)
            self._inodes[node_id].reopen_at = DirectoryEntry(parent, path.name)
