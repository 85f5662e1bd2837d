"""A model of what ext4 (`data=ordered`) has made durable at any moment. It does no I/O itself.

ext4 has one running *transaction*. Directory entries, file sizes and the mapping of blocks belong to it, and
reach the disk together when it is committed: 5 s after its first change, or earlier by a sync.

File data is *written back* separately: by a sync of the file, or after 30 s. A block that was already mapped
is durable from then on. A new block is durable only once the transaction that maps it has been committed.

A file that replaces another one only *starts* its writeback. Its size joins the running transaction at once,
but a commit does not wait for its data, so the file can be left with zeros.

What survives a power loss in the cases that docs/reference/disk-model.md leaves out:

- A change of a mode, an owner, an extended attribute or a modification time survives as a directory entry
  does.
- An `fsync` of an unchanged file keeps nothing more than before.
- After a file has replaced another, a sync of only the directory leaves the zeros, until the next commit.
- An overwrite with `O_DIRECT` is kept by any sync or commit on the disk. So is unsynced data that has been
  read with `O_DIRECT`, because the kernel writes it back first.
- A file that was truncated and rewritten, and is still open, is empty once anything else has been synced.
- 5 s after a hole was punched, its whole blocks are gone. Partial blocks at the edges may keep their old
  bytes, as on Linux 7.3.
- If a few bytes are appended to a last block that was not full, and then another file is synced, zeros take
  their place.
- Writes to a shared memory mapping reach the disk on `msync`, `munmap` or `sync`, and count as written at
  that point. On a full disk, `msync` fails, whereas ext4 would kill the program with `SIGBUS`.

Otherwise, memory mappings, open deleted files, locks, links and extended attributes behave as on ext4.
"""

import math
from collections.abc import Callable, Iterable, Sequence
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

    file: Ext4File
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
        self.busy_files: dict[Ext4File, None] = {}
        """The writeback of these files has started, in this order."""
        self.direct_files: set[Ext4File] = set()
        """These files may have blocks that O_DIRECT has brought only as far as the drive's cache."""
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

    @property
    def dirty_files(self) -> list[Ext4File]:
        """The files that await writeback, earliest first."""
        return list(self._write_back_at)

    def catch_up(self) -> None:
        """Perform the commits and writebacks that have become due, in order."""
        now = self._clock()
        while self._next_due_at <= now:
            file, write_back_at = next(iter(self._write_back_at.items()), (None, math.inf))
            self._next_due_at = min(self._commit_at, write_back_at)
            if self._next_due_at <= now:
                self._now = self._next_due_at
                if file is None or self._commit_at <= write_back_at:
                    self.complete_writebacks()  # They have had seconds.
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

    def add_file(self, file: Ext4File) -> None:
        """Add a file to the running transaction, for a change that needs no undoing, such as a timestamp."""
        self._files_in_transaction.add(file)
        if self._commit_at == math.inf:
            self._start_transaction()

    def commit(self) -> None:
        """Make the running transaction durable. A writeback that has started completes just too late."""
        self.flush_drive()
        for file in self._files_in_transaction:
            file.on_commit()
        committed = self.changes
        self._clear_transaction()
        self._on_commit(committed)
        self.complete_writebacks()

    def complete_writebacks(self) -> None:
        """Let the drive finish the writebacks that have started."""
        files, self.busy_files = self.busy_files, {}
        for file in files:
            file.complete_write_back()

    def flush_drive(self) -> None:
        """Write out the drive's cache, as every sync does."""
        while self.direct_files:
            self.direct_files.pop().write_ordered_blocks()

    def commit_first(self, count: int) -> None:
        """Make the first changes durable, as if a commit had happened before the others."""
        self.flush_drive()
        for file in self._files_in_transaction:
            file.write_ordered_blocks()
        committed, self.changes = self.changes[:count], self.changes[count:]
        self._on_commit(committed)

    def sync(self) -> None:
        """Make everything durable."""
        for file in self.dirty_files:
            file.write_back()
        self.commit()

    def mark_dirty(self, file: Ext4File) -> None:
        """Schedule the writeback of a file."""
        due_at = self._now + WRITE_BACK_S
        self._write_back_at[file] = due_at
        self._next_due_at = min(self._next_due_at, due_at)

    def mark_clean(self, file: Ext4File) -> None:
        """Cancel the writeback of a file that has no dirty blocks left."""
        self._write_back_at.pop(file, None)

    def durable_states(self) -> dict[Ext4File, DurableState]:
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

    def reset(self) -> None:
        """Forget all pending work, after the files have been rolled back."""
        self._clear_transaction()
        self._next_due_at = math.inf
        self._write_back_at.clear()
        self.failed_files.clear()
        self.busy_files.clear()

    def _start_transaction(self) -> None:
        self._commit_at = self._now + COMMIT_S
        self._next_due_at = min(self._next_due_at, self._commit_at)

    def _clear_transaction(self) -> None:
        self._files_in_transaction.clear()
        self.direct_files.clear()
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
        self.last_long_write = range(0)
        """The bytes of the last write that went beyond one sector, so that a power loss can cut it."""
        self._started: set[int] = set()
        """The dirty blocks whose writeback has started."""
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

    def can_tear(self, block: int) -> bool:
        """Whether a block can reach the disk in part. A new one is mapped only once it is complete."""
        return block in self.dirty and block not in self._unmapped

    def write(self, offset: int, length: int) -> None:
        """Model a write."""
        end = offset + length
        if offset % SECTOR + length > SECTOR:
            self.last_long_write = range(offset, end)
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
        """Model `auto_da_alloc`: a file with delayed blocks starts its writeback when it replaces one."""
        if self._delayed:
            self.start_write_back()

    def start_write_back(self) -> None:
        """Allocate the delayed blocks, which read as zeros until the writeback completes and maps them."""
        if self._delayed:
            self._set_disk_size(max(self.disk_size, min(self.size, (max(self._delayed) + 1) * BLOCK)))
            self._delayed.clear()
            self.join_transaction(affects_data=True)
        self._started = set(self.dirty)
        self._journal.busy_files[self] = None

    def complete_write_back(self) -> None:
        """Write back the blocks for which that has started."""
        self.write_back(self._started)

    def close(self) -> None:
        """Model a close. A file that was truncated to zero and rewritten counts as replacing itself."""
        if self._flush_on_close:
            self.flush_on_replace()
            self._flush_on_close = False

    def sync(self, *, only_data: bool = False) -> None:
        """Model `fsync` or `fdatasync`, which commits the whole transaction if this file is part of it."""
        self.write_back()
        self._journal.flush_drive()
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
        if self._started:
            self._started = self._started - written.keys()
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

    def send_to_drive(self, offset: int, length: int) -> None:
        """Model O_DIRECT: the dirty blocks of the range go to the drive, which caches them until a flush."""
        blocks = self.dirty.keys() & range(offset // BLOCK, _block_count(offset + length))
        if not blocks:
            return
        self._ordered |= blocks - self._unmapped
        self.write_back(blocks & self._unmapped)  # The commit that maps these flushes the drive first.
        self._journal.direct_files.add(self)

    def write_ordered_blocks(self) -> None:
        """Write back the blocks that a commit waits for."""
        self.write_back((self._ordered & self.dirty.keys()) - self._unmapped)
        self._ordered.clear()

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
            if block not in self._unmapped and not self._is_uninitialized(block):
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
        self._started &= self.dirty.keys()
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
