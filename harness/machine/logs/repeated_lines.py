"""Finds the lines that a process keeps logging, which often name the reason why it makes no progress."""

import re
from collections import Counter
from typing import NamedTuple

from cutheal.harness.machine.logs.logs import LogFile, Mark

RECENT_BYTES = 1 << 20
"""No more than this is read from the end of a log."""

_VARYING = re.compile(r"\w*\d\w*")
"""Times, counters, ports and IDs, in which the repetitions of one message differ."""

_TROUBLE = re.compile(
    r"err(or|no)|exception|fail|fatal|panic|warn|cannot|can't|could not|unable|refus|reject|denied|invalid"
    r"|mismatch|timed? ?out|too (large|big|many|old)",
    re.IGNORECASE,
)


class RepeatedLine(NamedTuple):
    """The last of some lines that differ only in their numbers, and how many of them there are."""

    text: str
    times: int


def repeated_lines(log: LogFile, since: Mark, count: int) -> list[RepeatedLine]:
    """Return the most frequent lines after a mark. Those that report trouble come first.

    Otherwise an access log would push them out.
    """
    begin_bytes = max(since.offset_bytes, log.mark().offset_bytes - RECENT_BYTES)
    lines = log.lines(Mark(begin_bytes))
    if begin_bytes > since.offset_bytes:
        del lines[:1]  # It may begin in the middle.
    shapes = [(_VARYING.sub("0", line), line) for line in map(str.strip, lines) if line]
    times, latest = Counter(shape for shape, _ in shapes), dict(shapes)
    ranked = sorted(times, key=lambda shape: (not _TROUBLE.search(shape), -times[shape]))
    return [RepeatedLine(latest[shape], times[shape]) for shape in ranked[:count]]
