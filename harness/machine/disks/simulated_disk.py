"""The state of one simulated disk: its files, its journal and its active faults."""

import errno
import os
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from threading import Event, Lock
from typing import TYPE_CHECKING, NoReturn

from msgspec import Struct, field

from cutheal.harness.machine.disks import power_states
from cutheal.harness.machine.disks.attribute_changes import AttributeChange, AttributeChanges
from cutheal.harness.machine.disks.ext4 import BLOCK, Ext4File, Ext4Journal, UncommittedChange
from cutheal.harness.machine.disks.file_content import FileContent, FileLoss
from cutheal.harness.machine.disks.inodes import DirectoryEntry, InodeTable
from cutheal.harness.machine.disks.name_changes import NameChange, NameChanges

if TYPE_CHECKING:
    from cutheal.harness.machine.disks.recording.recorder import Recorder


class IoFault(Struct, eq=False):
    """An active fault that delays or fails system calls."""

    delay_ms: float
    is_once: bool = False
    """Whether it ends with the first call that it affects."""
    affected_calls: int = 0
    healed: Event = field(default_factory=Event)


class Rollback(Struct, kw_only=True):
    """What a power loss has changed.

    Args:
        files: The loss of each file, by path.
        names: The kind and the paths of each directory change that was undone.
        attributes: The paths whose mode, owner or extended attributes were restored.
        stale_entries: The directory entries that the kernel must drop from its cache.
        stale_inodes: The node IDs whose pages and attributes the kernel must drop from its cache.
    """

    files: dict[str, FileLoss]
    names: list[tuple[str, ...]]
    attributes: list[str]
    stale_entries: list[DirectoryEntry]
    stale_inodes: list[int]


