"""Replays file operations on a real ext4 or on a simulated disk.

Run it with `python -m tests.machine.disks.replayer EMPTY_DIRECTORY`, as root.

Each line of stdin is a JSON list with the name of a `Replayer` method and its arguments, and each line of
stdout is the result. All mounts end with the process.
"""

import ctypes
import errno
import json
import mmap
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from cutheal.harness.machine.disks.mount import mount_disk, send_to_server
from cutheal.harness.machine.kernel import namespaces
from cutheal.harness.machine.waits.waiting import wait_for

LIBC = ctypes.CDLL(None, use_errno=True)
AT_FDCWD = -100
CLOCK_REALTIME_COARSE = 5
"""This clock advances once per kernel tick, as file timestamps do."""
MIB = 1 << 20
RENAME_EXCHANGE = 2
WRITE_WITHOUT_WAIT = 2
WAIT_WRITE_AND_WAIT = 7
"""All three flags of `sync_file_range`."""
WRITE_TIMEOUT_REAL_S = 60.0


class Replayer:
    """Replays one sequence of operations at a time, in a directory of the mounted disk."""

    def __init__(self, directory: Path) -> None:
        namespaces.unshare_mounts()
        namespaces.mount("none", str(directory), "tmpfs")
        self._directory = directory
        self._files: dict[int, int] = {}
        self._inflight_path = ""
        self._commits = 0
        for name in ("real", "after", "node"):
            (directory / name).mkdir()
        with (directory / "new").open("wb") as image:
            image.truncate(16 * MIB)
        extended = "lazy_itable_init=0,lazy_journal_init=0,nodiscard"
        subprocess.run(
            ["mkfs.ext4", "-q", "-F", "-b", "4096", "-J", "size=4", "-E", extended, directory / "new"],
            check=True,
        )

    def mount_ext4(self) -> None:
        """Mount a new ext4 image whose commit interval is too long to matter."""
        self._copy("new", "disk")
        subprocess.run(
            ["mount", "-o", "loop,commit=300", self._directory / "disk", self._directory / "real"], check=True
        )
        device = (self._directory / "real").stat().st_dev
        self._inflight_path = f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/inflight"
        (self._directory / "real/played").mkdir()
        os.chdir(self._directory / "real/played")
        self._sync()

    def power_off_ext4(self) -> dict[str, Any]:
        """Simulate a power loss by copying the mounted image, and return the files of the copy."""
        self._copy("disk", "cut")
        self._unmount("real")
        subprocess.run(
            ["mount", "-o", "loop", self._directory / "cut", self._directory / "after"], check=True
        )
        found = tree(self._directory / "after/played")
        self._unmount("after")
        return found

    def _copy(self, image: str, to: str) -> None:
        """Copy an image sparsely, because nearly all of it is zeros."""
        subprocess.run(["cp", "--sparse=always", image, to], cwd=self._directory, check=True)

    def mount_simulated(self, server: str) -> None:
        """Mount the simulated disk that is served at this Unix socket."""
        self._inflight_path = ""
        send_to_server(mount_disk(self._directory / "node"), Path(server))
        os.chdir(self._directory / "node")

    def unmount_simulated(self) -> None:
        """Unmount the simulated disk."""
        self._unmount("node")

    def commit(self) -> None:
        """Force a commit, like the one that ext4 performs every 5 s."""
        self._commits += 1
        marker = os.open(f"../{self._commits}", os.O_CREAT | os.O_WRONLY)
        os.fsync(marker)
        os.close(marker)

    def write_back(self, slot: int, name: str, blocks: list[int]) -> None:
        """Force the writeback of these blocks, which ext4 may perform at any time."""
        if slot not in self._files:  # it stays open, because closing it could write back more
            self._files[slot] = os.open(name, os.O_RDWR)
        file = self._files[slot]
        for block in blocks:
            LIBC.sync_file_range(file, ctypes.c_long(block * 4096), ctypes.c_long(4096), WAIT_WRITE_AND_WAIT)
        self._wait_for_the_kernel()

    def inodes(self) -> dict[int, int]:
        """Return the inode number of the file in each slot."""
        return {slot: os.fstat(file).st_ino for slot, file in self._files.items()}

    def do(self, call: str, *arguments: Any) -> str | None:
        """Perform an operation, and return the name of its errno, or None if it succeeds."""
        try:
            getattr(self, f"_{call}")(*arguments)
        except OSError as error:
            return errno.errorcode[error.errno or 0]
        finally:
            self._wait_for_the_kernel()
        return None

    def race(self, program: list[list[Any]]) -> None:
        """Perform operations as a program does, without waiting for the device between them."""
        for call, *arguments in program:
            getattr(self, f"_{call}")(*arguments)
        self._wait_for_the_kernel()

    def round_trip(self) -> None:
        """Ask the disk something. The kernel reports a close in the background, but before this request."""
        os.statvfs(".")

    def _unmount(self, name: str) -> None:
        os.chdir("/")
        while self._files:
            os.close(self._files.popitem()[1])
        subprocess.run(["umount", self._directory / name], check=True)

    def _wait_for_the_kernel(self) -> None:
        """Wait until the device is idle, and the clock for file timestamps has advanced."""
        if self._inflight_path:
            start = time.clock_gettime(CLOCK_REALTIME_COARSE)
            wait_for(
                "a tick of the kernel with nothing to write",
                lambda: (
                    Path(self._inflight_path).read_text().split() == ["0", "0"]
                    and time.clock_gettime(CLOCK_REALTIME_COARSE) > start
                ),
                bool,
                WRITE_TIMEOUT_REAL_S,
            )

    # The operations of `do` follow. A file stays open in its slot until another one is opened there.

    def _open(self, slot: int, name: str, mode: str) -> None:
        flags = {"new": os.O_CREAT, "empty": os.O_CREAT | os.O_TRUNC, "old": 0}[mode]
        fresh = os.open(name, os.O_RDWR | flags, 0o644)
        self._close(slot)
        self._files[slot] = fresh

    def _close(self, slot: int) -> None:
        if slot in self._files:
            os.close(self._files.pop(slot))

    def _write(self, slot: int, offset: int, size: int, letter: str) -> None:
        os.pwrite(self._file(slot), letter.encode() * size, offset)

    def _write_direct(self, name: str, offset: int, letter: str) -> None:
        file = os.open(name, os.O_WRONLY | os.O_DIRECT)
        with mmap.mmap(-1, 4096) as aligned:
            aligned.write(letter.encode() * 4096)
            os.pwrite(file, aligned, offset)
        os.close(file)

    def _read_direct(self, name: str, offset: int) -> None:
        file = os.open(name, os.O_RDONLY | os.O_DIRECT)
        with mmap.mmap(-1, 4096) as aligned:
            os.preadv(file, [aligned], offset)
        os.close(file)

    def _start_write_back(self, slot: int) -> None:
        """Do what the kernel does by itself after 30 s."""
        LIBC.sync_file_range(self._file(slot), ctypes.c_long(0), ctypes.c_long(0), WRITE_WITHOUT_WAIT)

    def _chmod(self, name: str, mode: int) -> None:
        Path(name).chmod(mode)

    def _setxattr(self, name: str, value: str) -> None:
        os.setxattr(name, "user.version", value.encode())

    def _truncate(self, slot: int, size: int) -> None:
        os.ftruncate(self._file(slot), size)

    def _allocate(self, slot: int, mode: int, offset: int, size: int) -> None:
        if LIBC.fallocate(self._file(slot), mode, ctypes.c_long(offset), ctypes.c_long(size)):
            raise OSError(ctypes.get_errno(), "")

    def _fsync(self, slot: int) -> None:
        os.fsync(self._file(slot))

    def _fdatasync(self, slot: int) -> None:
        os.fdatasync(self._file(slot))

    def _file(self, slot: int) -> int:
        if slot not in self._files:
            raise OSError(errno.EBADF, "")
        return self._files[slot]

    def _sync_directory(self, name: str) -> None:
        directory = os.open(name, os.O_RDONLY | os.O_DIRECTORY)
        os.fsync(directory)
        os.close(directory)

    def _sync(self) -> None:
        here = os.open(".", os.O_RDONLY)
        LIBC.syncfs(here)
        os.close(here)

    def _mkdir(self, name: str) -> None:
        Path(name).mkdir()

    def _rename(self, source: str, target: str) -> None:
        Path(source).rename(target)

    def _exchange(self, first: str, second: str) -> None:
        if LIBC.renameat2(AT_FDCWD, first.encode(), AT_FDCWD, second.encode(), RENAME_EXCHANGE):
            raise OSError(ctypes.get_errno(), "")

    def _link(self, source: str, target: str) -> None:
        os.link(source, target)

    def _symlink(self, source: str, target: str) -> None:
        Path(target).symlink_to(source)

    def _remove(self, name: str) -> None:
        path = Path(name)
        if path.is_dir() and not path.is_symlink():
            path.rmdir()
        else:
            path.unlink()


def tree(directory: Path) -> dict[str, Any]:
    """Describe every path below a directory. A file is its link count, and the end of each run of bytes."""
    return {str(path.relative_to(directory)): _describe(path) for path in sorted(directory.rglob("*"))}


def _describe(path: Path) -> Any:
    if path.is_symlink():
        return f"to {path.readlink()}"
    if path.is_dir():
        return "directory"
    runs = re.finditer(rb"(.)\1*", path.read_bytes(), re.DOTALL)
    attributes = [f"{name}={os.getxattr(path, name).decode()}" for name in os.listxattr(path)]
    attributes += ["executable"] if path.stat().st_mode & 0o100 else []
    return [
        path.stat().st_nlink,
        *(f"{run[1].decode('latin-1')!r} to {run.end()}" for run in runs),
        *attributes,
    ]


def main() -> None:
    replayer = Replayer(Path(sys.argv[1]).resolve())
    for line in sys.stdin:
        call, *arguments = json.loads(line)
        print(json.dumps(getattr(replayer, call)(*arguments)), flush=True)


if __name__ == "__main__":
    main()
