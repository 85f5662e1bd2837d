"""Finds the errors of the application's nodes, including crashes that a restart policy has hidden."""

import re

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.drills.calling.failures import MESSAGE_CHARS_MAX
from cutheal.harness.cluster.drills.verdict.observations import Restarts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.logs.log_tail import last_lines
from cutheal.output.excerpt import excerpt

LOG_LINES = 500
_ERROR_LINE = re.compile(
    r"^(?!\s)(.*((Error|Exception): \S|\b(ERROR|CRITICAL|FATAL|error|panic)\b)|[\w.]+\.[A-Z]\w+: \S)"
)
"""A line that reports an error. The frames of a stack trace are indented."""


def last_error(node: Node, since: float) -> str | None:
    """Return the last error among the latest lines that a node has logged since a time."""
    lines = last_lines(node.log.path, LOG_LINES, node.log.size_at(round(since * 1e9)))
    return next(
        (excerpt(line, MESSAGE_CHARS_MAX) for line in reversed(lines) if _ERROR_LINE.match(line)), None
    )


class RestartWatch:
    """Counts how often a node exits by itself from now on. A stop by the drill does not count."""

    def __init__(self, node: Node) -> None:
        self._node, self._began = node, monotonic()
        self._exits_before = self._count_exits()
        self._process = node.process
        self._error: str | None = None

    def note_process(self) -> None:
        """Note why the node was restarted, if it was, before its new process buries that in the log."""
        with self._node.state.restarting:
            earlier, self._process = self._process, self._node.process
            if self._process.earlier_restarts > earlier.earlier_restarts and (end := earlier.exit):
                last_words = "; ".join([*end.last_lines[-1:], f"it {end.cause}"])
                error = end.crash_message or last_error(self._node, self._began) or last_words
                self._error = excerpt(error, MESSAGE_CHARS_MAX)

    def restarts(self) -> Restarts | None:
        """Return the restarts so far, if there are any."""
        times = self._count_exits() - self._exits_before
        if times <= 0:
            return None
        self.note_process()
        return Restarts(self._node.name, times, self._error or last_error(self._node, self._began))

    def _count_exits(self) -> int:
        with self._node.state.restarting:  # A new process gets its count only after it has started.
            process = self._node.process
            return process.restarts + self._node.lifecycle.restarts.will_replace(process)
