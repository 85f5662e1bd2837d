"""The parts of the FUSE wire protocol that a simulated disk uses, named as in `linux/fuse.h`, version 7.31.

cutheal speaks the protocol itself because the Python bindings need libfuse, which users would have to
install. Also, one process mounts the disk here and another one serves it.
"""

import os
import stat
import struct
from enum import IntEnum

from msgspec import Struct

MAJOR_VERSION, MINOR_VERSION = 7, 31
MAX_WRITE_BYTES = 1 << 20
PAGE_BYTES = 4096
SECOND_NS = 10**9

CACHE_FOREVER_S = 1 << 30
"""The kernel may cache entries and attributes until it is notified of a change."""


class Opcode(IntEnum):
    """The requests that a disk handles."""

    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    SETXATTR = 21
    GETXATTR = 22
    LISTXATTR = 23
    REMOVEXATTR = 24
    INIT = 26
    READDIR = 28
    FSYNCDIR = 30
    CREATE = 35
    INTERRUPT = 36
    DESTROY = 38
    BATCH_FORGET = 42
    FALLOCATE = 43
    RENAME2 = 45
    LSEEK = 46
    TMPFILE = 51


NO_REPLY_OPCODES = frozenset({Opcode.FORGET.value, Opcode.BATCH_FORGET.value, Opcode.INTERRUPT.value})
CREATING_OPCODES = frozenset({Opcode.CREATE, Opcode.TMPFILE, Opcode.MKDIR, Opcode.MKNOD, Opcode.SYMLINK})
"""The replies to these begin with the node ID of a new inode."""
_RENAMING_OPCODES = frozenset({Opcode.RENAME, Opcode.RENAME2})
_MODIFYING_OPCODES = CREATING_OPCODES | {
    *(Opcode.WRITE, Opcode.FALLOCATE, Opcode.SETATTR),
    *(Opcode.LINK, Opcode.UNLINK, Opcode.RMDIR),
}
NOTIFY_INVAL_INODE, NOTIFY_INVAL_ENTRY = 2, 3

WRITE_CACHE = 1
"""The bit of `write_flags` with which the kernel writes back the pages of a shared mapping."""


class Fattr(IntEnum):
    """The bits that say which fields of a SETATTR request are valid."""

    MODE = 1 << 0
    UID = 1 << 1
    GID = 1 << 2
    SIZE = 1 << 3
    ATIME = 1 << 4
    MTIME = 1 << 5
    ATIME_NOW = 1 << 7
    MTIME_NOW = 1 << 8


_ASYNC_READ, _BIG_WRITES, _PARALLEL_DIROPS = 1 << 0, 1 << 5, 1 << 18
_MAX_PAGES, _CACHE_SYMLINKS = 1 << 22, 1 << 23
_HANDLE_KILLPRIV_V2 = 1 << 28
"""This saves a request before each write. A disk is mounted `nosuid`, so there are no privileges to clear."""
_INIT_FLAGS = (
    _ASYNC_READ | _BIG_WRITES | _PARALLEL_DIROPS | _MAX_PAGES | _CACHE_SYMLINKS | _HANDLE_KILLPRIV_V2
)
_MAX_BACKGROUND, _CONGESTION_THRESHOLD, _TIME_GRANULARITY_NS = 64, 48, 1
_FOPEN_KEEP_CACHE = 1 << 1

# Each layout skips the fields that a disk does not use. The comments name the others.
IN_HEADER = struct.Struct("<4xI2Q2I8x")  # opcode, unique, nodeid, uid, gid
OUT_HEADER = struct.Struct("<IiQ")  # len, error, unique
READ_IN = struct.Struct("<8xQI12xI4x")  # offset, size, flags
WRITE_IN = struct.Struct("<8xQI12xI4x")  # offset, size, flags
WRITE_FLAGS_IN = struct.Struct("<20xI")  # write_flags
WRITE_OUT = struct.Struct("<I4x")  # size
FSYNC_IN = struct.Struct("<8xI4x")  # fsync_flags
FALLOCATE_IN = struct.Struct("<8x2QI")  # offset, length, mode
LSEEK_IN = struct.Struct("<8xQI")  # offset, whence
LSEEK_OUT = struct.Struct("<Q")  # offset
MKNOD_IN = struct.Struct("<2I8x")  # mode, rdev
MKDIR_IN = struct.Struct("<I4x")  # mode
CREATE_IN = struct.Struct("<2I8x")  # flags, mode
LINK_IN = struct.Struct("<Q")  # oldnodeid
RENAME_IN = struct.Struct("<Q")  # newdir
RENAME2_IN = struct.Struct("<QI4x")  # newdir, flags
SETATTR_IN = struct.Struct("<I12xQ8x2q8x2I4xI4x2I4x")  # the fields of `SetattrIn`
SETXATTR_IN = struct.Struct("<2I")  # size, flags
GETXATTR_IN = GETXATTR_OUT = struct.Struct("<I4x")  # size
FORGET_IN = struct.Struct("<Q")  # nlookup
BATCH_FORGET_IN = struct.Struct("<I4x")  # count
FORGET_ONE = struct.Struct("<2Q")  # nodeid, nlookup
STATFS_OUT = struct.Struct("<5Q3I28x")  # blocks, bfree, bavail, files, ffree, bsize, namelen, frsize
INVAL_INODE_OUT = struct.Struct("<Q16x")  # ino
INVAL_ENTRY_OUT = struct.Struct("<QI4x")  # parent, namelen
ENTRY_ID = struct.Struct("<Q")  # nodeid, with which a `fuse_entry_out` begins
_INIT_IN = struct.Struct("<8x2I")  # max_readahead, flags
_INIT_OUT = struct.Struct("<4I2H2IH34x")
_ENTRY_OUT = struct.Struct("<Q8x2Q8x")  # nodeid, entry_valid, attr_valid
_ATTR_OUT = struct.Struct("<Q8x")  # attr_valid
_ATTR = struct.Struct("<3Q3q9I4x")  # seconds are signed, for times before 1970
_DIRENT = struct.Struct("<2Q2I")  # ino, off, namelen, type

