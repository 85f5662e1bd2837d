"""Names that were made, changed or removed, and how to undo it.

Invariant: what has been removed lies in a folder beside the disk until no power cut can bring it back.
"""

import errno
import os
import stat
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Literal

from cutheal.harness.disks.ext4 import Ext4Journal, Uncommitted
from cutheal.harness.disks.nodes import AWAY, Nodes
from cutheal.harness.processes import kernel

NamePlace = tuple[int, str]
"""The number of a folder, and a name in it."""

NOREPLACE, EXCHANGE = 1, 2
"""For `renameat2`."""

NamingKind = Literal["made", "removed", "renamed", "exchanged"]
"""What was done."""

_link = partial(os.link, follow_symlinks=False)


class NameChange(Uncommitted, kw_only=True, eq=False):
    """Something that was done to a name.

    Args:
        places: the name; of a renamed file the old one and the new one.
        number: of the file or folder.
        away: the name under which what had to go lies beside the disk; "": nothing had to.
        replaced: its number.

    """

    kind: NamingKind
    places: tuple[NamePlace, ...]
    number: int
    away: str = ""
    replaced: int = 0

    def holds(self) -> tuple[int, ...]:
        """Return the numbers of all that is needed to undo it."""
        replaced = (self.replaced,) if self.replaced else ()
        return (self.number, *replaced, *(folder for folder, _ in self.places))


class NameChanger:
    """Changes names, and notes it in the journal."""

    def __init__(self, nodes: Nodes, journal: Ext4Journal) -> None:
        self._nodes = nodes
        self._journal = journal
        self._numbers = count()

    def made(self, folder: int, name: str, number: int) -> None:
        """Note a new name."""
        self._note(NameChange(kind="made", places=((folder, name),), number=number))

    def remove(self, folder: int, name: str) -> None:
        """Remove a name."""
        place = folder, name
        number, away = self._put_away(place, os.rename)
        self._note(NameChange(kind="removed", places=(place,), number=number, away=away, replaced=number))

    def rename(self, source: NamePlace, target: NamePlace, how: int = 0) -> None:
        """Rename, and replace what is there or exchange both. Raises OSError."""
        number = self._nodes.find(*source)
        try:
            replaced = self._nodes.find(*target)
        except FileNotFoundError:
            replaced = 0
        if how == NOREPLACE and replaced:
            raise OSError(errno.EEXIST, os.strerror(errno.EEXIST))
        if number == replaced:  # two names of one file: both stay
            return
        away = ""
        if how == EXCHANGE:
            self._move(source, target, _exchange)
        else:
            if replaced:
                if file := self._nodes.file(number):
                    file.replace()
                _, away = self._put_away(target, _link)  # so the name is there all the time
            self._move(source, target)
        kind: NamingKind = "exchanged" if how == EXCHANGE else "renamed"
        self._note(
            NameChange(kind=kind, places=(source, target), number=number, away=away, replaced=replaced)
        )

    def undo(self, changes: Sequence[NameChange]) -> list[tuple[str, ...]]:
        """Undo these changes, of which the last one comes first; return what each was, and its paths."""
        told = [(change.kind, *map(self._path, change.places)) for change in changes]
        for change in changes:
            self._undo(change)
            self._nodes.close_some()
        self.settle(changes)
        return told

    def settle(self, changes: Sequence[NameChange]) -> None:
        """Forget how to undo these changes, and what had to go for them."""
        for change in changes:
            if change.away:
                self._nodes[change.replaced].names_put_away -= 1  # its descriptor is open: so it can go
                _remove(self._nodes[AWAY].descriptor, change.away)
            for number in change.holds():
                self._nodes.let_go(number)

    def _note(self, change: NameChange) -> None:
        for number in change.holds():
            self._nodes.hold(number)
        for number in {change.number, change.replaced} - {0}:
            self._nodes.note_change(number)
        self._journal.note(change)

    def _undo(self, change: NameChange) -> None:
        for number in change.holds():
            self._nodes[number]  # is opened by the name that it still has
        if change.kind == "made":
            ((folder, name),) = change.places
            _remove(self._nodes[folder].descriptor, name)
        if change.kind in ("renamed", "exchanged"):
            source, target = change.places
            self._move(target, source, os.rename if change.kind == "renamed" else _exchange)
        if change.away:
            self._move((AWAY, change.away), change.places[-1])
            self._nodes[change.replaced].names_put_away -= 1
            change.away = ""

    def _put_away(self, place: NamePlace, by: Callable[..., None]) -> tuple[int, str]:
        """Keep what has this name beside the disk; return its number, and how it is called there."""
        number = self._nodes.find(*place)
        node = self._nodes[number]
        if stat.S_ISDIR(node.kind):
            by = os.rename
            if os.listdir(node.path):  # noqa: PTH208 - a path of descriptors, on a hot path
                raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY))
        away = str(next(self._numbers))
        self._move(place, (AWAY, away), by)
        node.names_put_away += 1
        return number, away

    def _move(self, source: NamePlace, target: NamePlace, by: Callable[..., None] = os.rename) -> None:
        out_of, into = self._nodes[source[0]].descriptor, self._nodes[target[0]].descriptor
        by(source[1], target[1], src_dir_fd=out_of, dst_dir_fd=into)

    def _path(self, place: NamePlace) -> str:
        return os.path.normpath(f"{self._nodes.path(place[0])}/{place[1]}")


def _exchange(source: str, target: str, *, src_dir_fd: int, dst_dir_fd: int) -> None:
    ends = src_dir_fd, os.fsencode(source), dst_dir_fd, os.fsencode(target)
    kernel.call("renameat2", "exchanging names", *ends, EXCHANGE)


def _remove(folder: int, name: str) -> None:
    try:
        os.unlink(name, dir_fd=folder)
    except IsADirectoryError:
        os.rmdir(name, dir_fd=folder)
