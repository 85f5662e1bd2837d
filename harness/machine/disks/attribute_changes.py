"""An undo log for the modes, owners, extended attributes and times of a simulated disk's inodes."""

import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress

from cutheal.harness.machine.disks.ext4 import Ext4Journal, UncommittedChange
from cutheal.harness.machine.disks.inodes import InodeTable


class AttributeChange(UncommittedChange, kw_only=True, eq=False):
    """A change of an inode's attributes. It holds those from before."""

    node_id: int
    status: os.stat_result
    shown_owner: tuple[int, int] | None
    """Its entry in `InodeTable.owners`."""
    extended: dict[str, bytes]


class AttributeChanges:
    """Saves attributes before they change, so that a power loss can bring them back."""

    def __init__(self, inodes: InodeTable, journal: Ext4Journal) -> None:
        self._inodes = inodes
        self._journal = journal
        self._committed_times_ns: dict[int, tuple[int, int]] = {}
        """The access and modification times of each inode that was modified since the last commit."""

    def referenced_ids(self) -> Iterator[int]:
        """Yield a node ID for each reference that this log holds."""
        yield from self._committed_times_ns
        yield from (change.node_id for change in self._journal.changes if isinstance(change, AttributeChange))

    def save_times(self, node_id: int) -> None:
        """Call this before an inode is modified."""
        if node_id not in self._committed_times_ns:
            status = os.fstat(self._inodes[node_id].fd)
            self._committed_times_ns[node_id] = status.st_atime_ns, status.st_mtime_ns
            self._inodes.acquire(node_id)

    def save(self, node_id: int) -> None:
        """Call this before a request sets attributes of an inode."""
        inode = self._inodes[node_id]
        change = AttributeChange(
            node_id=node_id,
            status=os.fstat(inode.fd),
            shown_owner=self._inodes.owners.get(node_id),
            extended=read_extended(inode.path),
        )
        self._inodes.acquire(node_id)
        self._journal.record(change)

    def undo(self, newest_first: Sequence[AttributeChange]) -> list[int]:
        """Undo changes, and restore the committed times. Return the node IDs whose attributes differed."""
        oldest = {change.node_id: change for change in newest_first}
        changed = [node_id for node_id, change in oldest.items() if self._restore(change)]
        for node_id, times_ns in self._committed_times_ns.items():
            os.utime(self._inodes[node_id].path, ns=times_ns)
            self._inodes.close_excess_fds()
        return changed

    def discard(self, changes: Sequence[AttributeChange]) -> None:
        """Give up the ability to undo changes, and to restore any time."""
        node_ids = [*self._committed_times_ns, *(change.node_id for change in changes)]
        self._committed_times_ns = {}
        for node_id in node_ids:
            self._inodes.release(node_id)

    def _restore(self, change: AttributeChange) -> bool:
        self._inodes.close_excess_fds()
        path, old, owners = self._inodes[change.node_id].path, change.status, self._inodes.owners
        now, extended = os.stat(path), read_extended(path)  # noqa: PTH116 - the path is a string
        has_changed = owners.pop(change.node_id, None) != change.shown_owner or extended != change.extended
        if change.shown_owner:
            owners[change.node_id] = change.shown_owner
        if has_other_owner := (now.st_uid, now.st_gid) != (old.st_uid, old.st_gid):
            os.chown(path, old.st_uid, old.st_gid)
        for name in extended.keys() - change.extended.keys():
            os.removexattr(path, name)  # type: ignore[attr-defined, unused-ignore]
        for name, value in change.extended.items() - extended.items():
            os.setxattr(path, name, value)  # type: ignore[attr-defined, unused-ignore]
        if not stat.S_ISLNK(old.st_mode):
            os.chmod(path, stat.S_IMODE(old.st_mode))  # noqa: PTH101 - the path is a string
        return has_changed or has_other_owner or now.st_mode != old.st_mode


def read_extended(path: str) -> dict[str, bytes]:
    """Return the extended attributes of a file. There are none if its file system lacks them."""
    with suppress(OSError):
        return {name: os.getxattr(path, name) for name in os.listxattr(path)}  # type: ignore[attr-defined, unused-ignore]
    return {}
