"""Clients that change keys in lockstep, or as a stream. `ClientThreads.send` starts an independent one."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import chain, cycle

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.player import Player
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.results import ResultBuilder
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.rules.stories import STREAM_STORIES
from cutheal.harness.cluster.replication.rules.writer_health import TIMEOUT_AFTER
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Row = Sequence[Change | None]
"""The changes of one instant, one for each client. A client with None sends nothing in this row."""

STREAMED_STORIES_PER_FAULT = 150
"""All clients of a stream together play so many stories in `for_s`."""


@contextmanager
def in_lockstep(
    client: StoreClient,
    verdict: ResultBuilder,
    rows: Sequence[Row],
    *,
    pause_real_s: float = 0.0,
    ends_with_block: bool = False,
) -> Iterator[None]:
    """Send the changes of each row at the same instant, which is what exposes a race inside a node.

    The block begins once the first row is under way. A node that has let a request time out is sent no more,
    because every later row would wait for that timeout too.

    Args:
        client: That of the test's thread.
        verdict: It gets a gap if the rows take too long.
        rows: Each is sent when all responses to the one before have come.
        pause_real_s: The time between two rows.
        ends_with_block: Whether the rows that are left at the end of the block are dropped.
    """
    client_count = max(map(len, rows), default=0)
    has_begun = threading.Event()
    barrier = threading.Barrier(client_count or 1, action=has_begun.set)
    timed_out: set[str] = set()

    def send_column(column: int, own: StoreClient) -> None:
        try:
            for row in rows:
                barrier.wait()
                change = row[column] if column < len(row) else None
                if change and change.node not in timed_out and _times_out(own, change):
                    timed_out.add(change.node)
                if threads.stopping.wait(pause_real_s):
                    barrier.abort()
        except threading.BrokenBarrierError:
            pass  # Another client has stopped, or has raised an error.
        except BaseException:
            barrier.abort()
            raise
        finally:
            has_begun.set()

    with ClientThreads(client) as threads:
        for column in range(client_count):
            threads.start(partial(send_column, column))
        if client_count:
            has_begun.wait(client.timing.within_real_s)
        yield
        if not ends_with_block and not threads.await_end(client.timing.patience_real_s):
            verdict.observe(
                Case.MISSED_ROUND, "writes were too slow to send all concurrent changes; raise within_s="
            )


def _times_out(client: StoreClient, change: Change) -> bool:
    """Send a change, and return whether it has failed after a long wait."""
    began = monotonic()
    kind, _ = client.replicas.change(*change)
    return kind is not Kind.OK and monotonic() - began > TIMEOUT_AFTER * client.timing.for_real_s


@contextmanager
def streaming(
    store: CheckedStore,
    client: StoreClient,
    verdict: ResultBuilder,
    prepared: Sequence[str],
    stories_per_fault: int = STREAMED_STORIES_PER_FAULT,
) -> Iterator[None]:
    """Play stories on every writer during a block, in which the test's thread injects and heals faults.

    Each writer has one client. That alternates between its share of the prepared keys and new keys, and goes
    on with new keys alone.
    """
    writers = list(store.writers)
    pause_real_s = client.timing.for_real_s / stories_per_fault * len(writers)

    def stream(number: int, own: StoreClient) -> None:
        player = Player(store, own, verdict)
        here, there = writers[number], writers[(number + 1) % len(writers)]
        fresh = map(client.keys.new, cycle(client.keys.select(STREAM_STORIES) or STREAM_STORIES[:1]))
        alternating = chain.from_iterable(zip(prepared[number :: len(writers)], fresh, strict=False))
        for key in chain(alternating, fresh):
            player.begin_phase()  # The faults come and go, so no node stays marked as unavailable.
            player.play([key], here, there)
            player.play_waiting_stories()
            if threads.stopping.wait(pause_real_s):
                return

    with ClientThreads(client) as threads:
        for number in range(len(writers)):
            threads.start(partial(stream, number))
        yield
