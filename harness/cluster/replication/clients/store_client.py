"""What one thread needs to act as a client of the store."""

from collections.abc import Iterable
from concurrent.futures import Future
from dataclasses import dataclass, field

from cutheal.harness.checkers import Operation, Value
from cutheal.harness.checkers.history.live import LiveHistory
from cutheal.harness.cluster.checks.replicas import Replicas
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.timing import Timing


@dataclass(frozen=True, slots=True)
class StoreClient:
    """One thread's connections to the nodes. It shares all other fields with the check's other threads.

    Args:
        replicas: The connections.
        history: All operations and faults so far.
        keys: The keys so far.
        timing: How long to wait for the store.
        latest_tasks: For each number that marks a thread's operations in the history, its latest task.
    """

    replicas: Replicas
    history: LiveHistory
    keys: Keys
    timing: Timing
    latest_tasks: dict[int, Future[None]] = field(default_factory=dict)

    def disconnect(self, nodes: Iterable[str]) -> None:
        """Close the connections to nodes that were killed, or the next request to each would fail."""
        for node in nodes:
            self.replicas.clients[node].close()

    def changes_of(self, key: Value) -> list[Operation]:
        """Return the writes and deletes that a key has been sent."""
        return [operation for operation in self.history.subhistory(key) if operation.f != "read"]
