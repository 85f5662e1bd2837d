"""Writes the recording of one disk while its node runs. Nothing that goes wrong here reaches the node."""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.disks import fuse_protocol as fuse
from cutheal.harness.machine.disks.fuse_protocol import Opcode, Request
from cutheal.harness.machine.disks.inodes import ROOT
from cutheal.harness.machine.disks.recording.checkpoint import Checkpoint, take_checkpoint
from cutheal.harness.machine.disks.recording.control import REQUESTS_FILE, STEPS_FILE, RecordingLimits
from cutheal.harness.machine.disks.recording.file_trees import stored_bytes
from cutheal.harness.machine.disks.recording.mapped_files import CachePaths
from cutheal.harness.machine.disks.recording.request_log import SYNC_ALL, LoggedRequest
from cutheal.harness.machine.disks.recording.request_steps import STEP_OPCODES, StepNames, crossed_unit
from cutheal.harness.machine.disks.recording.steps import Action, Step
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk
from cutheal.harness.machine.full_directory import own_lack_of_space

ENTRY_OPCODES = fuse.CREATING_OPCODES | {Opcode.LOOKUP, Opcode.LINK}
"""The replies to these begin with a node ID, to which the kernel then has a reference."""

_LOGGED_OPCODES = STEP_OPCODES | ENTRY_OPCODES | {Opcode.RELEASE}
"""A close changes no file, but it may start a writeback. A read with `O_DIRECT` is logged for that reason."""

_SYNCING_OPCODES = frozenset({SYNC_ALL, Opcode.FSYNC, Opcode.FSYNCDIR, Opcode.WRITE})


class Occasion(Enum):
    """Why a checkpoint was taken."""

    REPLACED = auto()
    """The recording begins, or a fault has changed the files. Earlier requests do not lead to these files."""
    DOWN = auto()
    """The node is down. The test may have changed its files since its last step."""
    RUNNING = auto()
    """The node is running, so its requests have to lead to exactly these files."""


class Mark(NamedTuple):
    """A checkpoint and its place in a recording.

    Args:
        checkpoint: The files.
        occasion: Why they were copied.
        time: The CLOCK_MONOTONIC time of the copy.
        offset: The size that the log of requests had then.
        quiet_since: The time of the last step or checkpoint before it.
    """

    checkpoint: Checkpoint
    occasion: Occasion
    time: float
    offset: int
    quiet_since: float


class _LimitReached(Exception):
    """The recording has grown too large. The message says in which way."""


