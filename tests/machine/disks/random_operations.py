"""Executes file operations on a simulated disk, and describes all of its files after each of them.

It runs on the disk. Each line of its input is a JSON list with the name of an operation and its arguments.
"""

import ctypes
import json
import os
import stat
import sys
import time
import zlib
from contextlib import suppress
from pathlib import Path

from tests.machine.disks.file_system_calls import AT_FDCWD, EXCHANGE, LIBC

_open_files: dict[int, int] = {}
"""The descriptor in each slot. It may outlive the name of its file."""


def describe_tree(root, owner_of=lambda status: (status.st_uid, status.st_gid)):
    """Return the type, mode, owner, first hard link, attributes and content of everything in a directory."""
    root = Path(root)
    first_names, tree = {}, {}
    for path in [root, *sorted(root.rglob("*"))]:
        name, status = str(path.relative_to(root)), path.lstat()
        entry = [
            stat.filemode(status.st_mode),
            *owner_of(status),
            first_names.setdefault(status.st_ino, name),
        ]
        if stat.S_ISLNK(status.st_mode):
            entry.append(str(path.readlink()))
        else:
            entry.append({key: os.getxattr(path, key).decode() for key in sorted(os.listxattr(path))})
        if stat.S_ISREG(status.st_mode):
            entry += [status.st_size, zlib.crc32(path.read_bytes())]
        tree[name] = entry
    return tree


def open_file(slot, path, flags):
    fd = os.open(path, os.O_RDWR | os.O_NOFOLLOW | flags, 0o640)
    if not stat.S_ISREG(os.fstat(fd).st_mode):
        os.close(fd)
        return
    if slot in _open_files:
        os.close(_open_files[slot])
    _open_files[slot] = fd


def link_open_file(slot, path):
    directory = os.open(".", os.O_PATH)
    try:
        os.link(f"/proc/self/fd/{_open_files[slot]}", path, dst_dir_fd=directory, follow_symlinks=True)
    finally:
        os.close(directory)


def sync_directory():
    fd = os.open(".", os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


OPERATIONS = {
    "open": open_file,
    "write": lambda slot, offset, size, byte: os.pwrite(_open_files[slot], bytes([byte]) * size, offset),
    "truncate": lambda slot, size: os.ftruncate(_open_files[slot], size),
    "allocate": lambda slot, mode, offset, size: LIBC.fallocate(
        _open_files[slot], mode, ctypes.c_long(offset), ctypes.c_long(size)
    ),
    "fsync": lambda slot: os.fsync(_open_files[slot]),
    "fdatasync": lambda slot: os.fdatasync(_open_files[slot]),
    "close": lambda slot: os.close(_open_files.pop(slot)),
    "chmod": lambda slot, mode: os.fchmod(_open_files[slot], mode),
    "chown": lambda slot, owner: os.fchown(_open_files[slot], owner, owner),
    "setxattr": lambda slot, value: os.setxattr(_open_files[slot], "user.note", value.encode()),
    "link": link_open_file,
    "symlink": lambda path: os.symlink("nowhere", path),  # noqa: PTH211
    "mkfifo": os.mkfifo,
    "mkdir": lambda path: os.mkdir(path, 0o750),  # noqa: PTH102
    "rmdir": os.rmdir,
    "unlink": os.unlink,
    "rename": os.rename,
    "exchange": lambda one, other: LIBC.renameat2(AT_FDCWD, one.encode(), AT_FDCWD, other.encode(), EXCHANGE),
    "sync_directory": sync_directory,
    "syncfs": lambda slot: LIBC.syncfs(_open_files[slot]),
    "nothing": lambda: None,
}


def main():
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        if name == "describe":
            print(json.dumps(describe_tree(".")), flush=True)
            continue
        with suppress(OSError, KeyError):
            OPERATIONS[name](*arguments)
        os.statvfs(".")  # The kernel reports a close in the background, but before this request.
        print(json.dumps(time.monotonic()), flush=True)
