"""Finds out which nodes accept writes, by writing keys that exist only for that purpose."""

from collections import defaultdict, deque
from collections.abc import Sequence
from concurrent.futures import Future
from functools import partial
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.rules.stories import PROBE
from cutheal.harness.cluster.replication.timing import POLL_REAL_S
from cutheal.output.excerpt import join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

OVERLAP_AFTER = 1 / 6
"""An attempt that has had no response for this fraction of `for_s` no longer holds up the next one."""

PENDING_PER_NODE = 3
"""More could occupy all threads of a server, which has four by default, and keep it from an election."""


class _Attempt(NamedTuple):
    """A write that has been started in a thread."""

    node: str
    began: float
    task: Future[None]


class WriteProbe:
    """Sends writes to nodes until enough of them have accepted one. Use a new probe for each question.

    With `threads`, the attempts overlap. A follower that forwards a write to a lost leader responds only
    after its timeout, and by then the moment of the election would be long past. Attempts that still hang
    when the wait ends go on until the block of `threads` ends.

    Args:
        client: That of the calling thread.
        threads: They run the attempts. Only a short round may pass them, because the other scenarios promise
            to call a test's functions from its own thread.
        keys_per_node: Each node is tried with so many keys in turn, in case it refuses only some keys.
    """

    def __init__(
        self, client: StoreClient, *, threads: ClientThreads | None = None, keys_per_node: int = 1
    ) -> None:
        self.accepted: dict[str, str] = {}
        """The key that each node has accepted, in the order of the responses."""
        self.last_outcomes: dict[str, Kind] = {}
        self._client = client
        self._timing = client.timing
        self._threads = threads
        self._keys_per_node = keys_per_node
        self._idle_keys: defaultdict[str, deque[str]] = defaultdict(deque)
        """The keys of each node that no attempt is using. A pending write may hold the lock of its key."""
        self._attempts: list[_Attempt] = []

    def attempt(self, node: str) -> bool:
        """Send one write from this thread, and return whether the node has accepted it."""
        return self._write(node, self._take_key(node), self._client)

    def await_any(
        self, nodes: Sequence[str], within_real_s: float, *, every_real_s: float = POLL_REAL_S
    ) -> str | None:
        """Try some nodes in turn, and return the first that accepts a write. The others are then spared."""
        self.accepted.clear()
        turns = deque(nodes)

        def has_any_accepted() -> bool:
            if self._threads is None:
                return any(map(self.attempt, nodes))
            self._start_attempt_if_due(self._threads, turns)
            return bool(self.accepted)

        name = f"{join_words(nodes, 'or')} to take a write"
        has_writer = self._timing.poll(name, has_any_accepted, within_real_s, every_real_s=every_real_s)
        return next(iter(self.accepted.copy())) if has_writer else None

    def await_all(self, nodes: Sequence[str], within_real_s: float, *, is_one_enough: bool) -> bool:
        """Try some nodes over and over, until all have accepted a write, or at least one."""

        def have_enough_accepted() -> bool:
            for node in nodes:
                if node not in self.accepted:
                    self.attempt(node)
            return bool(self.accepted) if is_one_enough else not self.refusing

        return self._timing.poll("the nodes to take writes", have_enough_accepted, within_real_s)

    @property
    def refusing(self) -> list[str]:
        """The nodes that have been tried, and have accepted nothing so far."""
        return [node for node in self.last_outcomes if node not in self.accepted]

    def _start_attempt_if_due(self, threads: ClientThreads, turns: deque[str]) -> None:
        """Try the next node in a thread, unless the latest pending attempt may still get a response soon."""
        pending = self._attempts = [attempt for attempt in self._attempts if not attempt.task.done()]
        if pending:
            # The gaps grow, so that the few attempts that may be pending span a slow election too.
            gap_real_s = max(
                OVERLAP_AFTER * self._timing.for_real_s, (pending[-1].began - pending[0].began) / 2
            )
            if monotonic() < pending[-1].began + gap_real_s:
                return
        node = turns[0]
        turns.rotate(-1)
        if not self.accepted and sum(attempt.node == node for attempt in pending) < PENDING_PER_NODE:
            task = threads.start(partial(self._write, node, self._take_key(node)))
            self._attempts.append(_Attempt(node, monotonic(), task))

    def _take_key(self, node: str) -> str:
        idle = self._idle_keys[node]
        return idle.popleft() if len(idle) >= self._keys_per_node else self._client.keys.new(PROBE)

    def _write(self, node: str, key: str, client: StoreClient) -> bool:
        keys = client.keys
        kind, _ = client.replicas.change(node, key, keys.first_values[key])
        if kind is Kind.INFO:
            keys.renewed(key, keys.first_values[key])
        self.last_outcomes[node] = kind
        self._idle_keys[node].append(key)
        if kind is Kind.OK:
            self.accepted[node] = key
        return kind is Kind.OK
