"""Reads the log file of a process incrementally, and waits for a line to appear in it."""

import os
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from cutheal.harness.machine.logs.log_search import line_start
from cutheal.harness.machine.logs.log_tail import (
    last_lines,
)
from cutheal.harness.machine.waits.waiting import wait_for

# Only complete lines are matched. A mark is a byte offset, so it stays valid when the log grows, even if a
# restarted process appends to it.

_BLOCK_BYTES = 1 << 20


class Mark(Struct, frozen=True):
    """A position in a log. Everything after it was written later."""

    offset_bytes: int


class LogFile:
    """The log at `path`, which need not exist yet."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def mark(self) -> Mark:
        """Return the current end of the log."""
        try:
            return Mark(self.path.stat().st_size)
        except FileNotFoundError:
            return Mark(0)

    def last_complete_line_offset(self) -> Mark:
        """Return the end of the last complete line."""
        return Mark(line_start(self.path, self.mark().offset_bytes))

    def cut_back(self, mark: Mark) -> None:
        """Truncate the log at the mark. Running processes are unaffected, because they use O_APPEND."""
        os.truncate(self.path, mark.offset_bytes)

    def lines(self, mark: Mark | None = None) -> list[str]:
        """Return the complete lines after `mark`, or all of them if no mark is given."""
        return LogFollower(self.path, mark).read()

    def last_lines(self, count: int) -> tuple[str, ...]:
        """Return the last lines, including an incomplete final line."""
        return last_lines(self.path, count)


class Log(LogFile):
    """The log of one process.

    Example:
        Log(path).wait_for("ready", within_real_s=5)
    """

    def __init__(self, path: Path, interrupt: Callable[[], object] | None = None) -> None:
        """`interrupt` is called during every wait, and can abort it by raising, for example if the process
        died.
        """
        super().__init__(path)
        self._interrupt = interrupt

    def wait_for(self, pattern: str, mark: Mark | None = None, *, within_real_s: float) -> str:
        """Return the first complete line after `mark` that matches a regular expression.

        Raises:
            WaitTimeout: No line matched in time. The message quotes the last line.
            ProcessDied: The process exited without writing such a line.
            LauncherDied: The launcher is gone.
        """
        expression = re.compile(pattern)
        follower = LogFollower(self.path, mark)
        line = wait_for(
            f"a line that matches {expression.pattern!r} in {self.path}",
            lambda: follower.find(expression),
            lambda line: line is not None,
            within_real_s,
            describe=lambda _: f"{follower.count} lines, the last one {follower.last!r}",
            interrupt=self._interrupt,
        )
        assert line is not None
        return line


class LogFollower:
    """Follows a growing log, like `tail -f`. Each call continues where the previous one stopped."""

    def __init__(self, path: Path, mark: Mark | None) -> None:
        self._path = path
        self.offset_bytes = mark.offset_bytes if mark else 0
        self.count = 0
        """The number of lines read so far."""
        self.last = ""

    def read(self) -> list[str]:
        """Return the complete lines that were added since the last call."""
        return [line for block in self.blocks() for line in block]

    def find(self, pattern: str | re.Pattern[str]) -> str | None:
        """Return the first new line that matches, or None. It reads in blocks, so memory use is bounded."""
        expression = re.compile(pattern)
        lines = (line for block in self.blocks() for line in block)
        return next((line for line in lines if expression.search(line)), None)

    def blocks(self) -> Iterator[list[str]]:
        """Like `read`, but yield the lines in blocks of a bounded size."""
        with suppress(FileNotFoundError), self._path.open("rb") as file:
            file.seek(self.offset_bytes)
            ends_with_newline = True
            while ends_with_newline and (lines := file.readlines(_BLOCK_BYTES)):
                ends_with_newline = lines[-1].endswith(b"\n")
                complete = b"".join(lines if ends_with_newline else lines[:-1])
                self.offset_bytes += len(complete)
                block = complete.decode(errors="backslashreplace").splitlines()
                self.count += len(block)
                self.last = block[-1] if block else self.last
                yield block
