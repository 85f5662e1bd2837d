"""Translates file owners between a mount, which may be in another user namespace, and the backing files."""

import os

from cutheal.harness.machine.disks.inodes import InodeTable

UNCHANGED = -1
"""As for `chown`, this uid or gid leaves the current one in place."""


class FileOwners:
    """Shows the files of the disk's process as belonging to the user who has mounted the disk.

    Args:
        mount_owner: The uid and gid of that user, as seen through the mount.
    """

    def __init__(self, inodes: InodeTable, mount_owner: tuple[int, int]) -> None:
        self._inodes = inodes
        self._mount_owner = mount_owner
        self._server_uid, self._server_gid = os.geteuid(), os.getegid()

    def of(self, node_id: int, status: os.stat_result) -> tuple[int, int]:
        """Return the uid and gid to report for a backing file with this status."""
        if recorded := self._inodes.owners.get(node_id):
            return recorded
        mount_uid, mount_gid = self._mount_owner
        uid = mount_uid if status.st_uid == self._server_uid else status.st_uid
        gid = mount_gid if status.st_gid == self._server_gid else status.st_gid
        return uid, gid

    def set_for_new_file(self, node_id: int, uid: int, gid: int) -> None:
        """Make the creator of a file its owner."""
        if (uid, gid) != self._mount_owner:
            self.change(node_id, uid, gid)
        else:
            self._inodes.owners.pop(node_id, None)  # a deleted file may have had the same inode number

    def change(self, node_id: int, uid: int, gid: int) -> None:
        """Change the owner of a file. An unprivileged process cannot do that, and only records it."""
        if self._server_uid == 0:
            mount_uid, mount_gid = self._mount_owner
            backing_uid = self._server_uid if uid == mount_uid else uid
            backing_gid = self._server_gid if gid == mount_gid else gid
            os.chown(self._inodes[node_id].path, backing_uid, backing_gid)
        else:
            old_uid, old_gid = self._inodes.owners.get(node_id, self._mount_owner)
            new_uid = old_uid if uid == UNCHANGED else uid
            new_gid = old_gid if gid == UNCHANGED else gid
            self._inodes.owners[node_id] = new_uid, new_gid
