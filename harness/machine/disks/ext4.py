"""A model of what ext4 (`data=ordered`) has made durable at any moment. It does no I/O itself.

ext4 has one running *transaction*. Directory entries, file sizes and the mapping of blocks belong to it, and
reach the disk together when it is committed: 5 s after its first change, or earlier by a sync.

File data is *written back* separately: by a sync of the file, after 30 s, or at once when the file replaces
another one. A block that was already mapped is durable from then on. A new block is durable only once the
transaction that maps it has been committed.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Protocol

from msgspec import Struct

BLOCK, SECTOR = 4096, 512
"""A drive writes a sector either completely or not at all."""

COMMIT_S, WRITE_BACK_S = 5.0, 30.0
"""These are the kernel's default intervals. The journal's clock measures them."""

OldBlocks = dict[int, bytes]
"""The data that the disk has for some blocks of a file, by block number. A hole is `b""`."""

_ZEROS = bytes(BLOCK)


class UncommittedChange(Struct, kw_only=True, eq=False):
    """A change in the running transaction, which a power loss undoes."""


class ExtentChange(UncommittedChange):
    """A change to a file's size or to the mapping of its blocks. It holds the size and blocks from before."""

    file: "Ext4File"
    size: int
    blocks: OldBlocks


class DurableState(Struct):
    """What a power loss leaves of a file: its size, and the blocks that differ from what programs read."""

    size: int
    blocks: OldBlocks


class Allocation(Struct, frozen=True):
    """What the model knows about a file that neither its content nor a sync reveals. See `Ext4File`."""

    preallocated: tuple[range, ...]
    initialized: frozenset[int]
    flush_on_close: bool


class BlockReader(Protocol):
    """Gives the model access to the current content of a file."""

    def read_block(self, block: int) -> bytes:
        """Return the data of a block."""

    def data_blocks(self, start: int, stop: int) -> Iterable[int]:
        """Return the blocks of `range(start, stop)` that are not holes."""


