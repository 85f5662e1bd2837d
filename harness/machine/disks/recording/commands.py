"""Executes the commands of `RecordingControl` in the disk's process."""

import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cutheal.harness.machine.disks.inodes import InodeTable
from cutheal.harness.machine.disks.recording.checkpoint import Checkpoint, take_checkpoint
from cutheal.harness.machine.disks.recording.control import RecordingLimits, Remains, Spacing
from cutheal.harness.machine.disks.recording.file_trees import copy_tree, remove_contents
from cutheal.harness.machine.disks.recording.recorder import Occasion, Recorder
from cutheal.harness.machine.disks.recording.verified import VerifiedRecording
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk

REPLACING_COMMANDS = ("restore", "put_back", "load")
"""These replace all files of the disk."""

REPLAY_OPEN_MIN = 16
"""A replay may always keep this many inodes open. `RESERVED_FDS` has room for them."""


class RecordingCommands:
    """The recordings of one disk, each of which is known by its directory.

    Args:
        disk: The disk.
        backing: Its backing directory.
        speed: The factor between CLOCK_MONOTONIC and the clock of its journal.
    """

    def __init__(self, disk: SimulatedDisk, backing: Path, speed: float) -> None:
        self._disk = disk
        self._backing = backing
        self._speed = speed
        self._recordings: dict[Path, VerifiedRecording] = {}
        self._kept: dict[Path, Checkpoint] = {}
        """For each recording, the files that the disk had before the first instant was restored."""

    def execute(self, command: Mapping[str, Any]) -> Mapping[str, object]:
        """Execute a command, and return the response. Raises ValueError and OSError."""
        directory = Path(command["directory"])
        match command["how"]:
            case "start":
                self._start(directory, RecordingLimits(*command["limits"]))
            case "finish":
                spacing = Spacing(*command["spacing"])
                return {"gaps": self._finish(directory, spacing, is_down=command["is_down"]).gaps}
            case "keep_files":
                with self._disk.lock:
                    self._kept[directory] = take_checkpoint(self._disk, self._backing, directory / "kept")
            case "put_back":
                with self._emptied() as inodes:
                    inodes.owners = self._kept[directory].copy_to(self._backing)
            case "restore":
                with self._emptied() as inodes:
                    inodes.owners, remains = self._restore(command, self._backing)
                return {"remains": remains}
            case "export":
                self._export(command, directory / "export", Path(command["target"]))
            case "load":
                with self._emptied():
                    copy_tree(directory, self._backing)
            case "discard":
                self._discard(directory)
            case unknown:
                raise ValueError(f"a recording has no command {unknown!r}")
        return {}

    def _start(self, directory: Path, limits: RecordingLimits) -> None:
        with self._disk.lock:
            recorder = self._disk.recorder = Recorder(self._disk, self._backing, directory, limits)
        if recorder.problem:
            raise ValueError(recorder.problem)

    def _finish(self, directory: Path, spacing: Spacing, *, is_down: bool) -> VerifiedRecording:
        with self._disk.lock:
            recorder, self._disk.recorder = self._disk.recorder, None
            assert recorder is not None, "a recording is finished once, after its start"
            recorder.add_checkpoint(Occasion.DOWN if is_down else Occasion.RUNNING)
            recorder.close()
        if recorder.problem:
            raise ValueError(recorder.problem)
        self._recordings[directory] = VerifiedRecording(recorder, spacing, self._replay_open_max)
        return self._recordings[directory]

    def _restore(
        self, command: Mapping[str, Any], target: Path
    ) -> tuple[dict[int, tuple[int, int]], Remains]:
        time, state = command["time"], command["state"]
        recording = self._recordings[Path(command["directory"])]
        owners, remains = recording.restore(
            target, time, None if state is None else (time * self._speed, state)
        )
        if state is None:  # A real power loss leaves such a cache outdated too.
            for cache in recording.caches.outdated_in(target):
                owners.pop(cache.lstat().st_ino, None)
                cache.unlink()
        return owners, remains

    def _export(self, command: Mapping[str, Any], scratch: Path, target: Path) -> None:
        scratch.mkdir()  # The target may be on a file system that lacks what a replay needs.
        try:
            self._restore(command, scratch)
            target.mkdir(parents=True)
            copy_tree(scratch, target)
        finally:
            shutil.rmtree(scratch)

    @contextmanager
    def _emptied(self) -> Iterator[InodeTable]:
        """Remove all files of the disk, which no process is using, and hold its lock while it gets others."""
        with self._disk.lock:
            self._disk.journal.sync()  # This is faster than a rollback, and leaves nothing to undo either.
            self._disk.lose_power(None)
            remove_contents(self._backing)
            self._disk.inodes.owners = {}
            yield self._disk.inodes

    def _discard(self, directory: Path) -> None:
        with self._disk.lock:
            if (recorder := self._disk.recorder) and recorder.directory == directory:
                self._disk.recorder = None
                recorder.close()
        self._recordings.pop(directory, None)
        self._kept.pop(directory, None)
        shutil.rmtree(directory, ignore_errors=True)

    def _replay_open_max(self) -> int:
        return max(REPLAY_OPEN_MIN, self._disk.inodes.spare_count // 2)
