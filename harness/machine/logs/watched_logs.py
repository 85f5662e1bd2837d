"""Quotes what some processes keep logging during a wait, for its progress lines and for its failure."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from cutheal.harness.machine.logs.logs import LogFile, Mark
from cutheal.harness.machine.logs.repeated_lines import RepeatedLine, repeated_lines
from cutheal.output.excerpt import UNWRAPPED_CHARS_MAX, excerpt, pluralize, wrap_long_lines

TIMES_MIN = 3
"""A line counts as repeated once it has been logged this often."""

CANDIDATES_PER_LOG = 20
LINES_PER_LOG = 3
LINES_MAX = 6
QUOTE_CHARS_MAX = 2 * UNWRAPPED_CHARS_MAX


class _Quote(NamedTuple):
    """A repeated line, the log that it is from, and the other logs that repeat it too."""

    name: str
    line: RepeatedLine
    others: list[str]

    def __str__(self) -> str:
        others = f" (also {pluralize(len(self.others), 'other node')})" if self.others else ""
        text = excerpt(self.line.text, QUOTE_CHARS_MAX)
        return f"{self.name} logged {pluralize(self.line.times, 'time')}{others}: {text}"


class WatchedLogs:
    """What is added to some logs from now on. Nothing is read until a message needs it.

    Args:
        logs: The log of each node, by its name.
        awaited: The nodes that the wait is for. Of the others, only lines that report trouble are quoted.
    """

    def __init__(self, logs: Mapping[str, LogFile], awaited: Collection[str]) -> None:
        self._starts = {name: (log, log.mark()) for name, log in logs.items()}
        self._awaited = awaited

    def with_most_repeated(self, progress: str) -> str:
        """Return a progress line with the most telling of the repeated lines, if there is one."""
        quotes = self._quotes()
        if not quotes:
            return progress
        if progress.endswith(f"{quotes[0].name} logged: {quotes[0].line.text}"):
            return f"{progress} ({pluralize(quotes[0].line.times, 'time')})"
        return f"{progress}; {quotes[0]}"

    def summary(self) -> str:
        """Return a few lines to append to the message of a timeout. It is empty if nothing was repeated."""
        lines = "".join(f"\n    {quote}" for quote in self._quotes())
        return wrap_long_lines(f"\nrepeated during the wait:{lines}") if lines else ""

    def _quotes(self) -> list[_Quote]:
        """Return the lines that report trouble first. The logs take turns, so that none fills the list."""
        ranked = []
        for name, (log, start) in self._starts.items():
            is_awaited = name in self._awaited
            for turn, line in enumerate(_telling_lines(log, start)):
                if is_awaited or line.trouble_words:
                    ranked.append(((not line.trouble_words, turn, not is_awaited, -line.times), name, line))
        by_shape: dict[str, _Quote] = {}
        for _, name, line in sorted(ranked):
            if line.shape in by_shape:
                by_shape[line.shape].others.append(name)
            else:
                by_shape[line.shape] = _Quote(name, line, [])
        return list(by_shape.values())[:LINES_MAX]


def _telling_lines(log: LogFile, since: Mark) -> list[RepeatedLine]:
    """Return the repeated lines of one log that most likely name a cause, the best first.

    A loop of retries logs all of its lines about equally often, so among those the wording decides.
    """
    lines = repeated_lines(log, since, CANDIDATES_PER_LOG, TIMES_MIN)

    def rank(line: RepeatedLine) -> tuple[bool, bool, int]:
        return not line.trouble_words, 2 * line.times < lines[0].times, -line.trouble_words

    return sorted(lines, key=rank)[:LINES_PER_LOG]