class Ext4Journal:
    """The running transaction, and the files that await writeback.

    There is no timer. Instead, every file operation starts by calling `catch_up`.

    Args:
        clock: Returns the cluster's time in seconds.
        on_commit: Receives the changes that a power loss can no longer undo.
    """

    def __init__(
        self, clock: Callable[[], float], on_commit: Callable[[Sequence[UncommittedChange]], None]
    ) -> None:
        self.changes: list[UncommittedChange] = []
        self.atomic_prefix = 0
        """This many of the first changes can only be committed together."""
        self.last_resized: Ext4File | None = None
        """The last change already holds this file's old size, so resizing it again needs no new record."""
        self.failed_files: set[Ext4File] = set()
        """A sync of these files has failed."""
        self._clock = clock
        self._on_commit = on_commit
        self._now = clock()
        self._commit_at = math.inf
        self._next_due_at = math.inf
        """No background work is due before this time. The work that was due then may be done already."""
        self._files_in_transaction: set[Ext4File] = set()
        self._write_back_at: dict[Ext4File, float] = {}
        """When each dirty file is written back, earliest first."""

    @property
    def now(self) -> float:
        """The time of the last `catch_up`."""
        return self._now

    @property
    def is_idle(self) -> bool:
        """Whether everything is durable, so that a new journal would behave like this one."""
        return not (self.changes or self._files_in_transaction or self._write_back_at or self.failed_files)

    def catch_up(self) -> None:
        """Perform the commits and writebacks that have become due, in order."""
        now = self._clock()
        while self._next_due_at <= now:
            file, write_back_at = next(iter(self._write_back_at.items()), (None, math.inf))
            self._next_due_at = min(self._commit_at, write_back_at)
            if self._next_due_at <= now:
                self._now = self._next_due_at
                if file is None or self._commit_at <= write_back_at:
                    self.commit()
                else:
                    file.write_back()
        self._now = now

    def record(self, change: UncommittedChange) -> None:
        """Add a change to the running transaction."""
        self.changes.append(change)
        self.last_resized = None
        if self._commit_at == math.inf:
            self._start_transaction()

    def add_file(self, file: "Ext4File") -> None:
        """Add a file to the running transaction, for a change that needs no undoing, such as a timestamp."""
        self._files_in_transaction.add(file)
        if self._commit_at == math.inf:
            self._start_transaction()

    def commit(self) -> None:
        """Make the running transaction durable."""
        for file in self._files_in_transaction:
            file.on_commit()
        committed = self.changes
        self._clear_transaction()
        if committed:
            self._on_commit(committed)

    def commit_first(self, count: int) -> None:
        """Make the first changes durable, as if a commit had happened before the others."""
        if count:
            for file in self._files_in_transaction:
                file.write_ordered_blocks()
        committed, self.changes = self.changes[:count], self.changes[count:]
        self._on_commit(committed)

    def sync(self) -> None:
        """Make everything durable."""
        for file in list(self._write_back_at):
            file.write_back()
        self.commit()

    def mark_dirty(self, file: "Ext4File") -> None:
        """Schedule the writeback of a file."""
        due_at = self._now + WRITE_BACK_S
        self._write_back_at[file] = due_at
        self._next_due_at = min(self._next_due_at, due_at)

    def mark_clean(self, file: "Ext4File") -> None:
        """Cancel the writeback of a file that has no dirty blocks left."""
        self._write_back_at.pop(file, None)

    def durable_states(self) -> dict["Ext4File", DurableState]:
        """Return what a power loss would leave of each file that it could affect."""
        # A file whose stale blocks were all written again is safe, and its inode may be gone already.
        stale_files = (file for file in self.failed_files if file.stale)
        files = {*self._write_back_at, *self._files_in_transaction, *stale_files}
        states = {file: DurableState(file.disk_size, file.stale | file.dirty) for file in files}
        for change in reversed(self.changes):
            if isinstance(change, ExtentChange):
                states[change.file].size = change.size
                states[change.file].blocks |= change.blocks
        return states

    def write_at_random(self, random: Random, random_for_file: Callable[["Ext4File"], Random]) -> None:
        """Perform a random part of the work that the kernel could have done before a power loss."""
        if random.random() < 0.5:
            # The kernel wrote back the beginning of each file, and then committed the transaction.
            for file in list(self._write_back_at):
                file.write_back_random_prefix(random_for_file(file))
            self.commit()
        else:
            # The kernel committed earlier, and the later changes were in the next transaction.
            committed = random.randint(0, len(self.changes))
            self.commit_first(committed if committed >= self.atomic_prefix else 0)
        # In either case, it was writing back mapped blocks when the power failed.
        for file in list(self._write_back_at):
            file.write_back_random_blocks(random_for_file(file))

    def reset(self) -> None:
        """Forget all pending work, after the files have been rolled back."""
        self._clear_transaction()
        self._next_due_at = math.inf
        self._write_back_at.clear()
        self.failed_files.clear()

    def _start_transaction(self) -> None:
        self._commit_at = self._now + COMMIT_S
        self._next_due_at = min(self._next_due_at, self._commit_at)

    def _clear_transaction(self) -> None:
        self._files_in_transaction.clear()
        self.changes = []
        self.atomic_prefix = 0
        self.last_resized = None
        self._commit_at = math.inf


