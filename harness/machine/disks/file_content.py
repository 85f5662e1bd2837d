"""The content of a file on a simulated disk: its backing file, and the ext4 model that follows it."""

import errno
import os
from collections.abc import Callable, Iterator
from ctypes import c_long

from msgspec import Struct

from cutheal.harness.machine.disks.ext4 import BLOCK, DurableState, Ext4File, Ext4Journal
from cutheal.harness.machine.kernel import linux

CLOSED = -1
"""Stands for a file descriptor that is not open."""

FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE, FALLOC_FL_ZERO_RANGE = 1, 2, 16


class FileLoss(Struct, frozen=True, kw_only=True):
    """What one file lost in a power loss.

    Args:
        writes: The number of writes since the file was last completely on the disk.
        written_bytes: The total size of those writes.
        blocks: The number of 4,096-byte blocks that were rolled back.
        blocks_kept: The number of unsynced blocks that the seed let survive.

    Example:
        assert node.lose_power().files["wal"].writes == 1
    """

    writes: int
    written_bytes: int
    blocks: int
    blocks_kept: int


class FileContent:
    """Applies each change to the model first, which saves the old blocks, and then to the backing file.

    Args:
        open_backing_file: Returns a file descriptor. It is called on first use, and again after a close.
    """

    def __init__(self, open_backing_file: Callable[[], int], journal: Ext4Journal, size: int) -> None:
        self._open_backing_file = open_backing_file
        self._journal = journal
        self.fd = CLOSED
        self.model = Ext4File(journal, self, size)
        # These count the writes since the last sync, and those that failed syncs have discarded.
        self._writes = self._written_bytes = 0
        self._discarded_writes = self._discarded_bytes = 0

    @property
    def unsynced_writes(self) -> int:
        """The number of writes that have not reached the disk."""
        return 0 if self.model.is_data_durable else self._writes + self._discarded_writes

    def open_fd(self) -> int:
        """Return the descriptor of the backing file, and open it if necessary. Raises OSError."""
        if self.fd == CLOSED:
            self.fd = self._open_backing_file()
        return self.fd

    def write(self, data: bytes | memoryview, offset: int) -> int:
        """Write data, and return the number of bytes written."""
        self._before_change()
        self._writes += 1
        self._written_bytes += len(data)
        self.model.write(offset, len(data))
        return os.pwrite(self.open_fd(), data, offset)

    def truncate(self, size: int) -> None:
        """Shorten the file, or extend it with zeros."""
        self._before_change()
        self.model.truncate(size)
        os.ftruncate(self.open_fd(), size)

    def allocate(self, offset: int, length: int, mode: int) -> None:
        """Allocate or deallocate a range, as `fallocate` does."""
        self._before_change()
        if mode & (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE):
            self.model.punch_hole(offset, length)
        if not mode & FALLOC_FL_PUNCH_HOLE:
            self.model.allocate(offset, length, keeps_size=bool(mode & FALLOC_FL_KEEP_SIZE))
        self._fallocate(offset, length, mode)

    def needs_space(self, offset: int, length: int) -> bool:
        """Whether writing this range would allocate a block."""
        blocks = range(offset // BLOCK, (offset + length - 1) // BLOCK + 1)
        return not all(self.model.is_allocated(block) for block in blocks)

    def sync(self, *, only_data: bool) -> None:
        """Make the file durable, as `fsync` does, or `fdatasync` with `only_data`."""
        self.model.sync(only_data=only_data)
        self._writes = self._written_bytes = 0

    def fail_to_sync(self) -> None:
        """Discard the writes since the last sync. They remain readable until the next power loss."""
        self.model.fail_to_sync()
        self._discarded_writes += self._writes
        self._discarded_bytes += self._written_bytes
        self._writes = self._written_bytes = 0

    def roll_back(self, durable: DurableState, blocks_kept: int) -> FileLoss | None:
        """Restore the backing file to its durable state. Return the loss, or None if nothing changed."""
        has_changed = durable.size != self._size()
        for block, old_data in durable.blocks.items():
            visible_bytes = min(BLOCK, durable.size - block * BLOCK)
            if visible_bytes > 0:
                has_changed |= self._restore_block(block, old_data, visible_bytes)
        os.ftruncate(self.fd, durable.size)
        loss = FileLoss(
            writes=self._writes + self._discarded_writes,
            written_bytes=self._written_bytes + self._discarded_bytes,
            blocks=len(durable.blocks),
            blocks_kept=blocks_kept,
        )
        self._discarded_writes = self._discarded_bytes = 0
        self.model = Ext4File(self._journal, self, durable.size)
        return loss if has_changed else None

    def read_block(self, block: int) -> bytes:
        """Return the current data of a block."""
        return os.pread(self.open_fd(), BLOCK, block * BLOCK)

    def data_blocks(self, start: int, stop: int) -> Iterator[int]:
        """Yield the blocks of `range(start, stop)` that are not holes."""
        offset, end = start * BLOCK, stop * BLOCK
        while offset < end:
            try:
                data_start = os.lseek(self.open_fd(), offset, os.SEEK_DATA)
            except OSError as error:
                if error.errno == errno.ENXIO:  # no data follows
                    return
                raise
            offset = min(end, os.lseek(self.fd, data_start, os.SEEK_HOLE))
            yield from range(data_start // BLOCK, (offset + BLOCK - 1) // BLOCK)

    def _size(self) -> int:
        return os.lseek(self.open_fd(), 0, os.SEEK_END)

    def _before_change(self) -> None:
        """Reread the size of a file that is durable, because the test may have changed the backing file."""
        if self.model.is_data_durable:
            self._writes = self._written_bytes = 0
            self.model.size = self.model.disk_size = self._size()

    def _restore_block(self, block: int, old_data: bytes, visible_bytes: int) -> bool:
        """Write back old data, or a hole if it is empty. Return whether the visible part has changed."""
        old_block = old_data.ljust(BLOCK, b"\0")
        current_block = self.read_block(block).ljust(BLOCK, b"\0")
        if old_data:
            os.pwrite(self.fd, old_block, block * BLOCK)
        else:
            self._fallocate(block * BLOCK, BLOCK, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE)
        return current_block[:visible_bytes] != old_block[:visible_bytes]

    def _fallocate(self, offset: int, length: int, mode: int) -> None:
        linux.call("fallocate", "allocating space", self.open_fd(), mode, c_long(offset), c_long(length))
