"""Finds the lines of a log that most likely name the cause of a failure: those that are new, severe and rare.

A fault makes every node log errors about its connections. Those say nothing new, so they come last.
"""

import re
from collections import Counter
from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from cutheal.harness.machine.logs.log_search import blocks_with, line_start
from cutheal.harness.machine.logs.logs import LogFile, Mark
from cutheal.harness.machine.logs.repeated_lines import RECENT_BYTES, RepeatedLine, shape_of

SEARCHED_BYTES = 8 << 20
"""So much of each end of a large log is searched for warnings. Other lines count only in `RECENT_BYTES`."""

_LINE_CHARS_MAX = 2000

_LEVEL = r"warn(?:ing)?|wrn|err(?:or)?|crit(?:ical)?|severe|fatal|ftl|panic|alert|emerg"
_HAS_HIGH_LEVEL = re.compile(
    rf"\b(?:{_LEVEL.upper()})\b"
    rf"""|(?i:(?:^|\[|<|\b(?:level|lvl|severity)"?[=:] ?"?)(?:{_LEVEL})\b|\b(?:warning|fatal|panic):)"""
    r"|^[\w.]*(?:Error|Exception): "
    r'|^[WEF]\d{4} |"s": ?"[WEF]"| [WEC] \| '  # glog, MongoDB, and etcd before 3.5
    r"|^\d+:[MSXC] .{24} # "  # Redis
)
_HAS_LOW_LEVEL = re.compile(
    r"\b(?:INFO?|DEBUG|DBG|TRACE)\b"
    r"""|(?i:(?:\[|\b(?:level|lvl|severity)"?[=:] ?"?)(?:info|debug|trace)\b)|^I\d{4} |"s": ?"[ID]| I \| """
)
_ABOUT_A_CONNECTION = re.compile(
    r"connection ?(?:refused|reset|closed|lost|aborted|error)|timed? ?out|unreachable|broken pipe|\bEOF\b"
    r"|no route|deadline exceeded|disconnect|\blost (?:\w+ ){0,2}connection"
    r"|\b(?:failed|unable|not|cannot|can't|error) (?:to )?(?:connect|dial|reach|contact)",
    re.IGNORECASE,
)


class Weight(IntEnum):
    """How likely a new line is to name a cause."""

    CONNECTION_ERROR = 0
    ORDINARY = 1
    TROUBLE = 2
    """It has no level, but the words of an error. Or it is the only warning about a connection."""
    WARNING = 3
    """Its level is that of a warning, or higher."""


class NotableLine(NamedTuple):
    """A line with those that differ from it only in their numbers, and its weight."""

    line: RepeatedLine
    weight: Weight


def notable_lines(log: LogFile, since: Mark) -> list[NotableLine]:
    """Return the kinds of lines that a log has only after a mark, the weighty, rare and early ones first."""
    begin_bytes, end_bytes = since.offset_bytes, log.last_complete_line_offset().offset_bytes
    usual = set(map(shape_of, _lines_at_ends(log, 0, begin_bytes, RECENT_BYTES)))
    if end_bytes - begin_bytes <= 2 * RECENT_BYTES:
        lines = list(_lines(log, begin_bytes, end_bytes))
    else:
        middle_end = line_start(log.path, end_bytes - RECENT_BYTES)
        searched = _lines_at_ends(log, begin_bytes, middle_end, SEARCHED_BYTES)
        lines = [*filter(_HAS_HIGH_LEVEL.search, searched), *_lines(log, middle_end, end_bytes)]
    shapes = [(shape_of(line), line) for line in lines]
    times, latest = Counter(shape for shape, _ in shapes), dict(shapes)
    found = [RepeatedLine(latest[shape], times[shape]) for shape in times if shape not in usual]
    notable = [NotableLine(line, _weight_of(line)) for line in found]
    return sorted(notable, key=lambda each: (-each.weight, each.line.times))


def _weight_of(line: RepeatedLine) -> Weight:
    high, low = _HAS_HIGH_LEVEL.search(line.text), _HAS_LOW_LEVEL.search(line.text)
    is_warning = high and not (low and low.start() < high.start())
    if _ABOUT_A_CONNECTION.search(line.text):  # A single one may say what the node has done about it.
        return Weight.TROUBLE if is_warning and line.times == 1 else Weight.CONNECTION_ERROR
    if is_warning:
        return Weight.WARNING
    return Weight.TROUBLE if line.trouble_words and not low else Weight.ORDINARY


def _lines_at_ends(log: LogFile, begin_bytes: int, end_bytes: int, size_bytes: int) -> Iterator[str]:
    if end_bytes - begin_bytes > 2 * size_bytes:
        yield from _lines(log, begin_bytes, line_start(log.path, begin_bytes + size_bytes))
        begin_bytes = line_start(log.path, end_bytes - size_bytes)
    yield from _lines(log, begin_bytes, end_bytes)


def _lines(log: LogFile, begin_bytes: int, end_bytes: int) -> Iterator[str]:
    """Yield the lines between two offsets, without stack traces."""
    for block in blocks_with([""], log.path, begin_bytes, end_bytes):
        for line in block:
            if line and not line[0].isspace() and not line.startswith(("Traceback (", "Thread ")):
                yield line[:_LINE_CHARS_MAX].rstrip()
