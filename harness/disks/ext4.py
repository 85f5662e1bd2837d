"""What an ext4 has on the disk at any moment, and what is in memory alone: its habits, without any I/O.

ext4 has one *transaction* open at a time. Names, sizes, and where on the disk the blocks of a file lie,
belong to it, and reach the disk together when it is committed: 5 s after its first change, or when somebody
syncs. What files hold is *written back*: by a sync of the file, after 30 s, and at once where a file replaces
another one. A block that had a place before is there from then on. A new one is found once the transaction is
committed that says where it is.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Protocol

from msgspec import Struct

BLOCK, SECTOR = 4096, 512
"""A drive writes a sector as a whole, or not at all."""

COMMIT_S, WRITE_BACK_S = 5.0, 30.0
"""The kernel's own intervals, counted by the clock that a journal is given."""


class Uncommitted(Struct, kw_only=True, eq=False):
    """Something in the open transaction: a power cut undoes it."""


class Moved(Uncommitted):
    """Blocks of a file lie elsewhere, or it has another size.

    Args:
        size: that it had before.
        blocks: what the disk had in them; b"": nothing.

    """

    file: "File"
    size: int
    blocks: dict[int, bytes]


class Left(Struct):
    """What a power cut leaves of a file: its size, and the blocks that are not as programs read them."""

    size: int
    blocks: dict[int, bytes]


class ContentOf(Protocol):
    """Tells what a file holds now."""

    def read(self, block: int) -> bytes:
        """Return what is in a block."""

    def written(self, begin: int, end: int) -> Iterable[int]:
        """Return the blocks from one to another that are no holes."""


class Ext4Journal:
    """The open transaction, and the files that are to be written back.

    Each call of a program begins with `catch_up`.

    Args:
        clock: in seconds of the cluster's life.
        settle: is given what a power cut can undo no more.

    """

    def __init__(self, clock: Callable[[], float], settle: Callable[[Sequence[Uncommitted]], None]) -> None:
        self.changes: list[Uncommitted] = []
        self.bound = 0
        """How many of the first changes can only be committed together."""
        self.resized: File | None = None
        """Of which the last change has the size from before it: another one need not be noted."""
        self._clock = clock
        self._settle = settle
        self._now = clock()
        self._commit_at = math.inf
        self._due_at = math.inf
        """Nothing is due before; what was due then may have been done."""
        self._joined: set[File] = set()
        """Files of which something is in the transaction."""
        self._dirty: dict[File, float] = {}
        """Files to be written back -> when; the first one comes first."""
        self.failed: set[File] = set()
        """Those with a failed sync."""

    def catch_up(self) -> None:
        """Do what the kernel has done by itself since the last call."""
        now = self._clock()
        while self._due_at <= now:
            file, write_back_at = next(iter(self._dirty.items()), (None, math.inf))
            self._due_at = min(self._commit_at, write_back_at)
            if self._due_at <= now:
                self._now = self._due_at
                if file is None or self._commit_at <= write_back_at:
                    self.commit()
                else:
                    file.write_back()
        self._now = now

    def note(self, change: Uncommitted) -> None:
        """Have a change in the transaction."""
        self.changes.append(change)
        self.resized = None
        if self._commit_at == math.inf:
            self._begin()

    def join(self, file: "File") -> None:
        """Have something of a file in the transaction that nobody looks at after a power cut."""
        self._joined.add(file)
        if self._commit_at == math.inf:
            self._begin()

    def commit(self) -> None:
        """Have on the disk what is in the transaction."""
        for file in self._joined:
            file.committed()
        self._joined.clear()
        settled, self.changes, self.bound, self.resized = self.changes, [], 0, None
        self._commit_at = math.inf
        if settled:
            self._settle(settled)

    def commit_first(self, count: int) -> None:
        """Have the first changes on the disk: it is as if the others had come after a commit."""
        if count:
            for file in self._joined:
                file.write_ordered()
        settled, self.changes = self.changes[:count], self.changes[count:]
        self._settle(settled)

    def sync(self) -> None:
        """Have everything on the disk."""
        for file in list(self._dirty):
            file.write_back()
        self.commit()

    def dirtied(self, file: "File") -> None:
        """Take note that a file has to be written back."""
        self._dirty[file] = at = self._now + WRITE_BACK_S
        self._due_at = min(self._due_at, at)

    def cleaned(self, file: "File") -> None:
        """Take note that a file has nothing more to be written back."""
        self._dirty.pop(file, None)

    def left(self) -> dict["File", Left]:
        """Return what a power cut leaves of each file from which it takes anything."""
        files = {*self._dirty, *self._joined, *self.failed}
        left = {file: Left(file.disk_size, file.stale | file.dirty) for file in files}
        for change in reversed(self.changes):
            if isinstance(change, Moved):
                left[change.file].size = change.size
                left[change.file].blocks |= change.blocks
        return left

    def draw(self, chances: Callable[["File | None"], Random]) -> None:
        """Do by chance what the kernel may have done by itself before the power failed.

        Args:
            chances: returns what decides about a file, or None: about all.

        """
        chance = chances(None)
        if chance.random() < 0.5:
            # 1. It had written the beginnings of some files, and then committed the transaction.
            for file in list(self._dirty):
                file.write_first(chances(file))
            self.commit()
        else:
            # 2. It had committed the transaction earlier, and what came then was in the next one.
            kept = chance.randint(0, len(self.changes))
            self.commit_first(kept if kept >= self.bound else 0)
        # 3. It was writing blocks that have a place when the power failed.
        for file in list(self._dirty):
            file.write_some(chances(file))

    def forget(self) -> None:
        """Know nothing of what was: the power has failed, and all files are as the disk has them."""
        self.changes, self.bound, self.resized = [], 0, None
        self._commit_at = self._due_at = math.inf
        for files in (self._joined, self._dirty, self.failed):
            files.clear()

    def _begin(self) -> None:
        self._commit_at = at = self._now + COMMIT_S
        self._due_at = min(self._due_at, at)