class SimulatedDisk:
    """A backing directory, together with a model of which of its changes are durable.

    Callers must hold `lock`, unless a method says otherwise.

    Args:
        trash: An empty directory on the same file system, for removed files.
        clock: Returns the time in seconds by which the kernel's periodic commits and writebacks are due.
    """

    def __init__(self, backing: Path, trash: Path, clock: Callable[[], float]) -> None:
        self.lock = Lock()
        self.journal = Ext4Journal(clock, self._on_commit)
        self.inodes = InodeTable(backing, trash, self.journal)
        self.names = NameChanges(self.inodes, self.journal)
        self.attributes = AttributeChanges(self.inodes, self.journal)
        self.recorder: Recorder | None = None
        """While a recording is in progress, every request is executed through this."""
        self.writes = 0
        self.syncs = 0
        self.full_faults: list[IoFault] = []
        self.slow_faults: list[IoFault] = []
        self._fsync_faults: list[IoFault] = []
        self.faults = {"full": self.full_faults, "slow": self.slow_faults, "fsync": self._fsync_faults}
        self.sync_blocker: IoFault | None = None
        """When a power loss begins, this `slow` fault blocks all syncs until the node has been killed."""
        self._is_powered_off = False
        """Whether syncs fail. This holds from the end of `sync_blocker` until the rollback."""

    def catch_up(self) -> None:
        """Do the background work that has become due. Every file operation starts with this call."""
        if self.sync_blocker is None and not self._is_powered_off:
            self.journal.catch_up()
        self.inodes.close_excess_fds()

    def write(self, node_id: int, data: memoryview, offset: int, open_flags: int) -> int:
        """Write to a file, and return the number of bytes written. Raises OSError."""
        content = self.inodes.content(node_id)
        if self.full_faults and content.needs_space(offset, len(data)):
            self.fail_if_full()
        self.writes += 1
        written = content.write(data, offset)
        if open_flags & os.O_DSYNC:  # O_SYNC includes this bit
            self.sync(node_id, only_data=open_flags & os.O_SYNC != os.O_SYNC)
        elif open_flags & os.O_DIRECT:  # type: ignore[attr-defined, unused-ignore]
            content.model.send_to_drive(offset, written)
        return written

    def fitting_bytes(self, node_id: int, offset: int, size: int, open_flags: int) -> int:
        """Return the size to which a full disk shortens a write. ext4 first fills the file's last block."""
        rest, content = -offset % BLOCK, self.inodes.content(node_id)
        is_direct = open_flags & os.O_DIRECT  # type: ignore[attr-defined, unused-ignore]
        if (
            rest
            and not is_direct
            and content.needs_space(offset, size)
            and not content.needs_space(offset, 1)
        ):
            _count_call(self.full_faults)
            return rest
        return size

    def sync(self, node_id: int, *, only_data: bool) -> None:
        """Sync a file or directory. Raises OSError."""
        self.syncs += 1
        content = self.inodes.content(node_id) if self.inodes.is_regular_file(node_id) else None
        if self._is_powered_off or self._fsync_faults:
            self._fail_sync([content] if content else [])
        if content is not None:
            content.sync(only_data=only_data)
        else:
            self.journal.commit()

    def sync_all(self) -> None:
        """Make everything durable, as `sync()` does. Raises OSError."""
        self.syncs += 1
        self.catch_up()
        if self._is_powered_off or self._fsync_faults:
            self._fail_sync(self._contents().values())
        self.journal.sync()

    def unsynced_writes(self) -> dict[str, int]:
        """Return the number of writes that are not durable, for each file that has any."""
        unsynced = {}
        for node_id, content in self._contents().items():
            path = self.inodes.relative_path(node_id)
            if path and content.unsynced_writes:
                unsynced[path] = content.unsynced_writes
        return unsynced

    def fail_if_full(self) -> None:
        """Raise ENOSPC if the disk is full."""
        if self.full_faults:
            _count_call(self.full_faults)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def wait_if_slow(self) -> None:
        """Wait for the delay of each `slow` fault, or until it is healed. Do not hold the lock."""
        faults = list(self.slow_faults)
        _count_call(faults)
        for fault in faults:
            fault.healed.wait(fault.delay_ms / 1000)

    def fail_blocked_syncs(self) -> None:
        """End `sync_blocker`, because a process cannot exit during a FUSE call. Do not hold the lock."""
        with self.lock:
            blocker, self.sync_blocker = self.sync_blocker, None
            if blocker is None:
                return
            self._is_powered_off = True
            self.slow_faults.remove(blocker)
        blocker.healed.set()

    def undo_references(self) -> Counter[int]:
        """Count the references to each inode that exist only so that a power loss can undo a change."""
        names = _only(NameChange, self.journal.changes)
        named_ids = (node_id for change in names for node_id in change.referenced_ids())
        return Counter([*self.attributes.referenced_ids(), *named_ids])

    def keep(self, state: power_states.PowerState) -> None:
        """Make a part of the unsynced work durable, as ext4 may have done just before a power loss."""
        node_ids = self.node_ids()
        power_states.keep(state, self.journal, lambda model: self.inodes.relative_path(node_ids[model]))

    def node_ids(self) -> dict[Ext4File, int]:
        """Return the node ID for the model of each regular file."""
        return {content.model: node_id for node_id, content in self._contents().items()}

    def lose_power(self, seed: int | None) -> Rollback:
        """Roll back everything that is not durable. With a seed, a random part of it survives."""
        self.catch_up()
        self._is_powered_off = False
        files, stale_inodes = self._roll_back_contents(seed)
        undone = self.journal.changes[::-1]
        name_changes, attribute_changes = _only(NameChange, undone), _only(AttributeChange, undone)
        stale_entries = [entry for change in name_changes for entry in change.entries]
        for entry in stale_entries:
            self.attributes.save_times(entry.parent)
        stale_inodes += self.attributes.referenced_ids()
        self.journal.reset()
        names = self.names.undo(name_changes)
        attributes = list(
            filter(None, map(self.inodes.relative_path, self.attributes.undo(attribute_changes)))
        )
        self.attributes.discard(attribute_changes)
        self.inodes.forget_durable()
        return Rollback(
            files=files,
            names=names,
            attributes=attributes,
            stale_entries=stale_entries,
            stale_inodes=stale_inodes,
        )

    def _roll_back_contents(self, seed: int | None) -> tuple[dict[str, FileLoss], list[int]]:
        """Return the losses by path, and the node IDs of all files that have changed."""
        node_ids = self.node_ids()
        without_seed = self.journal.durable_states()
        if seed is not None:
            self.keep(seed)
        losses: dict[str, FileLoss] = {}
        changed: list[int] = []
        for model, durable in self.journal.durable_states().items():
            node_id = node_ids[model]
            blocks_kept = len(without_seed[model].blocks) - len(durable.blocks)
            self.attributes.save_times(node_id)  # The rollback itself must not count as a modification.
            loss = self.inodes.content(node_id).roll_back(durable, blocks_kept)
            if loss:
                changed.append(node_id)
                path = self.inodes.relative_path(node_id)
                if path is not None and (loss.blocks or loss.writes):
                    losses[path] = loss
            self.inodes.close_excess_fds()
        return losses, changed

    def _contents(self) -> dict[int, FileContent]:
        return {node_id: inode.content for node_id, inode in self.inodes if inode.content}

    def _fail_sync(self, contents: Iterable[FileContent]) -> NoReturn:
        if self._fsync_faults:
            _count_call(self._fsync_faults)
            for content in contents:
                content.fail_to_sync()
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    def _on_commit(self, changes: Sequence[UncommittedChange]) -> None:
        self.attributes.discard(_only(AttributeChange, changes))
        self.names.discard(_only(NameChange, changes))
        self.inodes.forget_durable()


def _only[Change: UncommittedChange](
    kind: type[Change], changes: Iterable[UncommittedChange]
) -> list[Change]:
    return [change for change in changes if isinstance(change, kind)]


def _count_call(faults: list[IoFault]) -> None:
    for fault in faults:
        fault.affected_calls += 1
    faults[:] = [fault for fault in faults if not fault.is_once]
