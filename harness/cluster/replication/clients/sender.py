"""Sends changes during a fault, in which some nodes may be unable to take them."""

from collections.abc import Sequence

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.cluster.checks.replicas import change_of
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.clients.write_probe import WriteProbe
from cutheal.harness.cluster.replication.rules.sharding import Tactics
from cutheal.harness.cluster.replication.rules.unfinished_stories import Sent
from cutheal.harness.cluster.replication.rules.writer_health import WriterHealth, is_worth_probing
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

PROBE_KEYS = 4
"""An unavailable node is probed with so many keys in turn, because it may refuse only some."""


class Sender:
    """Sends each change to a node that is available. Create a new one whenever a fault begins or ends."""

    def __init__(self, store: CheckedStore, client: StoreClient, tactics: Tactics) -> None:
        self.tactics = tactics
        self.health = WriterHealth()
        self.first_acknowledged_at: float | None = None
        """The CLOCK_MONOTONIC time at which a change other than a probe first succeeded."""
        self._store = store
        self._client = client
        self._probe = WriteProbe(client, keys_per_node=PROBE_KEYS)
        self._began = monotonic()
        self._has_probe_failed = False

    def send(
        self, preferred: str, key: str, values: Sequence[str | None], *, reads_back: bool = False
    ) -> Sent:
        """Give a key some values through one node, up to the first error. None stands for a delete.

        Reading the key back proves that the node has had its value, even if that later loses a conflict.
        """
        node = self.await_writer(preferred)
        if node is None:
            return Sent(None, values, is_acknowledged=False)
        for position, value in enumerate(values):
            kind, _ = self._perform(node, change_of(key, value))
            if kind is Kind.FAIL and position == 0 and self.tactics.tries_other_nodes:
                node, kind = self._offer_to_others(node, change_of(key, value))
            if kind is not Kind.OK:
                return Sent(node, values, is_acknowledged=False)
        if reads_back:
            self.read(node, key)
        return Sent(node, values, is_acknowledged=True)

    def read(self, node: str, key: str) -> tuple[Kind, object]:
        """Read a key on a node. An error counts against that node."""
        return self._perform(node, Call(f="read", key=key))

    def available_writers(self, preferred: str) -> list[str]:
        """Return the nodes that are worth sending a story to, the preferred one first."""
        return [node for node in self._running_writers(preferred) if node not in self.health.unavailable]

    def await_writer(self, preferred: str) -> str | None:
        """Return an available writer. If there is none, probe the nodes until `for_s` has passed."""
        if available := self.available_writers(preferred):
            return available[0]
        left_real_s = max(0.0, self._began + self._client.timing.for_real_s - monotonic())
        if not is_worth_probing(
            has_time_left=left_real_s > 0,
            has_any_succeeded=self.first_acknowledged_at is not None,
            has_probe_failed=self._has_probe_failed,
        ):
            return None
        node = self._probe.await_any(self._running_writers(preferred), left_real_s)
        self._has_probe_failed = node is None
        if node:
            self.health.on_acknowledged(node)
        return node

    def has_recovered(self, node: str) -> bool:
        """Probe a node if it is unavailable, and return whether that has made it available."""
        if node in self.health.unavailable and self._probe.attempt(node):
            self.health.on_acknowledged(node)
            return True
        return False

    def _running_writers(self, preferred: str) -> list[str]:
        return sorted(self._store.running_writers, key=lambda name: name != preferred)

    def _offer_to_others(self, refuser: str, change: Call) -> tuple[str, Kind]:
        """Send a refused change to the other nodes. Return the first that may have taken it."""
        for node in self.available_writers(refuser):
            if node != refuser and (kind := self._perform(node, change)[0]) is not Kind.FAIL:
                return node, kind
        return refuser, Kind.FAIL

    def _perform(self, node: str, call: Call) -> tuple[Kind, object]:
        began = monotonic()
        kind, result = self._client.replicas.perform(node, call)
        duration = (monotonic() - began) / self._client.timing.for_real_s
        self.health.on_response(node, call.f, kind, duration, self.tactics)
        if kind is Kind.OK and call.f != "read":
            self.first_acknowledged_at = self.first_acknowledged_at or monotonic()
        return kind, result