class File:
    """What the disk has of one file. Each method is called before the file itself is changed."""

    def __init__(self, journal: Ext4Journal, held: ContentOf, size: int) -> None:
        self._journal = journal
        self._held = held
        self.size = size
        self.disk_size = size
        """What it is on the disk once the transaction is committed."""
        self.dirty: dict[int, bytes] = {}
        """Blocks to be written back -> what the disk has there; b"": nothing."""
        self.unplaced: set[int] = set()
        """Those of them that nobody finds before a transaction says where they are."""
        self._wants_room: set[int] = set()
        """Those of them for which the disk has yet to find room."""
        self._rooms: list[range] = []
        """Blocks for which `fallocate` has made room."""
        self._filled: set[int] = set()
        """Those of them that hold anything: once read, the others look as if they did."""
        self._ordered: set[int] = set()
        """Blocks that are written back before the transaction is committed."""
        self.stale: dict[int, bytes] = {}
        """What the disk has in blocks whose sync failed: the kernel takes them for written."""
        self._is_joined = self._is_data_joined = False
        """Whether the transaction has anything of it, and anything for which `fdatasync` commits it."""
        self._was_emptied = False
        """Whether it is written back when somebody closes it."""

    @property
    def is_safe(self) -> bool:
        """Whether the disk has all of it."""
        return not (self.dirty or self._is_joined or self.stale)

    @property
    def is_written(self) -> bool:
        """Whether the disk has all that it holds, if not the time of its last change."""
        return not (self.dirty or self._is_data_joined or self.stale)

    # 1. What programs do

    def write(self, at: int, length: int) -> None:
        """Be written there."""
        end = at + length
        blocks = range(at // BLOCK, _blocks(end))
        for block in blocks:
            if block not in self.dirty:
                self._touch(block)
        if at > self.size:
            self._fill_up(at)
        if end > self.size:
            self.size = end
            if blocks[-1] not in self.unplaced:
                self._resize_on_disk(end)
            elif placed := [block for block in blocks if block not in self.unplaced]:
                self._resize_on_disk(max(self.disk_size, (placed[-1] + 1) * BLOCK))
        if not self._is_joined:
            self.join()

    def truncate(self, size: int) -> None:
        """Get another size."""
        if size < self.size:
            self._drop(_blocks(size), _blocks(self.size))
            if size % BLOCK:
                self._order(size // BLOCK)
        elif size > self.size:
            self._fill_up(size)
        self._was_emptied |= size == 0
        self.size = size
        self._resize_on_disk(size)
        self.join()  # where the disk has that size already, `fdatasync` commits nothing for it

    def allocate(self, at: int, length: int, *, keeps_size: bool) -> None:
        """Get room there, with zeros where nothing was."""
        end = at + length
        room = range(at // BLOCK, _blocks(end))
        written = self._held.written(room.start, room.stop)
        self._filled |= {block for block in written if not self._is_prepared(block)}
        self._wants_room.difference_update(room)
        if self._rooms and self._rooms[-1].stop == room.start:
            room = range(self._rooms.pop().start, room.stop)
        self._rooms.append(room)
        if not keeps_size and end > self.disk_size:
            if end > self.size:
                self._fill_up(end)
                self.size = end
            self._resize_on_disk(end)
        self.join(has_data=True)

    def punch(self, at: int, length: int) -> None:
        """Get a hole there."""
        if at >= self.size:
            return
        end = at + length
        if self.disk_size < min(end, self.size):
            self._resize_on_disk(min(end, self.size))
        if end > self.size:
            end = _blocks(self.size) * BLOCK
        for edge in (at, end):
            if edge % BLOCK:
                self._zero(edge // BLOCK)  # Linux 7.3 commits without waiting for that
        self._drop(_blocks(at), end // BLOCK)
        self.join(has_data=True)

    def replace(self) -> None:
        """Take the name of another file: what has no room yet gets it at once, and all is written back."""
        if self._wants_room:
            self.write_back()

    def close(self) -> None:
        """Be closed by somebody: a file that was emptied replaces itself."""
        if self._was_emptied:
            self.replace()
            self._was_emptied = False

    def sync(self, *, only_data: bool = False) -> None:
        """Be synced, and with it the transaction, if that has anything of this file."""
        self.write_back()
        if self._is_data_joined if only_data else self._is_joined:
            self._journal.commit()

    def fail_to_sync(self) -> None:
        """Have the kernel forget that there is something to be written."""
        self.stale |= self.write_back()
        self._journal.failed.add(self)

    def join(self, *, has_data: bool = False) -> None:
        """Have something of it in the transaction, if only a time."""
        self._is_data_joined |= has_data
        if not self._is_joined:
            self._is_joined = True
            self._journal.join(self)

    # 2. What the kernel does

    def write_back(self, blocks: Iterable[int] | None = None) -> dict[int, bytes]:
        """Write back these blocks, or all; return what the disk had there."""
        written = self.dirty if blocks is None else {block: self.dirty[block] for block in blocks}
        self.dirty = {} if blocks is None else {b: old for b, old in self.dirty.items() if b not in written}
        placed = self.unplaced and self.unplaced & written.keys()
        if placed:
            self._journal.note(Moved(file=self, size=self.disk_size, blocks=dict.fromkeys(placed, b"")))
            self.disk_size = max(self.disk_size, min(self.size, (max(placed) + 1) * BLOCK))
            self.unplaced -= placed
            self._wants_room -= placed
            self.join(has_data=True)
        if not self.dirty:
            self._journal.cleaned(self)
        return written

    def write_back_range(self, at: int, length: int) -> None:
        """Write back what was just written there, past the kernel's memory."""
        self.write_back(range(at // BLOCK, _blocks(at + length)))

    def committed(self) -> None:
        """Take note that the transaction is being committed."""
        self._is_joined = self._is_data_joined = False
        if self._ordered:
            self.write_ordered()

    def write_ordered(self) -> None:
        """Write back what the transaction waits for."""
        self.write_back((self._ordered & self.dirty.keys()) - self.unplaced)
        self._ordered.clear()

    def write_first(self, chance: Random) -> None:
        """Write back blocks from the first one on, up to some."""
        blocks = sorted(self.dirty)
        self.write_back(blocks[: chance.randint(0, len(blocks))])

    def write_some(self, chance: Random) -> None:
        """Write back some blocks that have a place, in any order, the last one perhaps in part."""
        share = chance.random()
        written = [b for b in sorted(self.dirty.keys() - self.unplaced) if chance.random() < share]
        if written and chance.random() < 0.5:
            self.tear(written.pop(), SECTOR * chance.randrange(1, BLOCK // SECTOR))
        self.write_back(written)

    def tear(self, block: int, size: int) -> None:
        """Write back the first bytes of a block."""
        new, old = (held.ljust(BLOCK, b"\0") for held in (self._held.read(block), self.dirty[block]))
        self.dirty[block] = new[:size] + old[size:]

    def has_room(self, block: int) -> bool:
        """Whether the disk need find none for this block."""
        if block in self.dirty:
            return block not in self._wants_room
        return self._is_prepared(block) or self._is_written(block)

    # 3. What becomes of blocks

    def _touch(self, block: int) -> None:
        """Take note that a clean block is about to be changed."""
        if block in self.stale:
            held = self.stale.pop(block)
        elif self._rooms and self._is_prepared(block):
            held = b""
            self.unplaced.add(block)
            self._filled.add(block)
        else:
            held = self._held.read(block) if block * BLOCK < self.size else b""
            if not (held and held[0]) and held == _ZEROS[: len(held)] and not self._is_written(block):
                held = b""
                self.unplaced.add(block)
                self._wants_room.add(block)
        if not self.dirty:
            self._journal.dirtied(self)
        self.dirty[block] = held

    def _order(self, block: int) -> None:
        """Have part of a block zeroed: unless it is a hole, the transaction has to wait for it."""
        self._zero(block)
        if block in self.dirty:
            self._ordered.add(block)

    def _zero(self, block: int) -> None:
        """Have part of a block zeroed, unless it is a hole."""
        if block not in self.dirty and self._is_written(block):
            self._touch(block)

    def _fill_up(self, size: int) -> None:
        """Have zeros from the end up to there."""
        for edge in (self.size, size):
            if edge % BLOCK:
                self._order(edge // BLOCK)

    def _drop(self, begin: int, end: int) -> None:
        """Have nothing in these blocks any more."""
        dropped = dict[int, bytes]()
        for block in self._held.written(begin, end):
            held = self.dirty.pop(block, None)
            if block not in self.unplaced:
                held = self.stale.pop(block, held)
                dropped[block] = self._held.read(block) if held is None else held
            if block in self._ordered:  # a commit before this would have written it
                self._journal.bound = len(self._journal.changes) + 1
        if dropped:
            self._journal.note(Moved(file=self, size=self.disk_size, blocks=dropped))
            self._journal.resized = self
        self.unplaced = {block for block in self.unplaced if not begin <= block < end}
        self._wants_room &= self.unplaced
        rooms = [(range(r.start, min(r.stop, begin)), range(max(r.start, end), r.stop)) for r in self._rooms]
        self._rooms = [part for parts in rooms for part in parts if part]
        self._filled = {block for block in self._filled if not begin <= block < end}
        if not self.dirty:
            self._journal.cleaned(self)

    def _resize_on_disk(self, size: int) -> None:
        if size != self.disk_size:
            if self._journal.resized is not self:
                self._journal.note(Moved(file=self, size=self.disk_size, blocks={}))
                self._journal.resized = self
            self.disk_size = size
            self.join(has_data=True)

    def _is_prepared(self, block: int) -> bool:
        return block not in self._filled and any(block in room for room in self._rooms)

    def _is_written(self, block: int) -> bool:
        return not self._is_prepared(block) and block in self._held.written(block, block + 1)


_ZEROS = bytes(BLOCK)


def _blocks(size: int) -> int:
    """Return in how many blocks so many bytes are."""
    return -(-size // BLOCK)
