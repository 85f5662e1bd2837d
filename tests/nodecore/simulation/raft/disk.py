"""A simulated file system with a page cache, torn writes, and the way Linux handles a failed sync."""

import errno
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

PAGE_BYTES = 4096
SECTOR_BYTES = 512
BACKGROUND_WRITEBACK_RATE = 0.05
"""The probability that the kernel writes a page back right after it was changed."""


class Crash(BaseException):
    """The process dies here. No handler in the code under test catches this."""


@dataclass(slots=True)
class Inode:
    cached: bytearray = field(default_factory=bytearray)
    """What a read returns."""
    durable: bytearray = field(default_factory=bytearray)
    """What survives a power loss."""
    dirty_pages: set[int] = field(default_factory=set)

    def write_back(self, offset: int, size_bytes: int) -> None:
        data = self.cached[offset : offset + size_bytes]
        if data:
            _grow(self.durable, offset)
            self.durable[offset : offset + len(data)] = data

    def evict_clean_pages(self) -> None:
        """Read all clean pages from the disk again. This reveals the data that a failed sync has lost."""
        for offset in range(0, len(self.cached), PAGE_BYTES):
            if offset // PAGE_BYTES not in self.dirty_pages:
                end = min(offset + PAGE_BYTES, len(self.cached))
                self.cached[offset:end] = self.durable[offset:end].ljust(end - offset, b"\0")


class SimulatedDisk:
    """One directory that implements the storage's `FileSystem` interface.

    A power loss keeps any subset of the unsynced sectors, and any prefix of the unsynced directory changes.
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.is_full = False
        self.failing_syncs = 0
        """The number of upcoming syncs that fail."""
        self.syncs_until_failure = 0
        """The number of syncs that still succeed before those."""
        self.operations_until_crash: int | None = None
        """If set, this many more operations succeed, and the next one raises `Crash`."""
        self.before_operation: Callable[[str], None] = lambda _name: None
        self._names: dict[str, Inode] = {}
        self._directory_versions = [dict(self._names)]
        """The last synced version of the directory, followed by the version after each later change."""

    def read(self, path: Path) -> bytes | None:
        inode = self._names.get(path.name)
        return None if inode is None else bytes(inode.cached)

    def open(self, path: Path) -> SimulatedFile:
        self.begin_operation("open")
        return SimulatedFile(self, self._names[path.name])

    def create(self, path: Path) -> SimulatedFile:
        self.begin_operation("create")
        inode = self._names[path.name] = Inode()
        self._directory_versions.append(dict(self._names))
        return SimulatedFile(self, inode)

    def rename(self, source: Path, target: Path) -> None:
        self.begin_operation("rename")
        self._names[target.name] = self._names.pop(source.name)
        self._directory_versions.append(dict(self._names))

    def remove(self, path: Path) -> None:
        if path.name in self._names:
            self.begin_operation("remove")
            del self._names[path.name]
            self._directory_versions.append(dict(self._names))

    def make_directory(self, path: Path) -> None:
        """Do nothing, because the only directory always exists."""

    def sync_directory(self, _path: Path) -> None:
        self.begin_operation("sync_directory")
        if self.take_sync_failure():
            raise OSError(errno.EIO, "Input/output error")
        del self._directory_versions[:-1]

    def begin_operation(self, name: str) -> None:
        self.before_operation(name)
        if self.operations_until_crash == 0:
            raise Crash
        if self.operations_until_crash is not None:
            self.operations_until_crash -= 1

    def take_sync_failure(self) -> bool:
        if self.failing_syncs == 0:
            return False
        if self.syncs_until_failure > 0:
            self.syncs_until_failure -= 1
            return False
        self.failing_syncs -= 1
        return True

    def evict_clean_pages(self) -> None:
        for inode in self._names.values():
            inode.evict_clean_pages()

    def after_power_loss(self) -> SimulatedDisk:
        """Return a new disk with what a power loss at this moment could leave behind."""
        survivor = SimulatedDisk(self.rng)
        survival_rate = self.rng.choice((0.0, 0.5, 0.5, 1.0))
        for name, inode in self.rng.choice(self._directory_versions).items():
            copy = Inode(inode.cached, bytearray(inode.durable))
            for page in sorted(inode.dirty_pages):
                for offset in range(page * PAGE_BYTES, (page + 1) * PAGE_BYTES, SECTOR_BYTES):
                    if self.rng.random() < survival_rate:
                        copy.write_back(offset, SECTOR_BYTES)
            copy.cached = bytearray(copy.durable)
            survivor._names[name] = copy
        survivor._directory_versions = [dict(survivor._names)]
        return survivor

    def lose_power(self) -> None:
        survivor = self.after_power_loss()
        self._names, self._directory_versions = survivor._names, survivor._directory_versions


class SimulatedFile:
    """An open file that implements the storage's `File` interface."""

    def __init__(self, disk: SimulatedDisk, inode: Inode) -> None:
        self._disk = disk
        self._inode = inode

    def write_at(self, offset: int, data: bytes) -> None:
        if offset == 0:
            self._disk.begin_operation("write at start")
        else:
            overwrites = any(self._inode.cached[offset : offset + 8])
            self._disk.begin_operation("overwrite" if overwrites else "append")
        self._extend(offset + len(data))
        inode = self._inode
        end = offset + len(data)
        inode.cached[offset:end] = data
        pages = range(offset // PAGE_BYTES, (end - 1) // PAGE_BYTES + 1)
        inode.dirty_pages.update(pages)
        if self._disk.rng.random() < BACKGROUND_WRITEBACK_RATE:
            page = self._disk.rng.choice(pages)
            inode.write_back(page * PAGE_BYTES, PAGE_BYTES)
            inode.dirty_pages.discard(page)

    def allocate(self, offset: int, size_bytes: int) -> None:
        self._disk.begin_operation("allocate")
        self._extend(offset + size_bytes)

    def sync(self) -> None:
        self._disk.begin_operation("sync")
        inode = self._inode
        fails = self._disk.take_sync_failure()
        for page in sorted(inode.dirty_pages):
            if not fails or self._disk.rng.random() < 0.25:
                inode.write_back(page * PAGE_BYTES, PAGE_BYTES)
        # Linux marks the pages clean even if writing them failed, so no later sync retries them.
        inode.dirty_pages.clear()
        if fails:
            raise OSError(errno.EIO, "Input/output error")
        _grow(inode.durable, len(inode.cached))

    def close(self) -> None:
        """Do nothing, because closing a file does not sync it."""

    def _extend(self, size_bytes: int) -> None:
        if size_bytes > len(self._inode.cached) and self._disk.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        _grow(self._inode.cached, size_bytes)


def _grow(data: bytearray, size_bytes: int) -> None:
    if len(data) < size_bytes:
        data.extend(bytes(size_bytes - len(data)))
