"""Observes what the nodes of the user's own programs do unnoticed."""

from pathlib import Path

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.shared_files import describe_shared_files
from cutheal.outcomes.verdicts import Observation


class NodeWarnings:
    """Watches the nodes of the cluster in a directory for dead threads and shared files."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._all_nodes: list[Node] = []
        self._nodes: list[Node] = []
        self._started_ns = self._ready_ns = 0
        self.has_lost_thread = False

    def watch(self, node: Node) -> None:
        """Include a node that has not been started yet."""
        self._all_nodes.append(node)
        if node.state.spec.is_users:
            self._nodes.append(node)

    def on_start(self) -> None:
        """Note that nodes are about to be started."""
        self._started_ns = self._started_ns or self._file_time_ns()

    def on_ready(self) -> None:
        """Note that the cluster has become ready."""
        self._ready_ns = self._file_time_ns()

    def look(self) -> None:
        """Take in what the nodes have done so far. Closing the cluster removes the evidence."""
        for node in self._nodes:
            node.lifecycle.journal.read()
            process = node.state.last_process
            if process and process.is_alive and not node.state.spec.container:
                for pid in process.live_pids:
                    node.lifecycle.journal.note_open_files(pid)

    def before_fault(self) -> None:
        """Note that a fault is about to begin."""
        for node in self._all_nodes:
            node.state.fault_marks.append((monotonic(), node.log.last_complete_line_offset()))
        for node in self._nodes:
            node.lifecycle.journal.before_fault()

    def take_dead_threads(self) -> list[Observation]:
        """Observe the threads and tasks that `look` has found dead since the last call."""
        deaths = [death for node in self._nodes for death in node.lifecycle.journal.take_deaths(node.name)]
        self.has_lost_thread |= bool(deaths)
        return deaths

    def shared_files(self) -> list[str]:
        """Describe the data files that `look` has found several nodes to use."""
        journals = {node.name: node.lifecycle.journal for node in self._nodes}
        return describe_shared_files(journals, self._started_ns, self._ready_ns or self._started_ns)

    def _file_time_ns(self) -> int:
        """Read the clock that dates files. It lags behind `time.time()`, which a test may have frozen."""
        self._directory.touch()
        return self._directory.stat().st_mtime_ns
