"""The files and folders behind a disk, each by a descriptor: it stays right when a name changes or goes.

There can be more of them than a process may have open. So when there are many, the descriptors of the oldest
are closed; who is asked for again is opened by name, in a folder that stays known until then.
"""

import os
import resource
import stat
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from msgspec import Struct

from cutheal.harness.disks.content import CLOSED, Content
from cutheal.harness.disks.ext4 import Ext4Journal, File

ROOT, AWAY = 1, 0
"""The numbers of the folder itself, as the kernel has it, and of the one for what was removed, of which the
kernel does not know. All others have that of their inode.
"""

SPARE = 100
"""Descriptors that are left for all else."""

_DELETED = " (deleted)"


class Inode(Struct, eq=False):
    """A file or a folder."""

    kind: int
    """Its mode."""
    descriptor: int = CLOSED
    place: tuple[int, str] | None = None
    """The number of a folder, and its name there, while it is closed."""
    content: Content | None = None
    """Of a file that was ever read or changed."""
    holders: int = 0
    """How often the kernel, or a name that can come back, refers to it."""
    names_put_away: int = 0
    """Names that it has behind the disk, and no longer on it."""

    @property
    def path(self) -> str:
        """A path that leads to it whatever it is called."""
        return f"/proc/self/fd/{self.descriptor}"


class Nodes:
    """All that the kernel knows of, or that a power cut would change."""

    def __init__(self, folder: Path, away: Path, journal: Ext4Journal) -> None:
        self._journal = journal
        self._nodes: dict[int, Inode] = {}
        self._opened: dict[int, Inode] = {}
        """Those with a descriptor, or two; the first one was opened first."""
        self._unsafe = set[int]()
        """Those to which nobody refers any more, but from which a power cut would take something."""
        self.opened_max = (resource.getrlimit(resource.RLIMIT_NOFILE)[0] - SPARE) // 2
        self._folder = str(folder.resolve())
        self._folders = dict[int, int]()
        """Inode of each folder that has another number -> that."""
        for number, path in ((ROOT, folder), (AWAY, away)):
            descriptor = os.open(path, os.O_PATH | os.O_DIRECTORY)
            self._folders[os.fstat(descriptor).st_ino] = number
            self._open(number, descriptor, stat.S_IFDIR)
            self.hold(number)
        self.owners: dict[int, tuple[int, int]] = {}
        """Number -> uid and gid of whoever owns it on the disk, where only root could give it to him."""

    def __getitem__(self, number: int) -> Inode:
        """Return it with a descriptor that is good until `close_some` is called. Raises OSError."""
        node = self._nodes[number]
        if node.place is not None:
            folder, name = node.place
            descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=self[folder].descriptor)
            self._open(number, descriptor, node.kind)
        return node

    def __iter__(self) -> Iterator[tuple[int, Inode]]:
        return iter(list(self._nodes.items()))

    def find(self, folder: int, name: str) -> int:
        """Return the number of what has this name. Raises OSError."""
        return self.add(os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=self[folder].descriptor))

    def add(self, descriptor: int) -> int:
        """Take a descriptor in, and return the number of what it leads to."""
        seen = os.fstat(descriptor)
        if seen.st_ino in self._opened:
            os.close(descriptor)
        else:
            self._open(seen.st_ino, descriptor, seen.st_mode)
        return seen.st_ino

    def add_new(self, descriptor: int) -> int:
        """Take in a new file; by this descriptor its maker may do what its mode forbids others."""
        number = self.add(descriptor)
        content = self.content(number)
        if content.descriptor == CLOSED:
            content.descriptor = descriptor
        content.file.join(has_data=True)
        return number

    def content(self, number: int) -> Content:
        """Return what a file holds."""
        node = self._nodes[number]
        if node.content is None:
            size = os.fstat(self[number].descriptor).st_size
            node.content = Content(partial(self._open_content, number), self._journal, size)
        return node.content

    def is_file(self, number: int) -> bool:
        """Whether it is a file, and no folder or anything else."""
        return stat.S_ISREG(self._nodes[number].kind)

    def file(self, number: int) -> File | None:
        """Return what the disk has of a file; None for a folder and all else."""
        return self.content(number).file if self.is_file(number) else None

    def note_change(self, number: int) -> None:
        """Have a file in the open transaction, for its name or an attribute has changed."""
        if file := self.file(number):
            file.join()

    def hold(self, number: int) -> None:
        """Keep it known until `let_go` has been called as often."""
        self._nodes[number].holders += 1

    def let_go(self, number: int, times: int = 1) -> None:
        """Forget it where nobody refers to it, and a power cut would take nothing from it."""
        node = self._nodes[number]
        node.holders -= times
        if node.holders > 0:
            return
        if node.content is not None and not node.content.file.is_safe:
            self._unsafe.add(number)
            return
        self._close(number)
        del self._nodes[number]
        self._let_go_of_place(node)

    def let_go_of_safe(self) -> None:
        """Forget those that nobody refers to, and of which the disk has all by now."""
        if self._unsafe:
            unsafe, self._unsafe = self._unsafe, set()
            for number in unsafe & self._nodes.keys():
                self.let_go(number, 0)

    def path(self, number: int) -> str | None:
        """Return where it is on the disk, None where it has no name there; "." is the disk itself."""
        path = str(Path(self[number].path).readlink())
        is_here = path == self._folder or path.startswith(f"{self._folder}/")
        return os.path.relpath(path, self._folder) if is_here and not path.endswith(_DELETED) else None

    def close_some(self) -> None:
        """Close half of them where there are too many: nobody may be about to use a descriptor."""
        if len(self._opened) > self.opened_max:
            for number in list(self._opened)[: self.opened_max // 2]:
                self._close_for_now(number)

    def _open(self, number: int, descriptor: int, kind: int) -> None:
        node = self._nodes.setdefault(number, Inode(kind))
        node.descriptor = descriptor
        self._opened[number] = node
        self._let_go_of_place(node)

    def _let_go_of_place(self, node: Inode) -> None:
        if node.place is not None:
            (folder, _), node.place = node.place, None
            self.let_go(folder)

    def _open_content(self, number: int) -> int:
        path = self[number].path
        try:
            return os.open(path, os.O_RDWR)
        except PermissionError:  # the disk's owner may do no more either
            return os.open(path, os.O_RDONLY)

    def _close(self, number: int) -> None:
        node = self._opened.pop(number, None)
        if node is None:
            return
        if node.content is not None:
            if node.content.descriptor not in (CLOSED, node.descriptor):
                os.close(node.content.descriptor)
            node.content.descriptor = CLOSED
        os.close(node.descriptor)
        node.descriptor = CLOSED

    def _close_for_now(self, number: int) -> None:
        """Close it if it can be found again: one that was removed cannot."""
        path = Path(self._nodes[number].path).readlink()
        if number in self._folders.values() or path.name.endswith(_DELETED):
            return
        inode = path.parent.stat().st_ino
        folder = self._folders.get(inode, inode)
        if folder in self._nodes:
            self.hold(folder)
            self._close(number)
            self._nodes[number].place = folder, path.name
