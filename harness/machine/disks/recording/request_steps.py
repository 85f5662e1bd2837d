"""Says which step a FUSE request is."""

import os

from cutheal.harness.machine.disks import fuse_protocol as fuse
from cutheal.harness.machine.disks.ext4 import BLOCK, SECTOR
from cutheal.harness.machine.disks.fuse_protocol import Fattr, Opcode, Request, SetattrIn
from cutheal.harness.machine.disks.inodes import InodeTable
from cutheal.harness.machine.disks.recording.steps import Action

_FILE_ACTIONS: dict[int, Action] = {
    Opcode.WRITE: Action.WRITE,
    Opcode.FSYNC: Action.SYNC,
    Opcode.FSYNCDIR: Action.SYNC,
    Opcode.FALLOCATE: Action.ALLOCATE,
    Opcode.SETATTR: Action.SET_ATTRIBUTES,
    Opcode.SETXATTR: Action.SET_ATTRIBUTES,
    Opcode.REMOVEXATTR: Action.SET_ATTRIBUTES,
}
_NAME_ACTIONS: dict[int, tuple[Action, int]] = {
    Opcode.CREATE: (Action.CREATE, fuse.CREATE_IN.size),
    Opcode.MKDIR: (Action.CREATE, fuse.MKDIR_IN.size),
    Opcode.MKNOD: (Action.CREATE, fuse.MKNOD_IN.size),
    Opcode.LINK: (Action.CREATE, fuse.LINK_IN.size),
    Opcode.SYMLINK: (Action.CREATE, 0),
    Opcode.UNLINK: (Action.REMOVE, 0),
    Opcode.RMDIR: (Action.REMOVE, 0),
    Opcode.RENAME: (Action.RENAME, fuse.RENAME_IN.size),
    Opcode.RENAME2: (Action.RENAME, fuse.RENAME2_IN.size),
}
"""Each action comes with the offset of the names in the body of its request."""

STEP_OPCODES = frozenset({*_FILE_ACTIONS, *_NAME_ACTIONS})

NAMELESS = "(a temporary file)"
"""Stands for the path of a file that has never had a name during the recording."""


class StepNames:
    """Describes requests. A file that is still open after its removal keeps the path that it had."""

    def __init__(self, inodes: InodeTable) -> None:
        self._inodes = inodes
        self._last_paths: dict[int, str] = {}
        for node_id, inode in inodes:
            if inode.content is not None and inode.reopen_at is None:
                self.path_of(node_id)

    def path_of(self, node_id: int) -> str:
        """Return the path of an inode, and remember it for the time after its removal."""
        if path := self._inodes.relative_path(node_id):
            self._last_paths[node_id] = path
        return self._last_paths.get(node_id, NAMELESS)

    def note_entry(self, node_id: int) -> None:
        """Learn the path of an inode that the kernel has found or created, which may reuse a node ID."""
        self._last_paths.pop(node_id, None)
        self.path_of(node_id)

    def will_truncate(self, request: Request) -> bool:
        """Return whether a request that has not been executed yet makes a file shorter. Raises OSError."""
        if request.opcode != Opcode.SETATTR:
            return False
        new = SetattrIn(*fuse.SETATTR_IN.unpack_from(request.body))
        return bool(new.valid & Fattr.SIZE) and new.size < self._inodes.content(request.node_id).model.size

    def step_of(self, request: Request, *, has_truncated: bool) -> tuple[Action, tuple[str, ...]]:
        """Return the action and the paths of a request that has one of `STEP_OPCODES`."""
        path = self.path_of(request.node_id)
        if has_truncated:
            return Action.TRUNCATE, (path,)
        if request.opcode in _FILE_ACTIONS:
            return _file_action(request), (path,)
        action, offset = _NAME_ACTIONS[request.opcode]
        names = request.names(offset)
        source = os.path.normpath(f"{path}/{names[0]}")
        if action is not Action.RENAME:
            return action, (source,)
        (new_parent,) = fuse.RENAME_IN.unpack_from(request.body)
        return action, (source, os.path.normpath(f"{self.path_of(new_parent)}/{names[1]}"))


def crossed_unit(request: Request) -> int:
    """Return the `Step.crossed_unit` of a request."""
    if request.opcode != Opcode.WRITE:
        return 0
    offset, size, _ = fuse.WRITE_IN.unpack_from(request.body)
    return next((unit for unit in (BLOCK, SECTOR) if offset % unit + size > unit), 0)


def _file_action(request: Request) -> Action:
    if request.opcode == Opcode.WRITE:
        (flags,) = fuse.WRITE_FLAGS_IN.unpack_from(request.body)
        return Action.WRITE_MAPPED if flags & fuse.WRITE_CACHE else Action.WRITE
    if request.opcode == Opcode.SETATTR:
        new = SetattrIn(*fuse.SETATTR_IN.unpack_from(request.body))
        return Action.RESIZE if new.valid & Fattr.SIZE else Action.SET_ATTRIBUTES
    return _FILE_ACTIONS[request.opcode]