class Recorder:
    """Logs the requests of a disk into a new directory. Callers must hold the disk's lock."""

    def __init__(self, disk: SimulatedDisk, backing: Path, directory: Path, limits: RecordingLimits) -> None:
        self._disk = disk
        self._backing = backing
        self._limits = limits
        self._names = StepNames(disk.inodes)
        self.directory = directory
        directory.mkdir(0o700)
        self._requests = (directory / REQUESTS_FILE).open("wb")
        self._steps = (directory / STEPS_FILE).open("w", encoding="ascii")
        self._log_bytes = self._copied_bytes = self._largest_copy_bytes = self._step_count = 0
        self._quiet_since = monotonic()
        self.marks: list[Mark] = []
        """The checkpoints so far, oldest first."""
        self.caches = CachePaths()
        self.problem: str | None = None
        """Why the recording is incomplete. Nothing more is logged once this is set."""
        self.add_checkpoint(Occasion.REPLACED)

    @property
    def spare_bytes(self) -> int:
        """What is left of the limit. A replay, or the files that a loop puts back, need one more copy."""
        return self._limits.size_bytes - self._log_bytes - self._copied_bytes - self._largest_copy_bytes

    def add_checkpoint(self, occasion: Occasion) -> None:
        """Copy all files."""
        if self.problem:
            return
        with self._noting_problems():
            size_bytes = stored_bytes(self._backing)
            self._copied_bytes += size_bytes
            self._largest_copy_bytes = max(self._largest_copy_bytes, size_bytes)
            self._check_limits()
            checkpoint = take_checkpoint(self._disk, self._backing, self.directory / str(len(self.marks)))
            self.caches.note_files(checkpoint.files)
            now = monotonic()
            self.marks.append(Mark(checkpoint, occasion, now, self._log_bytes, self._quiet_since))
            self._quiet_since = now

    def execute(
        self, handler: Callable[[Request], bytes | None], request: Request, mount_owner: tuple[int, int]
    ) -> bytes:
        """Execute a request and log it. Return the body of the reply. Raises the handler's OSError."""
        if not (request.opcode in _LOGGED_OPCODES or request.opcode == SYNC_ALL or request.is_direct_read()):
            return handler(request) or b""
        truncates = self._names.will_truncate(request)
        try:
            reply = handler(request) or b""
        except OSError as error:
            if error.errno == errno.EIO and request.opcode in _SYNCING_OPCODES:
                self._log(request, mount_owner, has_failed_sync=True)
            raise
        if request.opcode not in ENTRY_OPCODES:
            self._log(request, mount_owner, has_truncated=truncates)
        elif entry_id := fuse.ENTRY_ID.unpack_from(reply)[0]:
            self._log(request, mount_owner, entry_id=entry_id)
        return reply

    def sync_all(self) -> None:
        """Execute a `sync()` and log it. Raises OSError."""
        self.execute(
            lambda _: self._disk.sync_all(), Request(SYNC_ALL, 0, ROOT, 0, 0, memoryview(b"")), (0, 0)
        )

    def note_forgotten(self, node_id: int, count: int) -> None:
        """Log that the kernel has given up references, so that a replay closes its files too."""
        body = memoryview(fuse.FORGET_IN.pack(count))
        self._log(Request(Opcode.FORGET, 0, node_id, 0, 0, body), (0, 0))

    def close(self) -> None:
        """Finish the files of the recording."""
        with self._noting_problems(), self._requests, self._steps:
            pass

    def _log(
        self,
        request: Request,
        mount_owner: tuple[int, int],
        *,
        entry_id: int = 0,
        has_failed_sync: bool = False,
        has_truncated: bool = False,
    ) -> None:
        if self.problem:
            return
        with self._noting_problems():
            now = monotonic()
            created = [entry_id] if request.opcode in fuse.CREATING_OPCODES else []
            file_times = [self._times_of(node_id) for node_id in (*request.modified_ids(), *created)]
            logged = LoggedRequest(
                now, self._disk.journal.now, request, mount_owner, entry_id, has_failed_sync, file_times
            )
            logged.write_to(self._requests)
            self._log_bytes += logged.size_bytes
            if request.opcode == SYNC_ALL:
                self._add_step(Step(now, Action.SYNC_ALL, ()))
            elif request.opcode in STEP_OPCODES:
                action, paths = self._names.step_of(request, has_truncated=has_truncated)
                self._add_step(Step(now, action, paths, crossed_unit(request)))
            if entry_id:
                self._names.note_entry(entry_id)
            self._check_limits()

    def _times_of(self, node_id: int) -> tuple[int, int, int]:
        status = os.fstat(self._disk.inodes[node_id].fd)
        return node_id, status.st_atime_ns, status.st_mtime_ns

    def _add_step(self, step: Step) -> None:
        self._steps.write(step.to_line())
        self.caches.note_step(step)
        self._step_count += 1
        self._quiet_since = step.time

    def _check_limits(self) -> None:
        advice = "record a shorter run, or one with less data"
        if self.spare_bytes < 0:
            limit = f"{self._limits.size_bytes / (1 << 20):,.0f} MiB"
            raise _LimitReached(f"its files and writes exceed the limit of {limit}; {advice}")
        if self._step_count > self._limits.steps:
            raise _LimitReached(f"it has made more than the limit of {self._limits.steps:,} steps; {advice}")

    @contextmanager
    def _noting_problems(self) -> Iterator[None]:
        try:
            yield
        except _LimitReached as limit:
            self.problem = self.problem or str(limit)
        except OSError as error:
            reason = own_lack_of_space(error) or error
            self.problem = self.problem or f"its recording in {self.directory} cannot be written: {reason}"
            with suppress(OSError):  # The node's own files need the space.
                os.truncate(self.directory / REQUESTS_FILE, 0)
