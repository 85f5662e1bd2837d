"""Sends changes from clients that do not wait for each other, so that a node always has some under way."""

import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from cutheal.harness.cluster.replication.changes import Change
from cutheal.harness.cluster.replication.player import Player, with_own_player
from cutheal.harness.cluster.replication.store import CheckedStore

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CLIENTS_MAX = 16

BACKOFF_PER_FAULT = 1 / 100
"""A client waits this fraction of a fault's duration after a failure. Refusals would use up its changes."""

POLL_REAL_S = 0.005


class Flow:
    """The clients of one `flowing` block. Unlike those in lockstep, they go on after a timeout."""

    def __init__(self, store: CheckedStore, pool: ThreadPoolExecutor) -> None:
        self.clients: list[Future[None]] = []
        self.stopping = threading.Event()
        self.unacknowledged = 0
        """The number of changes that have failed, or that are under way."""
        self._store = store
        self._pool = pool
        self._lock = threading.Lock()

    def add_client(self, changes: Iterable[Change], *, pause_real_s: float = 0.0) -> None:
        """Start a client that sends changes one after the other, and at least its first."""
        task = partial(self._send, changes, pause_real_s)
        self.clients.append(self._pool.submit(with_own_player, self._store, len(self.clients) + 1, task))

    def await_end(self, within_real_s: float) -> None:
        """Wait until all clients so far have had their last response, or the time is up."""

        def have_finished() -> bool:
            return all(client.done() for client in self.clients)

        self._store.happens("the clients to finish", have_finished, within_real_s, poll_real_s=POLL_REAL_S)

    def _send(self, changes: Iterable[Change], pause_real_s: float, player: Player) -> None:
        backoff_real_s = max(pause_real_s, BACKOFF_PER_FAULT * self._store.for_real_s)
        for change in changes:
            with self._lock:
                self.unacknowledged += 1
            if is_taken := player.takes(*change):
                with self._lock:
                    self.unacknowledged -= 1
            if self.stopping.wait(pause_real_s if is_taken else backoff_real_s):
                return


@contextmanager
def flowing(store: CheckedStore) -> Iterator[Flow]:
    """Let a block start clients. At its end they finish their present request, and drop the others."""
    with ThreadPoolExecutor(CLIENTS_MAX, thread_name_prefix="cutheal-client") as pool:
        flow = Flow(store, pool)
        try:
            yield flow
        finally:
            flow.stopping.set()
    for client in flow.clients:
        client.result()