class Ext4File:
    """The model of one regular file. Each operation must be reported before the real file is changed."""

    def __init__(self, journal: Ext4Journal, reader: BlockReader, size: int) -> None:
        self._journal = journal
        self._reader = reader
        self.size = size
        self.disk_size = size
        """The size on the disk once the running transaction is committed (ext4's `i_disksize`)."""
        self.dirty: OldBlocks = {}
        """The blocks that await writeback."""
        self.stale: OldBlocks = {}
        """The blocks whose sync has failed. The kernel considers them clean, but the disk has old data."""
        self._unmapped: set[int] = set()
        """The dirty blocks that are unreachable on the disk until a transaction maps them."""
        self._delayed: set[int] = set()
        """The unmapped blocks for which no space has been allocated yet (delayed allocation)."""
        self._preallocated: list[range] = []
        """The blocks that `fallocate` has allocated."""
        self._initialized: set[int] = set()
        """The preallocated blocks that hold data. SEEK_DATA also reports the others, once they were read."""
        self._ordered: set[int] = set()
        """The blocks that must be written back before the transaction is committed."""
        self._is_in_transaction = False
        self._is_data_in_transaction = False
        """Whether the transaction has a change for which `fdatasync` must commit it, such as the size."""
        self._flush_on_close = False

    @property
    def is_durable(self) -> bool:
        """Whether the file's data and all of its metadata are on the disk."""
        return not (self.dirty or self._is_in_transaction or self.stale)

    @property
    def is_data_durable(self) -> bool:
        """Whether the file's data is on the disk, although its timestamps may not be."""
        return not (self.dirty or self._is_data_in_transaction or self.stale)

    def allocation(self) -> Allocation:
        """Return what the model of a copy of this file needs, in order to behave like this one."""
        return Allocation(tuple(self._preallocated), frozenset(self._initialized), self._flush_on_close)

    def adopt_allocation(self, allocation: Allocation) -> None:
        """Take over the `allocation` of the file that this one is a copy of."""
        self._preallocated = list(allocation.preallocated)
        self._initialized = set(allocation.initialized)
        self._flush_on_close = allocation.flush_on_close

    def is_allocated(self, block: int) -> bool:
        """Whether a block can be written without allocating space."""
        if block in self.dirty:
            return block not in self._delayed
        return self._is_uninitialized(block) or self._has_data(block)

    def write(self, offset: int, length: int) -> None:
        """Model a write."""
        end = offset + length
        blocks = range(offset // BLOCK, _block_count(end))
        for block in blocks:
            if block not in self.dirty:
                self._make_dirty(block)
        if offset > self.size:
            self._zero_up_to(offset)
        if end > self.size:
            self.size = end
            # The size on the disk covers only mapped blocks. The rest follows at writeback.
            if blocks[-1] not in self._unmapped:
                self._set_disk_size(end)
            elif mapped := [block for block in blocks if block not in self._unmapped]:
                self._set_disk_size(max(self.disk_size, (mapped[-1] + 1) * BLOCK))
        if not self._is_in_transaction:
            self.join_transaction()

    def truncate(self, size: int) -> None:
        """Model a change of the size."""
        if size < self.size:
            self._free_blocks(_block_count(size), _block_count(self.size))
            if size % BLOCK:
                self._zero_before_commit(size // BLOCK)
        elif size > self.size:
            self._zero_up_to(size)
        self._flush_on_close |= size == 0
        self.size = size
        self._set_disk_size(size)
        self.join_transaction()  # if the size on the disk is unchanged, `fdatasync` does not commit for this

    def allocate(self, offset: int, length: int, *, keeps_size: bool) -> None:
        """Model `fallocate`."""
        end = offset + length
        extent = range(offset // BLOCK, _block_count(end))
        with_data = self._reader.data_blocks(extent.start, extent.stop)
        self._initialized |= {block for block in with_data if not self._is_uninitialized(block)}
        self._delayed.difference_update(extent)
        if self._preallocated and self._preallocated[-1].stop == extent.start:
            extent = range(self._preallocated.pop().start, extent.stop)
        self._preallocated.append(extent)
        if not keeps_size and end > self.disk_size:
            if end > self.size:
                self._zero_up_to(end)
                self.size = end
            self._set_disk_size(end)
        self.join_transaction(affects_data=True)

    def punch_hole(self, offset: int, length: int) -> None:
        """Model `fallocate` with FALLOC_FL_PUNCH_HOLE."""
        if offset >= self.size:
            return
        end = offset + length
        if self.disk_size < min(end, self.size):
            self._set_disk_size(min(end, self.size))
        if end > self.size:
            end = _block_count(self.size) * BLOCK
        for edge in (offset, end):
            if edge % BLOCK:
                self._zero_part_of(edge // BLOCK)  # Linux 7.3 commits without waiting for this block
        self._free_blocks(_block_count(offset), end // BLOCK)
        self.join_transaction(affects_data=True)

    def flush_on_replace(self) -> None:
        """Model `auto_da_alloc`: a file with delayed blocks is written back when it replaces another one."""
        if self._delayed:
            self.write_back()

    def close(self) -> None:
        """Model a close. A file that was truncated to zero and rewritten counts as replacing itself."""
        if self._flush_on_close:
            self.flush_on_replace()
            self._flush_on_close = False

    def sync(self, *, only_data: bool = False) -> None:
        """Model `fsync` or `fdatasync`, which commits the whole transaction if this file is part of it."""
        self.write_back()
        needs_commit = self._is_data_in_transaction if only_data else self._is_in_transaction
        if needs_commit:
            self._journal.commit()

    def fail_to_sync(self) -> None:
        """Model a failed sync, after which the kernel marks the blocks clean without having written them."""
        self.stale |= self.write_back()
        self._journal.failed_files.add(self)

    def join_transaction(self, *, affects_data: bool = False) -> None:
        """Add this file to the running transaction."""
        self._is_data_in_transaction |= affects_data
        if not self._is_in_transaction:
            self._is_in_transaction = True
            self._journal.add_file(self)

    def on_commit(self) -> None:
        """Prepare for the commit of the running transaction."""
        self._is_in_transaction = self._is_data_in_transaction = False
        if self._ordered:
            self.write_ordered_blocks()

    def write_back(self, blocks: Iterable[int] | None = None) -> OldBlocks:
        """Write back these blocks, or all dirty ones. Return the data that the disk had there before."""
        if blocks is None:
            written, self.dirty = self.dirty, {}
        else:
            written = {block: self.dirty[block] for block in blocks}
            self.dirty = {block: old for block, old in self.dirty.items() if block not in written}
        if self._unmapped and (mapped := self._unmapped & written.keys()):
            holes = dict.fromkeys(mapped, b"")
            self._journal.record(ExtentChange(file=self, size=self.disk_size, blocks=holes))
            self.disk_size = max(self.disk_size, min(self.size, (max(mapped) + 1) * BLOCK))
            self._unmapped -= mapped
            self._delayed -= mapped
            self.join_transaction(affects_data=True)
        if not self.dirty:
            self._journal.mark_clean(self)
        return written

    def write_back_range(self, offset: int, length: int) -> None:
        """Write back a range that was just written with O_DIRECT."""
        self.write_back(range(offset // BLOCK, _block_count(offset + length)))

    def write_ordered_blocks(self) -> None:
        """Write back the blocks that a commit waits for."""
        self.write_back((self._ordered & self.dirty.keys()) - self._unmapped)
        self._ordered.clear()

    def write_back_random_prefix(self, random: Random) -> None:
        """Write back the dirty blocks in ascending order, up to a random one."""
        blocks = sorted(self.dirty)
        self.write_back(blocks[: random.randint(0, len(blocks))])

    def write_back_random_blocks(self, random: Random) -> None:
        """Write back a random subset of the mapped dirty blocks. The last of them may be torn."""
        probability = random.random()
        candidates = sorted(self.dirty.keys() - self._unmapped)
        chosen = [block for block in candidates if random.random() < probability]
        if chosen and random.random() < 0.5:
            self.tear(chosen.pop(), SECTOR * random.randrange(1, BLOCK // SECTOR))
        self.write_back(chosen)

    def tear(self, block: int, written_bytes: int) -> None:
        """Model a torn write, in which only the first bytes of a block reach the disk."""
        new = self._reader.read_block(block).ljust(BLOCK, b"\0")
        old = self.dirty[block].ljust(BLOCK, b"\0")
        self.dirty[block] = new[:written_bytes] + old[written_bytes:]

    def _make_dirty(self, block: int) -> None:
        """Save the disk's data of a clean block that is about to change."""
        if block in self.stale:
            old = self.stale.pop(block)
        elif self._preallocated and self._is_uninitialized(block):
            old = b""
            self._unmapped.add(block)
            self._initialized.add(block)
        else:
            old = self._reader.read_block(block) if block * BLOCK < self.size else b""
            # Only a block of zeros can be a hole. The checks go from the cheapest to the most expensive.
            starts_with_data = old and old[0]
            if not starts_with_data and old == _ZEROS[: len(old)] and not self._has_data(block):
                old = b""
                self._unmapped.add(block)
                self._delayed.add(block)
        if not self.dirty:
            self._journal.mark_dirty(self)
        self.dirty[block] = old

    def _zero_part_of(self, block: int) -> None:
        """Model zeroing a part of a block, which has no effect on a hole."""
        if block not in self.dirty and self._has_data(block):
            self._make_dirty(block)

    def _zero_before_commit(self, block: int) -> None:
        """Model zeroing a part of a block, and make the commit wait for that block."""
        self._zero_part_of(block)
        if block in self.dirty:
            self._ordered.add(block)

    def _zero_up_to(self, size: int) -> None:
        """Model extending the file with zeros, which touches the partial blocks at both ends of the gap."""
        for edge in (self.size, size):
            if edge % BLOCK:
                self._zero_before_commit(edge // BLOCK)

    def _free_blocks(self, start: int, stop: int) -> None:
        """Turn the blocks of `range(start, stop)` into a hole."""
        freed: OldBlocks = {}
        for block in self._reader.data_blocks(start, stop):
            old = self.dirty.pop(block, None)
            if block not in self._unmapped:
                old = self.stale.pop(block, old)
                freed[block] = self._reader.read_block(block) if old is None else old
            if block in self._ordered:  # a commit before this change would have written the block
                self._journal.atomic_prefix = len(self._journal.changes) + 1
        if freed:
            self._journal.record(ExtentChange(file=self, size=self.disk_size, blocks=freed))
            self._journal.last_resized = self
        self._unmapped = {block for block in self._unmapped if not start <= block < stop}
        self._initialized = {block for block in self._initialized if not start <= block < stop}
        self._delayed &= self._unmapped
        self._preallocated = _without(self._preallocated, start, stop)
        if not self.dirty:
            self._journal.mark_clean(self)

    def _set_disk_size(self, size: int) -> None:
        if size != self.disk_size:
            if self._journal.last_resized is not self:
                self._journal.record(ExtentChange(file=self, size=self.disk_size, blocks={}))
                self._journal.last_resized = self
            self.disk_size = size
            self.join_transaction(affects_data=True)

    def _is_uninitialized(self, block: int) -> bool:
        """Whether a block is preallocated and has never been written."""
        return block not in self._initialized and any(block in extent for extent in self._preallocated)

    def _has_data(self, block: int) -> bool:
        return not self._is_uninitialized(block) and block in self._reader.data_blocks(block, block + 1)


def _without(extents: Iterable[range], start: int, stop: int) -> list[range]:
    """Return the parts of these extents that lie outside `range(start, stop)`."""
    parts = []
    for extent in extents:
        before = range(extent.start, min(extent.stop, start))
        after = range(max(extent.start, stop), extent.stop)
        parts += [part for part in (before, after) if part]
    return parts


def _block_count(size: int) -> int:
    """Return the number of blocks that hold this many bytes."""
    return (size + BLOCK - 1) // BLOCK
