"""A disk: what its files hold, what a power cut would take, and the trouble it is in."""

import errno
import os
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from random import Random
from threading import Event, Lock
from typing import NoReturn

from msgspec import Struct, field

from cutheal.harness.disks.content import Content, Loss
from cutheal.harness.disks.ext4 import Ext4Journal, Uncommitted
from cutheal.harness.disks.names import NameChange, NameChanger, NamePlace
from cutheal.harness.disks.nodes import Nodes


class Trouble(Struct, eq=False):
    """One that is in force."""

    slow_ms: float
    calls: int = 0
    """That met it."""
    healed: Event = field(default_factory=Event)


def meet(troubles: Iterable[Trouble]) -> None:
    """Count a call that met them."""
    for trouble in troubles:
        trouble.calls += 1


class LostData(Struct, kw_only=True):
    """What a power cut took.

    Args:
        names: what was undone: "made", "removed" or "renamed", and the names.
        places: where the kernel has to forget names.
        changed: the numbers of these files.

    """

    files: dict[str, Loss]
    names: list[tuple[str, ...]]
    places: list[NamePlace]
    changed: list[int]


class DiskFolder:
    """A folder that remembers what the disk would not have.

    Whoever calls a method holds the `lock`, if there are others.

    Args:
        away: an empty folder beside it, for what was removed.
        clock: counts the seconds after which the kernel writes by itself.

    """

    def __init__(self, folder: Path, away: Path, clock: Callable[[], float]) -> None:
        self.lock = Lock()
        self.journal = Ext4Journal(clock, self._settle)
        self.nodes = Nodes(folder, away, self.journal)
        self.names = NameChanger(self.nodes, self.journal)
        self.writes = 0
        self.syncs = 0
        self.full: list[Trouble] = []
        self.slow: list[Trouble] = []
        self._sync_fails: list[Trouble] = []
        self.troubles = {"full": self.full, "slow": self.slow, "fsync": self._sync_fails}
        """All that are in force, by what the harness calls them."""
        self.failing: Trouble | None = None
        """In which those wait who sync while the power fails, until they are killed."""
        self.is_cut_off = False
        """Whether no sync keeps anything any more: who asked for it is about to end."""

    def catch_up(self) -> None:
        """Do what the kernel has done by itself since the last call, and see to descriptors."""
        if self.failing is None and not self.is_cut_off:
            self.journal.catch_up()
        self.nodes.close_some()

    def write(self, number: int, data: memoryview, at: int, flags: int) -> int:
        """Write to a file opened with these flags, and return how many bytes were. Raises OSError."""
        content = self.nodes.content(number)
        if self.full and content.needs_room(at, len(data)):
            self.need_space()
        self.writes += 1
        written = content.write(data, at)
        if flags & os.O_DSYNC:
            self.sync(number, only_data=flags & os.O_SYNC != os.O_SYNC)
        elif flags & os.O_DIRECT:
            content.file.write_back_range(at, written)
        return written

    def sync(self, number: int, *, only_data: bool) -> None:
        """Sync a file or folder. Raises OSError."""
        self.syncs += 1
        content = self.nodes.content(number) if self.nodes.is_file(number) else None
        if self.is_cut_off or self._sync_fails:
            self._refuse_to_sync([content] if content else [])
        if content is not None:
            content.sync(only_data=only_data)
        else:
            self.journal.commit()

    def sync_all(self) -> None:
        """Have all on the disk, as `sync()` does. Raises OSError."""
        self.syncs += 1
        self.catch_up()
        if self.is_cut_off or self._sync_fails:
            self._refuse_to_sync([node.content for _, node in self.nodes if node.content])
        self.journal.sync()

    def _refuse_to_sync(self, contents: Iterable[Content]) -> NoReturn:
        """Fail to sync these. Raises OSError."""
        meet(self._sync_fails)
        for content in contents if self._sync_fails else ():
            content.fail_to_sync()
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    def unsynced(self) -> dict[str, int]:
        """Return how many writes of each file no sync has kept."""
        contents = [(self.nodes.path(number), node.content) for number, node in self.nodes if node.content]
        return {path: content.unsynced for path, content in contents if path and content.unsynced}

    def need_space(self) -> None:
        """Raise OSError where the disk is full."""
        if self.full:
            meet(self.full)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def be_slow(self) -> None:
        """Take as long as a slow disk, or until it is healed; the lock must not be held."""
        slow = list(self.slow)
        meet(slow)
        for trouble in slow:
            trouble.healed.wait(trouble.slow_ms / 1000)

    def cut_off(self) -> None:
        """Let go of those who wait while the power fails: with a call under way, no process can end."""
        with self.lock:
            failing, self.failing = self.failing, None
            if failing is None:
                return
            self.is_cut_off = True
            self.slow.remove(failing)
        failing.healed.set()

    def lose(self, seed: int | None) -> LostData:
        """Forget what the power took."""
        self.catch_up()
        self.is_cut_off = False
        numbers = {node.content.file: number for number, node in self.nodes if node.content}
        before = self.journal.left()
        if seed is not None:
            self.journal.draw(
                lambda file: Random(f"{seed} {self.nodes.path(numbers[file])}" if file else seed)
            )
        files, changed = dict[str, Loss](), list[int]()
        for file, left in self.journal.left().items():
            number = numbers[file]
            loss = self.nodes.content(number).lose(left, len(before[file].blocks) - len(left.blocks))
            if loss:
                changed.append(number)
                path = self.nodes.path(number)
                if path is not None and (loss.blocks or loss.writes):
                    files[path] = loss
            self.nodes.close_some()
        undone = [change for change in reversed(self.journal.changes) if isinstance(change, NameChange)]
        self.journal.forget()
        names = self.names.undo(undone)
        self.nodes.let_go_of_safe()
        places = [place for change in undone for place in change.places]
        return LostData(files=files, names=names, places=places, changed=changed)

    def _settle(self, changes: Sequence[Uncommitted]) -> None:
        if namings := [change for change in changes if isinstance(change, NameChange)]:
            self.names.settle(namings)
        self.nodes.let_go_of_safe()
