"""Serves READDIR, which the kernel sends repeatedly, each time with the offset at which to continue.

A name keeps its offset for as long as it exists. So a program that removes files while it lists a directory
never skips any of the others.
"""

import os
import stat
from itertools import count
from typing import NamedTuple

from cutheal.harness.machine.disks.fuse_protocol import pack_dirent
from cutheal.harness.machine.disks.inodes import ROOT, InodeTable


class _ListedEntry(NamedTuple):
    offset: int
    dirent: bytes


class DirectoryListings:
    """The most recent listing of each directory of one mount."""

    def __init__(self, inodes: InodeTable) -> None:
        self._inodes = inodes
        self._listings: dict[int, dict[str, _ListedEntry]] = {}
        """Each listing is in the order of its offsets."""
        self._offsets = count(1)

    def read(self, node_id: int, after_offset: int, size_max: int) -> bytes:
        """Return as many of the following entries as fit. Offset 0 starts a new listing."""
        if after_offset == 0:
            self._refresh(node_id)
        reply = bytearray()
        for offset, dirent in self._listings.get(node_id, {}).values():
            if offset > after_offset:
                if len(reply) + len(dirent) > size_max:
                    break
                reply += dirent
        return bytes(reply)

    def forget(self, node_id: int) -> None:
        """Drop the listing of a directory that the kernel no longer refers to."""
        self._listings.pop(node_id, None)

    def _refresh(self, node_id: int) -> None:
        directory = self._inodes[node_id]
        status = os.fstat(directory.fd)
        parent_status = status if node_id == ROOT else os.stat("..", dir_fd=directory.fd)
        present = {".": (status.st_ino, stat.S_IFDIR), "..": (parent_status.st_ino, stat.S_IFDIR)}
        with os.scandir(directory.path) as entries:
            present |= {entry.name: (entry.inode(), _file_type(entry)) for entry in entries}
        previous = self._listings.get(node_id, {})
        offsets = {name: listed.offset for name, listed in previous.items() if name in present}
        offsets |= {name: next(self._offsets) for name in present if name not in offsets}
        # Every entry is packed again, because an old name may refer to another file by now.
        self._listings[node_id] = {
            name: _ListedEntry(offset, pack_dirent(name, *present[name], offset))
            for name, offset in offsets.items()
        }


def _file_type(entry: os.DirEntry[str]) -> int:
    """Return the file type bits of a directory entry, without a `stat` call for the common types."""
    if entry.is_file(follow_symlinks=False):
        return stat.S_IFREG
    if entry.is_dir(follow_symlinks=False):
        return stat.S_IFDIR
    return stat.S_IFMT(entry.stat(follow_symlinks=False).st_mode)
