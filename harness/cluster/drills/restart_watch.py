"""Notices that a restart policy has hidden the crash of a node during a drill."""

from cutheal.excerpt import excerpt
from cutheal.harness.cluster.drills.calling.failures import MESSAGE_CHARS_MAX
from cutheal.harness.cluster.drills.verdict.observations import Restarts
from cutheal.harness.cluster.nodes.node import Node


class RestartWatch:
    """Counts how often a node exits by itself from now on. A stop by the drill does not count."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self._exits_before = self._count_exits()
        self._processes = [node.process]

    def note_process(self) -> None:
        """Keep the node's current process, because the node forgets how it has ended."""
        if (process := self.node.process) is not self._processes[-1]:
            self._processes.append(process)

    def restarts(self, logged_error: str | None) -> Restarts | None:
        """Return the restarts so far, if there are any."""
        exits = self._count_exits()
        if exits <= self._exits_before:
            return None
        ends = [process.exit for process in self._processes if process.earlier_restarts < exits]
        error = logged_error
        if end := ends[-1]:  # A container that its engine restarts has no such end.
            error = end.crash_message or logged_error or "; ".join([*end.last_lines[-1:], f"it {end.cause}"])
        return Restarts(
            self.node.name, exits - self._exits_before, error and excerpt(error, MESSAGE_CHARS_MAX)
        )

    def _count_exits(self) -> int:
        with self.node.state.restarting:  # A new process gets its count only after it has started.
            process = self.node.process
            return process.restarts + self.node.lifecycle.restarts.will_replace(process)
