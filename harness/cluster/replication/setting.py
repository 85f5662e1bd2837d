"""What all steps of one replication check share."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from cutheal.harness.checkers.promises import Promises
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.checks.replicas import Replicas, happens
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.replication.results import ReplicationResult
from cutheal.harness.cluster.replication.stories import Cases
from cutheal.harness.workload.clients import FunctionClient

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CALL = "check_replication"

POLL_REAL_S = 0.1
"""A poll reads all data of every node, or adds reads to the history."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """The store, its clients and the durations.

    Args:
        parts: The cluster.
        nodes: The nodes of the store.
        writers: The names of those that are sent writes.
        promises: What the store promises.
        client_for: Creates a further client.
        replicas: The clients of the test's own thread.
        recording: The history.
        cases: The keys so far.
        for_real_s: How long a fault lasts.
        within_real_s: How long the nodes get to agree.
        result: What has been staged so far.
    """

    parts: ClusterParts
    nodes: Sequence[Node]
    writers: Sequence[str]
    promises: Promises
    client_for: Callable[[Node], FunctionClient]
    replicas: Replicas
    recording: Recording
    cases: Cases
    for_real_s: float
    within_real_s: float
    result: ReplicationResult

    def note(self, text: str, evidence: str | None = None) -> None:
        """Say in the result that the check shows less than it seems to. Only the first evidence is kept."""
        if not any(note == text or note.startswith(f"{text}: ") for note in self.result.notes):
            self.result.notes.append(f"{text}: {evidence}" if evidence else text)

    def happens(self, name: str, condition: Callable[[], object], within_real_s: float) -> bool:
        """Poll a condition, and return whether it came true in time. Raises NodeDied."""
        return happens(self.parts, name, condition, within_real_s, POLL_REAL_S)

    def run_for(self, real_s: float) -> None:
        """Let the nodes run, unless the duration is negative."""
        self.parts.waits.run_for(max(0.0, real_s) / self.parts.time_scale)

    def format_duration(self, real_s: float) -> str:
        """Format a duration in the unit of `for_s` and `within_s`."""
        scaled_s = real_s / self.parts.time_scale
        return f"{scaled_s:.0f} s" if scaled_s >= 2 else f"{scaled_s:.1f} s"
