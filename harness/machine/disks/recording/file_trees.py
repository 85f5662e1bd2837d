"""Copies, compares and empties directory trees, with their links, holes, modes, owners and attributes."""

import errno
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cutheal.harness.machine.disks.attribute_changes import read_extended

CHUNK_BYTES = 1 << 20


def walk(root: Path) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the relative path and the status of the root and of everything below it, parents first."""
    yield ".", root.stat()
    directories = [""]
    while directories:
        prefix = directories.pop()
        with os.scandir(f"{root}/{prefix}") as listing:
            entries = sorted(listing, key=lambda entry: entry.name)
        for entry in entries:
            status = entry.stat(follow_symlinks=False)
            yield prefix + entry.name, status
            if stat.S_ISDIR(status.st_mode):
                directories.append(f"{prefix}{entry.name}/")


def stored_bytes(root: Path) -> int:
    """Return how much space a copy of a tree needs at most."""
    return sum(status.st_blocks * 512 for _, status in walk(root))


def copy_tree(source: Path, target: Path) -> dict[int, str]:
    """Copy a tree into an empty directory. Return a path for each inode number of the source."""
    paths: dict[int, str] = {}
    directories = []
    for path, status in walk(source):
        original, copy = f"{source}/{path}", f"{target}/{path}"
        if status.st_ino in paths:
            os.link(target / paths[status.st_ino], copy, follow_symlinks=False)
            continue
        paths[status.st_ino] = path
        if stat.S_ISDIR(status.st_mode):
            (target / path).mkdir(exist_ok=True)
            directories.append((original, copy, status))
            continue
        copy_file(original, copy, status)
    for directory in reversed(directories):  # A new entry changes its directory's time, and needs permission.
        _copy_attributes(*directory)
    return paths


def copy_file(original: str, copy: str, status: os.stat_result) -> None:
    """Copy anything but a directory, given its status."""
    if stat.S_ISREG(status.st_mode):
        _copy_content(original, copy)
    elif stat.S_ISLNK(status.st_mode):
        os.symlink(os.readlink(original), copy)  # noqa: PTH115, PTH211 - a Path would normalize the target
    else:
        os.mknod(copy, status.st_mode, status.st_rdev)
    _copy_attributes(original, copy, status)


def _copy_content(source: str, target: str) -> None:
    """Copy the data of a regular file, and leave its holes as holes."""
    with _opened(source, os.O_RDONLY) as reader, _opened(target, os.O_WRONLY | os.O_CREAT) as writer:
        for offset, size in _data_chunks(reader):
            os.lseek(writer, offset, os.SEEK_SET)
            end, position = offset + size, offset
            while position < end and (sent := os.sendfile(writer, reader, position, end - position)):
                position += sent
        os.ftruncate(writer, os.fstat(reader).st_size)


def differing_paths(first: Path, second: Path) -> list[str]:
    """Return the paths that only one of two trees has, or whose type, mode, owner or content differs."""
    firsts, seconds = dict(walk(first)), dict(walk(second))

    def is_equal(path: str) -> bool:
        if path not in firsts or path not in seconds or _outline(firsts[path]) != _outline(seconds[path]):
            return False
        if stat.S_ISLNK(firsts[path].st_mode):
            return (first / path).readlink() == (second / path).readlink()
        return not stat.S_ISREG(firsts[path].st_mode) or _has_same_data(first / path, second / path)

    return [path for path in sorted(firsts.keys() | seconds.keys()) if not is_equal(path)]


def remove_contents(directory: Path) -> None:
    """Delete everything in a directory, without following symbolic links."""
    for path in list(directory.iterdir()):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()


def _outline(status: os.stat_result) -> tuple[int, ...]:
    size = status.st_size if stat.S_ISREG(status.st_mode) else 0
    return status.st_mode, status.st_uid, status.st_gid, size


def _has_same_data(first: Path, second: Path) -> bool:
    with _opened(first, os.O_RDONLY) as left, _opened(second, os.O_RDONLY) as right:
        chunks = {*_data_chunks(left), *_data_chunks(right)}
        return all(os.pread(left, size, offset) == os.pread(right, size, offset) for offset, size in chunks)


def _data_chunks(fd: int) -> Iterator[tuple[int, int]]:
    """Yield the offset and the size of each part of a file that is no hole."""
    end = 0
    while True:
        try:
            start = os.lseek(fd, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # no data follows
                return
            raise
        end = os.lseek(fd, start, os.SEEK_HOLE)
        for offset in range(start, end, CHUNK_BYTES):
            yield offset, min(CHUNK_BYTES, end - offset)


def _copy_attributes(original: str, copy: str, status: os.stat_result) -> None:
    if os.geteuid() == 0:  # All files of an ordinary user's disk belong to that user.
        os.chown(copy, status.st_uid, status.st_gid, follow_symlinks=False)
    if not stat.S_ISLNK(status.st_mode):
        for name, value in read_extended(original).items():
            with suppress(OSError):  # The target has no extended attributes, or it is an SELinux label.
                os.setxattr(copy, name, value)  # type: ignore[attr-defined, unused-ignore]
        os.chmod(copy, stat.S_IMODE(status.st_mode))  # noqa: PTH101 - the path is a string
    os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)


@contextmanager
def _opened(path: str | Path, flags: int) -> Iterator[int]:
    fd = os.open(path, flags, 0o600)
    try:
        yield fd
    finally:
        os.close(fd)
