"""A finished recording, which is verified by replaying it once, and from which any instant is restored.

The test's process reaches a node's files without the simulated disk, so a recording cannot see what it
changes. Comparing a replay with each checkpoint finds such changes.
"""

import shutil
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from cutheal.clock import monotonic, wall_ns
from cutheal.excerpt import printable
from cutheal.harness.machine.disks.recording.control import REQUESTS_FILE
from cutheal.harness.machine.disks.recording.file_trees import differing_paths
from cutheal.harness.machine.disks.recording.recorder import Mark, Occasion
from cutheal.harness.machine.disks.recording.replay import MissingFile, Replay
from cutheal.harness.machine.disks.recording.request_log import LoggedRequest, read_requests

FILE_TIME_LAG_S = 0.05
"""The kernel stamps files with a coarse clock, which is behind the exact one by less than this."""

_BEHIND_THE_DISK = (
    "while the node was running, and not through its simulated disk, so the time of that is unknown; "
    "change its data_dir before the block, or while it is down"
)


class VerifiedRecording:
    """The checkpoints and requests of one disk.

    Args:
        directory: The directory of the recording.
        marks: Its checkpoints, of which the last one ends it.
        open_max: Returns how many inodes a replay may keep open.

    Raises:
        ValueError: The requests do not lead to the files that the disk really had.
    """

    def __init__(self, directory: Path, marks: Sequence[Mark], open_max: Callable[[], int]) -> None:
        self._directory = directory
        self._open_max = open_max
        self._end_offset = marks[-1].offset
        self._starts: list[Mark] = []
        """The checkpoints that the requests before them do not lead to, oldest first."""
        self.gaps: list[tuple[float, float]] = []
        """The periods in which the node was down and its files were changed, at some unknown time."""
        remaining = list(marks)
        while remaining:
            self._starts.append(remaining.pop(0))
            self._drop_reached(remaining)

    def restore(self, target: Path, time: float, power_loss_at: float | None) -> dict[int, tuple[int, int]]:
        """Fill an empty directory with the files of an instant, and return their `InodeTable.owners`.

        Args:
            target: A directory on the file system of the recording.
            time: A CLOCK_MONOTONIC time. The steps with an earlier stamp have been done.
            power_loss_at: The same time on the journal's clock, if what was not durable is to be lost.
        """
        index = max(0, bisect_right(self._starts, time, key=lambda mark: mark.time) - 1)
        start, *later = self._starts[index:]
        with closing(self._replay(start, target)) as replay:
            for logged in self._requests(start.offset, later[0].offset if later else self._end_offset):
                if logged.time >= time:
                    break
                replay.execute(logged)
            if power_loss_at is not None:
                replay.lose_power(power_loss_at)
            return replay.owners

    def _drop_reached(self, marks: list[Mark]) -> None:
        """Replay from the latest start, and remove each next checkpoint as long as the replay reaches it."""
        if not marks:
            return
        scratch, offset = self._directory / "scratch", self._starts[-1].offset
        scratch.mkdir()
        with ExitStack() as cleanup:
            cleanup.callback(shutil.rmtree, scratch)
            replay = cleanup.enter_context(closing(self._replay(self._starts[-1], scratch)))
            while marks:
                mark = marks[0]
                self._execute(replay, offset, mark.offset)
                if mark.occasion is Occasion.REPLACED:
                    return
                if paths := differing_paths(scratch, mark.checkpoint.files):
                    _require_changed_while_down(mark, paths, self._starts[-1].time)
                    self.gaps.append((mark.quiet_since, mark.time))
                    return
                offset = mark.offset
                shutil.rmtree(marks.pop(0).checkpoint.directory)

    def _execute(self, replay: Replay, start: int, stop: int) -> None:
        try:
            for logged in self._requests(start, stop):
                replay.execute(logged)
        except MissingFile as missing:
            raise ValueError(f"`{printable(missing.path)}` was created {_BEHIND_THE_DISK}") from None
        except (FileExistsError, FileNotFoundError) as error:
            raise ValueError(f"`{printable(str(error.filename))}` was changed {_BEHIND_THE_DISK}") from None

    def _replay(self, start: Mark, target: Path) -> Replay:
        return Replay(start.checkpoint, target, self._directory / "trash", self._open_max())

    def _requests(self, start: int, stop: int) -> Iterator[LoggedRequest]:
        return read_requests(self._directory / REQUESTS_FILE, start, stop)


def _require_changed_while_down(mark: Mark, paths: Sequence[str], since: float) -> None:
    """Raise ValueError if one of these files has changed after the time `since`, but while the node ran."""
    wall_offset_s = wall_ns() / 1e9 - monotonic()
    for path in paths:
        is_too_early = mark.occasion is Occasion.RUNNING
        with suppress(FileNotFoundError, NotADirectoryError):  # A removal leaves no time behind.
            status = (mark.checkpoint.files / path).lstat()
            is_too_early |= since < status.st_mtime - wall_offset_s < mark.quiet_since - FILE_TIME_LAG_S
        if is_too_early:
            raise ValueError(f"`{printable(path)}` was changed {_BEHIND_THE_DISK}")
