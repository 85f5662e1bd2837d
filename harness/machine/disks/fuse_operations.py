"""The FUSE request handlers of a simulated disk, which pass each operation through to the backing directory.

File locks, permission checks and the page cache are left to the kernel.
"""

import errno
import os
import stat
import time
from collections import Counter
from collections.abc import Callable

from msgspec import structs

from cutheal.harness.machine.disks import fuse_protocol as fuse
from cutheal.harness.machine.disks.directory_listings import DirectoryListings
from cutheal.harness.machine.disks.file_content import FALLOC_FL_PUNCH_HOLE
from cutheal.harness.machine.disks.file_owners import UNCHANGED, FileOwners
from cutheal.harness.machine.disks.fuse_protocol import (
    NO_REPLY_OPCODES,
    SECOND_NS,
    Fattr,
    Opcode,
    Request,
    SetattrIn,
)
from cutheal.harness.machine.disks.inodes import DirectoryEntry
from cutheal.harness.machine.disks.name_changes import RENAME_EXCHANGE, RENAME_NOREPLACE
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk

Handler = Callable[[Request], bytes | None]

_CAPABILITY_XATTR = b"security.capability"
"""The kernel asks for this before a write. No file has it, since a `nosuid` mount would ignore it anyway."""


class FuseOperations:
    """Handles the requests of one mount. The handler of an opcode has its name: `_lookup` for LOOKUP.

    Args:
        mount_owner: The uid and gid of the user who has mounted the disk.
    """

    def __init__(self, disk: SimulatedDisk, mount_owner: tuple[int, int]) -> None:
        self._disk = disk
        self._inodes = disk.inodes
        self._mount_owner = mount_owner
        self._owners = FileOwners(disk.inodes, mount_owner)
        self._listings = DirectoryListings(disk.inodes)
        self._lookup_counts = Counter[int]()
        """The number of references that the kernel has to each inode through this mount."""
        self._handlers: dict[int, Handler] = {
            opcode.value: getattr(self, f"_{opcode.name.lower()}")
            for opcode in Opcode
            if opcode not in NO_REPLY_OPCODES
        }

    def handle(self, request: Request) -> bytes:
        """Execute a request, and return the body of the reply. Raises OSError."""
        handler = self._handlers.get(request.opcode)
        if handler is None:  # the kernel then falls back to something else, and does not ask again
            raise _os_error(errno.ENOSYS)
        with self._disk.lock:
            self._disk.catch_up()
            for node_id in request.modified_ids():
                self._disk.attributes.save_times(node_id)
            if request.opcode == Opcode.WRITE and self._disk.full_faults:
                request = self._shortened(request)  # A recording has to get only what is written.
            if self._disk.recorder is not None:
                return self._disk.recorder.execute(handler, request, self._mount_owner)
            return handler(request) or b""

    def forget(self, node_id: int, count: int) -> None:
        """Drop references that the kernel has given up."""
        with self._disk.lock:
            self._lookup_counts[node_id] -= count
            if not self._lookup_counts[node_id]:
                del self._lookup_counts[node_id]
                self._listings.forget(node_id)
            self._inodes.release(node_id, count)
            if self._disk.recorder is not None:
                self._disk.recorder.note_forgotten(node_id, count)

    def forget_all(self) -> None:
        """Drop all references of a mount that has ended."""
        for node_id, count in list(self._lookup_counts.items()):
            self.forget(node_id, count)

    def _shortened(self, write: Request) -> Request:
        offset, size, open_flags = fuse.WRITE_IN.unpack_from(write.body)
        size = self._disk.fitting_bytes(write.node_id, offset, size, open_flags)
        data = write.body[fuse.WRITE_IN.size : fuse.WRITE_IN.size + size]
        return structs.replace(write, body=memoryview(fuse.WRITE_IN.pack(offset, size, open_flags) + data))

    def _init(self, request: Request) -> bytes:
        return fuse.init_reply(request.body)

    def _destroy(self, _: Request) -> None:
        """Do nothing. The session cleans up when reading from /dev/fuse fails."""

    def _open(self, _: Request) -> bytes:
        return fuse.OPEN_REPLY

    def _release(self, request: Request) -> None:
        self._inodes.content(request.node_id).model.close()

    def _read(self, request: Request) -> bytes:
        offset, size, _ = fuse.READ_IN.unpack_from(request.body)
        content = self._inodes.content(request.node_id)
        if request.is_direct_read():
            content.model.send_to_drive(offset, size)
        return os.pread(content.open_fd(), size, offset)

    def _write(self, request: Request) -> bytes:
        offset, size, open_flags = fuse.WRITE_IN.unpack_from(request.body)
        data = request.body[fuse.WRITE_IN.size : fuse.WRITE_IN.size + size]
        return fuse.WRITE_OUT.pack(self._disk.write(request.node_id, data, offset, open_flags))

    def _fsync(self, request: Request) -> None:
        (is_fdatasync,) = fuse.FSYNC_IN.unpack_from(request.body)
        self._disk.sync(request.node_id, only_data=bool(is_fdatasync))

    _fsyncdir = _fsync

    def _fallocate(self, request: Request) -> None:
        offset, length, mode = fuse.FALLOCATE_IN.unpack_from(request.body)
        content = self._inodes.content(request.node_id)
        if self._disk.full_faults and not mode & FALLOC_FL_PUNCH_HOLE and content.needs_space(offset, length):
            self._disk.fail_if_full()
        content.allocate(offset, length, mode)

    def _lseek(self, request: Request) -> bytes:
        offset, whence = fuse.LSEEK_IN.unpack_from(request.body)
        fd = self._inodes.content(request.node_id).open_fd()
        return fuse.LSEEK_OUT.pack(os.lseek(fd, offset, whence))

    def _lookup(self, request: Request) -> bytes:
        (name,) = request.names()
        try:
            return self._entry_reply(self._inodes.lookup(request.node_id, name))
        except FileNotFoundError:
            return fuse.NEGATIVE_ENTRY_REPLY

    def _symlink(self, request: Request) -> bytes:
        name, target = request.names()
        os.symlink(target, name, dir_fd=self._fd(request))
        return self._created(request, name, self._inodes.lookup(request.node_id, name))

    def _mknod(self, request: Request) -> bytes:
        mode, device = fuse.MKNOD_IN.unpack_from(request.body)
        (name,) = request.names(fuse.MKNOD_IN.size)
        os.mknod(name, mode, device, dir_fd=self._fd(request))
        return self._created(request, name, self._inodes.lookup(request.node_id, name))

    def _mkdir(self, request: Request) -> bytes:
        self._disk.fail_if_full()
        (mode,) = fuse.MKDIR_IN.unpack_from(request.body)
        (name,) = request.names(fuse.MKDIR_IN.size)
        os.mkdir(name, mode, dir_fd=self._fd(request))
        return self._created(request, name, self._inodes.lookup(request.node_id, name))

    def _create(self, request: Request) -> bytes:
        flags, mode = fuse.CREATE_IN.unpack_from(request.body)
        (name,) = request.names(fuse.CREATE_IN.size)
        backing_flags = os.O_RDWR | os.O_CREAT | (flags & os.O_EXCL)
        fd = os.open(name, backing_flags, stat.S_IMODE(mode), dir_fd=self._fd(request))
        return self._created(request, name, self._inodes.add_created(fd)) + fuse.OPEN_REPLY

    def _tmpfile(self, request: Request) -> bytes:
        _, mode = fuse.CREATE_IN.unpack_from(request.body)
        fd = os.open(self._path(request), os.O_RDWR | os.O_TMPFILE, stat.S_IMODE(mode))  # type: ignore[attr-defined, unused-ignore]
        node_id = self._inodes.add_created(fd)
        self._owners.set_for_new_file(node_id, request.uid, request.gid)
        return self._entry_reply(node_id) + fuse.OPEN_REPLY

    def _link(self, request: Request) -> bytes:
        (node_id,) = fuse.LINK_IN.unpack_from(request.body)
        (name,) = request.names(fuse.LINK_IN.size)
        os.link(self._inodes[node_id].path, name, dst_dir_fd=self._fd(request), follow_symlinks=True)
        self._disk.names.record_created(DirectoryEntry(request.node_id, name), node_id)
        return self._entry_reply(node_id)

    def _unlink(self, request: Request) -> None:
        (name,) = request.names()
        self._disk.names.remove(DirectoryEntry(request.node_id, name))

    _rmdir = _unlink

    def _rename(self, request: Request) -> None:
        (new_parent,) = fuse.RENAME_IN.unpack_from(request.body)
        source, target = request.names(fuse.RENAME_IN.size)
        self._disk.names.rename(DirectoryEntry(request.node_id, source), DirectoryEntry(new_parent, target))

    def _rename2(self, request: Request) -> None:
        new_parent, flags = fuse.RENAME2_IN.unpack_from(request.body)
        if flags not in (0, RENAME_NOREPLACE, RENAME_EXCHANGE):
            raise _os_error(errno.EINVAL)
        source, target = request.names(fuse.RENAME2_IN.size)
        self._disk.names.rename(
            DirectoryEntry(request.node_id, source), DirectoryEntry(new_parent, target), flags
        )

    def _readlink(self, request: Request) -> bytes:
        return os.fsencode(os.readlink("", dir_fd=self._fd(request)))

    def _readdir(self, request: Request) -> bytes:
        offset, size, _ = fuse.READ_IN.unpack_from(request.body)
        return self._listings.read(request.node_id, offset, size)

    def _getattr(self, request: Request) -> bytes:
        return fuse.attr_reply(self._attr(request.node_id))

    def _setattr(self, request: Request) -> bytes:
        new = SetattrIn(*fuse.SETATTR_IN.unpack_from(request.body))
        if new.valid & Fattr.SIZE:
            self._inodes.content(request.node_id).truncate(new.size)
        if new.valid & (Fattr.MODE | Fattr.UID | Fattr.GID) or not new.valid & Fattr.SIZE:
            self._disk.attributes.save(request.node_id)
        if new.valid & Fattr.MODE:
            os.chmod(self._path(request), stat.S_IMODE(new.mode))  # noqa: PTH101 - the path is a string
        if new.valid & (Fattr.UID | Fattr.GID):
            uid = new.uid if new.valid & Fattr.UID else UNCHANGED
            gid = new.gid if new.valid & Fattr.GID else UNCHANGED
            self._owners.change(request.node_id, uid, gid)
        if new.valid & (Fattr.ATIME | Fattr.MTIME):
            os.utime(self._path(request), ns=_new_times_ns(new, os.fstat(self._fd(request))))
        self._inodes.mark_metadata_changed(request.node_id)
        return self._getattr(request)

    def _setxattr(self, request: Request) -> None:
        size, flags = fuse.SETXATTR_IN.unpack_from(request.body)
        name, _, value = bytes(request.body[fuse.SETXATTR_IN.size :]).partition(b"\0")
        if name == _CAPABILITY_XATTR:
            raise _os_error(errno.EOPNOTSUPP)
        self._disk.attributes.save(request.node_id)
        os.setxattr(self._path(request), name, value[:size], flags)  # type: ignore[attr-defined, unused-ignore]
        self._inodes.mark_metadata_changed(request.node_id)

    def _getxattr(self, request: Request) -> bytes:
        name = request.body[fuse.GETXATTR_IN.size : -1].tobytes()
        if name == _CAPABILITY_XATTR:
            raise _os_error(errno.ENODATA)
        return _xattr_reply(request, os.getxattr(self._path(request), name))  # type: ignore[attr-defined, unused-ignore]

    def _listxattr(self, request: Request) -> bytes:
        names = os.listxattr(self._path(request))  # type: ignore[attr-defined, unused-ignore]
        return _xattr_reply(request, b"".join(os.fsencode(name) + b"\0" for name in names))

    def _removexattr(self, request: Request) -> None:
        (name,) = request.names()
        self._disk.attributes.save(request.node_id)
        os.removexattr(self._path(request), name)  # type: ignore[attr-defined, unused-ignore]
        self._inodes.mark_metadata_changed(request.node_id)

    def _statfs(self, request: Request) -> bytes:
        status = os.statvfs(self._path(request))
        is_full = bool(self._disk.full_faults)
        return fuse.STATFS_OUT.pack(
            status.f_blocks,
            0 if is_full else status.f_bfree,
            0 if is_full else status.f_bavail,
            status.f_files,
            status.f_ffree,
            status.f_bsize,
            status.f_namemax,
            status.f_frsize,
        )

    def _fd(self, request: Request) -> int:
        return self._inodes[request.node_id].fd

    def _path(self, request: Request) -> str:
        return self._inodes[request.node_id].path

    def _attr(self, node_id: int) -> bytes:
        inode = self._inodes[node_id]
        status = os.fstat(inode.fd)
        uid, gid = self._owners.of(node_id, status)
        return fuse.pack_attr(status, status.st_nlink - inode.links_in_trash, uid, gid)

    def _entry_reply(self, node_id: int) -> bytes:
        """Return a reply that gives the kernel a reference to an inode, until it sends FORGET."""
        self._inodes.acquire(node_id)
        self._lookup_counts[node_id] += 1
        return fuse.entry_reply(node_id, self._attr(node_id))

    def _created(self, request: Request, name: str, node_id: int) -> bytes:
        """Record a new inode in the request's directory, and return the reply."""
        self._owners.set_for_new_file(node_id, request.uid, request.gid)
        self._disk.names.record_created(DirectoryEntry(request.node_id, name), node_id)
        return self._entry_reply(node_id)


def _new_times_ns(new: SetattrIn, current: os.stat_result) -> tuple[int, int]:
    """Return the access and modification times that a file has after a SETATTR."""
    now_ns = time.time_ns()
    atime_ns, mtime_ns = current.st_atime_ns, current.st_mtime_ns
    if new.valid & Fattr.ATIME:
        atime_ns = now_ns if new.valid & Fattr.ATIME_NOW else new.atime_s * SECOND_NS + new.atime_ns
    if new.valid & Fattr.MTIME:
        mtime_ns = now_ns if new.valid & Fattr.MTIME_NOW else new.mtime_s * SECOND_NS + new.mtime_ns
    return atime_ns, mtime_ns


def _xattr_reply(request: Request, value: bytes) -> bytes:
    """Return a value, or only its size if the caller has passed no buffer."""
    (buffer_size,) = fuse.GETXATTR_IN.unpack_from(request.body)
    if not buffer_size:
        return fuse.GETXATTR_OUT.pack(len(value))
    if len(value) > buffer_size:
        raise _os_error(errno.ERANGE)
    return value


def _os_error(code: int) -> OSError:
    return OSError(code, os.strerror(code))
