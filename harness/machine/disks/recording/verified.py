"""A finished recording, which is verified by replaying it once, and from which any instant is restored.

The test's process reaches a node's files without the simulated disk, so a recording cannot see what it
changes. Comparing a replay with each checkpoint finds such changes.
"""

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import NamedTuple

from cutheal.execution.clock import monotonic, wall_ns
from cutheal.harness.machine.disks.power_states import PowerState
from cutheal.harness.machine.disks.recording.checkpoint import Checkpoint
from cutheal.harness.machine.disks.recording.control import REQUESTS_FILE, Remains, Spacing
from cutheal.harness.machine.disks.recording.file_trees import differing_paths, stored_bytes
from cutheal.harness.machine.disks.recording.recorder import Mark, Occasion, Recorder
from cutheal.harness.machine.disks.recording.replay import MissingFile, Replay
from cutheal.harness.machine.disks.recording.request_log import LoggedRequest, read_requests
from cutheal.output.excerpt import printable

FILE_TIME_LAG_S = 0.05
"""The kernel stamps files with a coarse clock, which is behind the exact one by less than this."""


class _Start(NamedTuple):
    """A checkpoint from which a replay can begin.

    Args:
        checkpoint: The files.
        time: It is of use for the instants after this CLOCK_MONOTONIC time.
        offset: The place of the next request in the log.
        suits_power_loss: False if it has data that was not durable, which a replay from it would keep.
    """

    checkpoint: Checkpoint
    time: float
    offset: int
    suits_power_loss: bool = True


class VerifiedRecording:
    """The checkpoints and requests of one disk.

    Args:
        recorder: What has written the recording. Its last checkpoint ends it.
        spacing: How often the verification adds a checkpoint of its own.
        open_max: Returns how many inodes a replay may keep open.

    Raises:
        ValueError: The requests do not lead to the files that the disk really had.
    """

    def __init__(self, recorder: Recorder, spacing: Spacing, open_max: Callable[[], int]) -> None:
        self._directory = recorder.directory
        self._scratch = recorder.directory / "scratch"
        self.caches = recorder.caches
        self._spare_bytes = recorder.spare_bytes
        self._spacing = spacing
        self._open_max = open_max
        self._end_offset = recorder.marks[-1].offset
        self._starts: list[_Start] = []
        """Oldest first. They include each mark that the requests before it do not lead to."""
        self.gaps: list[tuple[float, float]] = []
        """The periods in which the node was down and its files were changed, at some unknown time."""
        remaining = list(recorder.marks)
        while remaining:
            mark = remaining.pop(0)
            self._starts.append(_Start(mark.checkpoint, mark.time, mark.offset))
            if remaining:
                self._drop_reached(remaining)

    def restore(
        self, target: Path, time: float, power_loss: tuple[float, PowerState] | None
    ) -> tuple[dict[int, tuple[int, int]], Remains]:
        """Fill an empty directory with the files of an instant. Return their `InodeTable.owners` and losses.

        Args:
            target: A directory on the file system of the recording.
            time: A CLOCK_MONOTONIC time. The steps with an earlier stamp have been done.
            power_loss: The same time on the journal's clock, and what the disk keeps, if it loses power.
        """
        suitable = (start for start in self._starts if start.suits_power_loss or power_loss is None)
        start = [self._starts[0], *(start for start in suitable if start.time < time)][-1]
        with closing(self._replay(start, target)) as replay:
            for logged in self._requests(start.offset, self._end_offset):
                if logged.time >= time:
                    break
                replay.execute(logged)
            return replay.owners, replay.lose_power(*power_loss) if power_loss else Remains()

    def _drop_reached(self, marks: list[Mark]) -> None:
        """Replay from the latest start, and remove each next mark as long as the replay reaches it."""
        start = self._starts[-1]
        offset = start.offset
        self._scratch.mkdir()
        with ExitStack() as cleanup:
            cleanup.callback(shutil.rmtree, self._scratch)
            replay = cleanup.enter_context(closing(self._replay(start, self._scratch)))
            while marks:
                mark = marks[0]
                try:
                    self._execute(replay, offset, mark.offset)
                except MissingFile as missing:
                    raise _changed_while_running(missing.path) from None
                except (FileExistsError, FileNotFoundError) as error:
                    raise _changed_while_running(str(error.filename)) from None
                if mark.occasion is Occasion.REPLACED:
                    return
                if paths := differing_paths(self._scratch, mark.checkpoint.files):
                    _require_changed_while_down(mark, paths, start.time)
                    self.gaps.append((mark.quiet_since, mark.time))
                    return
                offset = mark.offset
                shutil.rmtree(marks.pop(0).checkpoint.directory)

    def _execute(self, replay: Replay, offset: int, stop: int) -> None:
        """Execute a part of the log, and add starts on the way, preferably where all is durable."""
        spacing = self._spacing
        count, due_offset = 0, 0
        for logged in self._requests(offset, stop):
            replay.execute(logged)
            offset += logged.size_bytes
            count += 1
            is_due = count >= spacing.requests * (1 if replay.is_durable else 2)
            if not is_due or offset < due_offset:
                continue
            copy_bytes = stored_bytes(self._scratch)
            due_offset = self._starts[-1].offset + round(spacing.log_per_copy * copy_bytes)
            count = 0
            if offset >= due_offset and copy_bytes <= self._spare_bytes:
                checkpoint = replay.take_checkpoint(self._directory / f"start-{len(self._starts)}")
                self._spare_bytes -= stored_bytes(checkpoint.directory)
                self._starts.append(_Start(checkpoint, logged.time, offset, replay.is_durable))

    def _replay(self, start: _Start, target: Path) -> Replay:
        return Replay(start.checkpoint, target, self._directory / "trash", self._open_max())

    def _requests(self, start: int, stop: int) -> Iterator[LoggedRequest]:
        return read_requests(self._directory / REQUESTS_FILE, start, stop)


def _changed_while_running(path: str) -> ValueError:
    return ValueError(
        f"`{printable(path)}` was changed while the node was running, and not through its simulated disk, "
        "so the time of that is unknown; change its data_dir before the block, or while it is down"
    )


def _require_changed_while_down(mark: Mark, paths: Sequence[str], since: float) -> None:
    """Raise ValueError if one of these files has changed after the time `since`, but while the node ran."""
    wall_offset_s = wall_ns() / 1e9 - monotonic()
    for path in paths:
        is_too_early = mark.occasion is Occasion.RUNNING
        with suppress(FileNotFoundError, NotADirectoryError):  # A removal leaves no time behind.
            status = (mark.checkpoint.files / path).lstat()
            is_too_early |= since < status.st_mtime - wall_offset_s < mark.quiet_since - FILE_TIME_LAG_S
        if is_too_early:
            raise _changed_while_running(path)
