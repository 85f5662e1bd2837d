"""The file system calls that databases rely on. As a program, it makes them all and prints the results."""

import ctypes
import errno
import fcntl
import mmap
import os
import socket
from collections.abc import Callable
from pathlib import Path

LIBC = ctypes.CDLL(None, use_errno=True)
KEEP_SIZE, PUNCH_HOLE, NOREPLACE, EXCHANGE, AT_FDCWD = 1, 2, 1, 2, -100


def create(name: str, flags: int = 0, mode: int = 0o644) -> int:
    return os.open(name, os.O_RDWR | os.O_CREAT | flags, mode)


def fallocate(fd: int, mode: int, offset: int, length: int) -> int:
    LIBC.fallocate(fd, mode, ctypes.c_long(offset), ctypes.c_long(length))
    return os.fstat(fd).st_size


def shared_mapping() -> bytes:
    fd = create("mapped")
    os.truncate(fd, 1 << 20)
    with mmap.mmap(fd, 1 << 20) as memory:
        memory[5000:5003] = b"abc"
        memory.flush()
        os.pwrite(fd, b"d", 5001)
        return memory[4999:5004]


def direct_io() -> int:
    with mmap.mmap(-1, 8192) as aligned:
        return os.writev(create("direct", os.O_DIRECT), [aligned])


def holes() -> list[object]:
    fd = create("holes")
    os.write(fd, b"x" * 16384)
    sizes = [fallocate(fd, KEEP_SIZE, 0, 1 << 20), fallocate(fd, PUNCH_HOLE | KEEP_SIZE, 4096, 4096)]
    return [*sizes, fallocate(fd, 0, 0, 1 << 20), os.lseek(fd, 0, os.SEEK_HOLE), os.pread(fd, 2, 4095)]


def unlinked_while_open() -> list[object]:
    fd = create("removed")
    os.write(fd, b"abc")
    Path("removed").unlink()
    os.write(fd, b"def")
    os.ftruncate(fd, 5)
    return [os.fstat(fd).st_nlink, os.pread(fd, 9, 0), Path("removed").exists()]


def replaced_while_open() -> list[object]:
    old, fresh = create("replaced"), create("fresh")
    os.write(old, b"old")
    os.write(fresh, b"fresh")
    Path("fresh").rename("replaced")
    return [
        os.pread(old, 9, 0),
        Path("replaced").read_text(),
        os.fstat(old).st_nlink,
        Path("replaced").stat().st_nlink,
    ]


def hard_links() -> list[object]:
    fd = create("one")
    os.link("one", "two")
    links = [Path("two").stat().st_nlink]
    Path("one").unlink()
    os.write(fd, b"abc")
    return [*links, Path("two").stat().st_nlink, Path("two").read_text()]


def tmpfile() -> str:
    fd = os.open(".", os.O_TMPFILE | os.O_RDWR)
    os.write(fd, b"abc")
    directory = os.open(".", os.O_PATH)
    os.link(f"/proc/self/fd/{fd}", "named", dst_dir_fd=directory, follow_symlinks=True)
    return Path("named").read_text()


def two_appenders() -> str:
    first, second = create("appended", os.O_APPEND), create("appended", os.O_APPEND)
    for fd in (first, second, first):
        os.write(fd, b"%d" % (fd == first))
    return Path("appended").read_text()


def write_by_creator_of_read_only_file() -> list[object]:
    return [os.write(create("mine", mode=0o400), b"a"), oct(Path("mine").stat().st_mode)]


def locks() -> list[object]:
    first, second = create("locked"), create("locked")
    fcntl.flock(first, fcntl.LOCK_EX | fcntl.LOCK_NB)
    return [
        result_or_errno(lambda: fcntl.flock(second, fcntl.LOCK_EX | fcntl.LOCK_NB)),
        fcntl.lockf(first, fcntl.LOCK_EX, 1),
    ]


def extended_attributes() -> list[object]:
    create("attributed")
    os.setxattr("attributed", "user.a", b"1")
    found = [os.getxattr("attributed", "user.a"), os.listxattr("attributed")]
    os.removexattr("attributed", "user.a")
    return [*found, result_or_errno(lambda: os.getxattr("attributed", "user.a"))]


def times_and_modes() -> list[object]:
    fd = create("timed")
    os.utime("timed", ns=(123456789012, 987654321098))
    Path("timed").chmod(0o751)
    status = os.fstat(fd)
    os.utime("timed", ns=(-1, -123456789012))  # before 1970
    old = os.fstat(fd)
    times = [status.st_atime_ns, status.st_mtime_ns, old.st_atime_ns, old.st_mtime_ns]
    return [*times, oct(status.st_mode), status.st_uid == os.getuid()]


def directory_entries() -> list[object]:
    Path("directory/inner").mkdir(parents=True)
    Path("directory/link").symlink_to("inner")
    os.mkfifo("fifo")
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
        server.bind("socket")
        server.listen()
        client.connect("socket")
    return [
        result_or_errno(lambda: Path("directory").rmdir()),
        result_or_errno(lambda: Path("fifo").rename("directory")),
        result_or_errno(lambda: os.open("directory", os.O_CREAT | os.O_EXCL)),
        LIBC.renameat2(AT_FDCWD, b"fifo", AT_FDCWD, b"socket", NOREPLACE),
        sorted((entry.name, entry.is_dir(), entry.is_symlink()) for entry in os.scandir("directory")),
        str(Path("directory/link").readlink()),
        LIBC.renameat2(AT_FDCWD, b"directory", AT_FDCWD, b"fifo", EXCHANGE),
        [Path("directory").is_fifo(), Path("fifo/link").is_symlink()],
        result_or_errno(lambda: Path("x" * 300).stat()),
    ]


def copy_range() -> str:
    source = create("source")
    os.write(source, b"abc")
    # Some builds of Python lack `os.copy_file_range`.
    LIBC.copy_file_range(source, ctypes.byref(ctypes.c_int64(0)), create("copy"), None, ctypes.c_size_t(3), 0)
    return Path("copy").read_text()


def result_or_errno(call: Callable[[], object]) -> str:
    try:
        return repr(call())
    except OSError as error:
        return errno.errorcode[error.errno or 0]


def main() -> None:
    calls = [
        shared_mapping,
        direct_io,
        holes,
        unlinked_while_open,
        replaced_while_open,
        hard_links,
        tmpfile,
        two_appenders,
        write_by_creator_of_read_only_file,
        locks,
        extended_attributes,
        times_and_modes,
        directory_entries,
        copy_range,
    ]
    for call in calls:
        print(call.__name__, result_or_errno(call))


if __name__ == "__main__":
    main()
