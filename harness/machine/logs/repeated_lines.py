"""Finds the lines that a process keeps logging, which often name the reason why it makes no progress."""

import re
from collections import Counter
from typing import NamedTuple

from cutheal.harness.machine.logs.logs import LogFile, Mark

RECENT_BYTES = 1 << 20
"""No more than this is read from the end of a log."""

_VARYING = re.compile(r"\b[^\W\d]*+\d\w*")
"""Times, counters, ports and IDs, in which the repetitions of one message differ.

A match begins only where a word does, or the time for a long word would grow with the square of its length.
"""

_TROUBLE = re.compile(
    r"err(or|no)|exception|fail|fatal|panic|warn|cannot|can't|could not|unable|refus|reject|denied|invalid"
    r"|mismatch|timed? ?out|too (large|big|many|old)|unexpected|abort|permission",
    re.IGNORECASE,
)


class RepeatedLine(NamedTuple):
    """The last of some lines that differ only in their numbers, and how many of them there are."""

    text: str
    times: int

    @property
    def shape(self) -> str:
        """What all of those lines have in common."""
        return shape_of(self.text)

    @property
    def trouble_words(self) -> int:
        """How many of its words are typical of an error or a warning."""
        return len(_TROUBLE.findall(self.shape))


def repeated_lines(log: LogFile, since: Mark, count: int, times_min: int = 1) -> list[RepeatedLine]:
    """Return the most frequent lines after a mark. Those that report trouble come first.

    Otherwise an access log would push them out.
    """
    shapes = [(shape_of(line), line) for line in map(str.strip, _recent_lines(log, since)) if line]
    times, latest = Counter(shape for shape, _ in shapes), dict(shapes)
    frequent = (shape for shape in times if times[shape] >= times_min)
    ranked = sorted(frequent, key=lambda shape: (not _TROUBLE.search(shape), -times[shape]))
    return [RepeatedLine(latest[shape], times[shape]) for shape in ranked[:count]]


def shape_of(line: str) -> str:
    """Return a line without the numbers in which its repetitions differ."""
    return _VARYING.sub("0", line)


def _recent_lines(log: LogFile, since: Mark) -> list[str]:
    """Return the last complete lines after a mark. The amount is fixed, however fast the log grows."""
    begin_bytes = max(since.offset_bytes, log.mark().offset_bytes - RECENT_BYTES)
    try:
        with log.path.open("rb") as file:
            file.seek(begin_bytes)
            complete, _, _ = file.read(RECENT_BYTES).rpartition(b"\n")
    except FileNotFoundError:
        return []
    lines = complete.decode(errors="backslashreplace").splitlines()
    return lines[1:] if begin_bytes > since.offset_bytes else lines  # The first may begin in the middle.
