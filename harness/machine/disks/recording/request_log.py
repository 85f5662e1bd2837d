"""The file in which a recording keeps its requests. Only the process that has written it reads it."""

import struct
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

from cutheal.harness.machine.disks.fuse_protocol import Request

SYNC_ALL = 0
"""The opcode under which a `sync()` is logged. FUSE has no request for it, and does not use this number."""

_HEADER = struct.Struct("<2dI2Q4I?BI")
_TIMES = struct.Struct("<Q2q")


class LoggedRequest(NamedTuple):
    """A request that a disk has executed.

    Args:
        time: The CLOCK_MONOTONIC time after the request was executed, and before its reply was sent.
        journal_time: The time that the model of ext4 had for it.
        request: The request, with the node IDs of the recorded disk.
        mount_owner: The uid and gid of the user who had mounted the disk.
        entry_id: The node ID of the file that it has found or created, or 0.
        has_failed_sync: Whether a fault has made its sync fail.
        file_times: The node ID of each inode that it has modified or created, with the access time and the
            modification time that it has left, in nanoseconds.
    """

    time: float
    journal_time: float
    request: Request
    mount_owner: tuple[int, int] = (0, 0)
    entry_id: int = 0
    has_failed_sync: bool = False
    file_times: Sequence[tuple[int, int, int]] = ()

    @property
    def size_bytes(self) -> int:
        """How much of a log it takes."""
        return _HEADER.size + _TIMES.size * len(self.file_times) + len(self.request.body)

    def write_to(self, log: BinaryIO) -> None:
        """Append the request to a log."""
        request = self.request
        header = _HEADER.pack(
            self.time,
            self.journal_time,
            request.opcode,
            request.node_id,
            self.entry_id,
            request.uid,
            request.gid,
            *self.mount_owner,
            self.has_failed_sync,
            len(self.file_times),
            len(request.body),
        )
        log.write(header)
        log.writelines(_TIMES.pack(*times) for times in self.file_times)
        log.write(request.body)


def read_requests(path: Path, start: int, stop: int) -> Iterator[LoggedRequest]:
    """Yield the requests between two offsets of a log."""
    with path.open("rb") as log:
        offset = log.seek(start)
        while offset < stop:
            time, journal_time, opcode, node_id, entry_id, *rest = _HEADER.unpack(log.read(_HEADER.size))
            uid, gid, mount_uid, mount_gid, has_failed_sync, times_count, size = rest
            file_times = list(_TIMES.iter_unpack(log.read(_TIMES.size * times_count)))
            request = Request(opcode, 0, node_id, uid, gid, memoryview(log.read(size)))
            logged = LoggedRequest(
                time, journal_time, request, (mount_uid, mount_gid), entry_id, has_failed_sync, file_times
            )
            offset += logged.size_bytes
            yield logged
