"""Sends changes from several clients at the same instant, which is what exposes a race inside a node."""

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from cutheal.clock import monotonic
from cutheal.harness.cluster.replication.changes import Change
from cutheal.harness.cluster.replication.player import TIMEOUT_PER_FAULT, Player, with_own_player
from cutheal.harness.cluster.replication.store import CheckedStore

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Row = Sequence[Change | None]
"""The changes of one instant, one for each client. None lets a client sit this row out."""


@contextmanager
def in_lockstep(
    store: CheckedStore, rows: Sequence[Row], *, pause_real_s: float = 0.0, ends_with_block: bool = False
) -> Iterator[None]:
    """Send rows of changes during a block, with one thread for each client.

    The block begins once the first row is under way. A node that has let a request time out is sent no more.

    Args:
        store: The store.
        rows: Each is sent when all responses to the one before have come.
        pause_real_s: The time between two rows.
        ends_with_block: Whether the rows that are left at the end of the block are dropped.
    """
    clients = _Clients(store, rows, pause_real_s)
    with ThreadPoolExecutor(clients.count or 1, thread_name_prefix="cutheal-client") as pool:
        threads = [
            pool.submit(with_own_player, store, column + 1, partial(clients.send_column, column))
            for column in range(clients.count)
        ]
        try:
            if threads:
                clients.has_begun.wait(store.within_real_s)
            yield
            if not ends_with_block and not store.happens(
                "the clients to finish", lambda: all(map(Future.done, threads)), store.within_real_s
            ):
                store.verdict.note("writes were too slow to send all concurrent changes; raise within_s=")
        finally:
            clients.stopping.set()
    for thread in threads:
        thread.result()


def send_in_lockstep(store: CheckedStore, rows: Sequence[Row], *, pause_real_s: float = 0.0) -> None:
    """Like `in_lockstep`, but only wait until all rows have been sent."""
    with in_lockstep(store, rows, pause_real_s=pause_real_s):
        pass


class _Clients:
    """What the threads of one `in_lockstep` share."""

    def __init__(self, store: CheckedStore, rows: Sequence[Row], pause_real_s: float) -> None:
        self.count = max(map(len, rows), default=0)
        self.has_begun, self.stopping = threading.Event(), threading.Event()
        self._rows = rows
        self._pause_real_s = pause_real_s
        self._timeout_real_s = TIMEOUT_PER_FAULT * store.for_real_s
        self._barrier = threading.Barrier(self.count or 1, action=self.has_begun.set)
        self._unresponsive: set[str] = set()

    def send_column(self, column: int, player: Player) -> None:
        """Send one client's change of each row."""
        try:
            for row in self._rows:
                self._barrier.wait()
                for change in filter(None, row[column : column + 1]):
                    self._send(player, *change)
                if self.stopping.wait(self._pause_real_s):
                    self._barrier.abort()
        except threading.BrokenBarrierError:
            pass  # Another client has ended the rows.
        except BaseException:
            self._barrier.abort()
            raise
        finally:
            self.has_begun.set()

    def _send(self, player: Player, node: str, key: str, value: str | None) -> None:
        began = monotonic()
        has_failed = node not in self._unresponsive and not player.takes(node, key, value)
        if has_failed and monotonic() - began > self._timeout_real_s:
            self._unresponsive.add(node)
