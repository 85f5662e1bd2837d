"""The request loop of one FUSE mount.

Every request that expects a reply gets one, because its caller would otherwise hang forever. A bug in a
handler is logged, and the caller sees EIO.
"""

import errno
import os
import sys
import traceback
from collections.abc import Iterable
from contextlib import suppress
from threading import Lock, Thread

from cutheal.harness.machine.disks import fuse_protocol as fuse
from cutheal.harness.machine.disks.file_content import CLOSED
from cutheal.harness.machine.disks.fuse_operations import FuseOperations
from cutheal.harness.machine.disks.fuse_protocol import (
    IN_HEADER,
    NO_REPLY_OPCODES,
    OUT_HEADER,
    Opcode,
    Request,
)
from cutheal.harness.machine.disks.inodes import DirectoryEntry
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk

Message = tuple[bytes, bytes]
"""The header and the body of a reply or notification."""


class FuseSession:
    """Serves one mount of a disk, given its descriptor of /dev/fuse."""

    def __init__(self, fuse_fd: int, disk: SimulatedDisk, mount_owner: tuple[int, int]) -> None:
        self._fuse_fd = fuse_fd
        self._disk = disk
        self._operations = FuseOperations(disk, mount_owner)
        self._close_lock = Lock()

    def serve(self) -> None:
        """Handle requests until the disk is unmounted."""
        buffer = bytearray(fuse.MAX_WRITE_BYTES + fuse.PAGE_BYTES)
        view = memoryview(buffer)
        while True:
            try:
                size = os.readv(self._fuse_fd, [buffer])
                self._dispatch(view[:size])
            except FileNotFoundError, InterruptedError:  # the request was interrupted
                continue
            except OSError:  # the disk was unmounted
                break
        with self._close_lock:
            os.close(self._fuse_fd)
            self._fuse_fd = CLOSED
        self._operations.forget_all()

    def invalidate(self, node_ids: Iterable[int], entries: Iterable[DirectoryEntry] = ()) -> None:
        """Make the kernel drop these files and directory entries from its caches.

        The kernel first writes back their dirty `mmap` pages, so the caller must not hold the disk's lock.
        """
        for node_id in node_ids:
            self._notify(fuse.NOTIFY_INVAL_INODE, fuse.INVAL_INODE_OUT.pack(node_id))
        for parent, name in entries:
            raw_name = os.fsencode(name)
            body = fuse.INVAL_ENTRY_OUT.pack(parent, len(raw_name)) + raw_name + b"\0"
            self._notify(fuse.NOTIFY_INVAL_ENTRY, body)

    def _dispatch(self, message: memoryview) -> None:
        opcode, unique, node_id, uid, gid = IN_HEADER.unpack_from(message)
        request = Request(opcode, unique, node_id, uid, gid, message[IN_HEADER.size :])
        if opcode in NO_REPLY_OPCODES:
            self._handle_without_reply(request)
        elif self._disk.slow_faults and _needs_device_io(request):
            request.body = memoryview(bytes(request.body))  # the next request overwrites the buffer
            Thread(target=self._reply_slowly, args=(request,), daemon=True).start()
        else:
            os.writev(self._fuse_fd, self._execute(request))

    def _handle_without_reply(self, request: Request) -> None:
        if request.opcode == Opcode.FORGET:
            (count,) = fuse.FORGET_IN.unpack_from(request.body)
            self._operations.forget(request.node_id, count)
        elif request.opcode == Opcode.BATCH_FORGET:
            for node_id, count in fuse.FORGET_ONE.iter_unpack(request.body[fuse.BATCH_FORGET_IN.size :]):
                self._operations.forget(node_id, count)

    def _reply_slowly(self, request: Request) -> None:
        self._disk.wait_if_slow()
        self._send_from_other_thread(self._execute(request))

    def _execute(self, request: Request) -> Message:
        error_code, body = 0, b""
        try:
            body = self._operations.handle(request)
        except OSError as error:
            error_code = error.errno or errno.EIO
        except Exception:  # noqa: BLE001 - the caller must get a reply
            traceback.print_exc(file=sys.stderr)
            error_code = errno.EIO
        return OUT_HEADER.pack(OUT_HEADER.size + len(body), -error_code, request.unique), body

    def _notify(self, code: int, body: bytes) -> None:
        self._send_from_other_thread((OUT_HEADER.pack(OUT_HEADER.size + len(body), code, 0), body))

    def _send_from_other_thread(self, message: Message) -> None:
        # Without the lock, `serve` could close the descriptor, and its number could be reused.
        with self._close_lock, suppress(OSError):  # the kernel has forgotten the inode, or the mount is gone
            os.writev(self._fuse_fd, message)


def _needs_device_io(request: Request) -> bool:
    """Whether a request would wait for a real drive. Most writes only go to the page cache."""
    if request.opcode == Opcode.WRITE:
        _, _, open_flags = fuse.WRITE_IN.unpack_from(request.body)
        return bool(open_flags & (os.O_DIRECT | os.O_DSYNC))  # type: ignore[attr-defined, unused-ignore]
    return request.opcode in (Opcode.READ, Opcode.FSYNC, Opcode.FSYNCDIR)