OPEN_REPLY = struct.pack("<Q2I", 0, _FOPEN_KEEP_CACHE, 0)
"""No file handle is needed, because every request names its inode."""

NEGATIVE_ENTRY_REPLY = _ENTRY_OUT.pack(0, CACHE_FOREVER_S, CACHE_FOREVER_S) + bytes(_ATTR.size)
"""Unlike ENOENT, this reply to a LOOKUP lets the kernel cache that the name does not exist."""


class Request(Struct):
    """A request of the kernel about one inode, on behalf of a user. `unique` identifies it in the reply."""

    opcode: int
    unique: int
    node_id: int
    uid: int
    gid: int
    body: memoryview

    def is_direct_read(self) -> bool:
        """Return whether this reads a file with `O_DIRECT`."""
        if self.opcode != Opcode.READ:
            return False
        _, _, open_flags = READ_IN.unpack_from(self.body)
        return bool(open_flags & os.O_DIRECT)  # type: ignore[attr-defined, unused-ignore]

    def modified_ids(self) -> tuple[int, ...]:
        """Return the node IDs of the existing inodes whose modification time the request may change."""
        if self.opcode in _MODIFYING_OPCODES:
            return (self.node_id,)
        return (self.node_id, *RENAME_IN.unpack_from(self.body)) if self.opcode in _RENAMING_OPCODES else ()

    def names(self, offset: int = 0) -> list[str]:
        """Return the NUL-terminated strings that start at this offset of the body."""
        *names, _ = bytes(self.body[offset:]).split(b"\0")
        return [os.fsdecode(name) for name in names]


class SetattrIn(Struct):
    """The body of a SETATTR request. `valid` is a mask of `Fattr` bits."""

    valid: int
    size: int
    atime_s: int
    mtime_s: int
    atime_ns: int
    mtime_ns: int
    mode: int
    uid: int
    gid: int


def init_reply(body: memoryview) -> bytes:
    """Return the reply to INIT, which turns on those of the wanted features that the kernel offers."""
    max_readahead, offered_flags = _INIT_IN.unpack_from(body)
    return _INIT_OUT.pack(
        MAJOR_VERSION,
        MINOR_VERSION,
        max_readahead,
        offered_flags & _INIT_FLAGS,
        _MAX_BACKGROUND,
        _CONGESTION_THRESHOLD,
        MAX_WRITE_BYTES,
        _TIME_GRANULARITY_NS,
        MAX_WRITE_BYTES // PAGE_BYTES,
    )


def entry_reply(node_id: int, attr: bytes) -> bytes:
    """Return a `fuse_entry_out`."""
    return _ENTRY_OUT.pack(node_id, CACHE_FOREVER_S, CACHE_FOREVER_S) + attr


def attr_reply(attr: bytes) -> bytes:
    """Return a `fuse_attr_out`."""
    return _ATTR_OUT.pack(CACHE_FOREVER_S) + attr


def pack_attr(status: os.stat_result, links: int, uid: int, gid: int) -> bytes:
    """Return a `fuse_attr` with the fields of `status`, except for the link count and the owner."""
    atime_s, atime_ns = divmod(status.st_atime_ns, SECOND_NS)
    mtime_s, mtime_ns = divmod(status.st_mtime_ns, SECOND_NS)
    ctime_s, ctime_ns = divmod(status.st_ctime_ns, SECOND_NS)
    return _ATTR.pack(
        status.st_ino,
        status.st_size,
        status.st_blocks,
        atime_s,
        mtime_s,
        ctime_s,
        atime_ns,
        mtime_ns,
        ctime_ns,
        status.st_mode,
        links,
        uid,
        gid,
        status.st_rdev,
        status.st_blksize,
    )


def pack_dirent(name: str, inode_number: int, mode: int, offset: int) -> bytes:
    """Return a `fuse_dirent`, padded to eight bytes. Its `d_type` is the file type bits of the mode."""
    raw_name = os.fsencode(name)
    dirent = _DIRENT.pack(inode_number, offset, len(raw_name), stat.S_IFMT(mode) >> 12) + raw_name
    return dirent + bytes(-len(dirent) % 8)
