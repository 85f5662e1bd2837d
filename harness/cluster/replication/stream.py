"""Keeps writes and deletes under way on every node, while the test's thread injects and heals faults."""

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import chain, cycle

from cutheal.harness.cluster.replication.player import Player, with_own_player
from cutheal.harness.cluster.replication.store import CheckedStore
from cutheal.harness.cluster.replication.stories import STREAM_STORIES

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

STORIES_PER_FAULT = 150
"""How many stories all nodes together play in the time that a fault usually lasts."""


@contextmanager
def streaming(store: CheckedStore, prepared: Sequence[str]) -> Iterator[None]:
    """Play the stories of the prepared keys and of new ones during a block, with one thread for each node."""
    stopping = threading.Event()
    writers = store.writers
    pause_real_s = store.for_real_s / STORIES_PER_FAULT * len(writers)

    def stream(number: int, player: Player) -> None:
        here, there = writers[number], writers[(number + 1) % len(writers)]
        fresh = map(store.keys.new, cycle(store.keys.select(STREAM_STORIES) or STREAM_STORIES[:1]))
        alternating = chain.from_iterable(zip(prepared[number :: len(writers)], fresh, strict=False))
        for key in chain(alternating, fresh):
            player.begin_phase()  # The faults come and go, so no node is given up.
            player.play([key], here, there)
            player.play_waiting_stories()
            if stopping.wait(pause_real_s):
                return

    with ThreadPoolExecutor(len(writers), thread_name_prefix="cutheal-stream") as pool:
        try:
            streams = [
                pool.submit(with_own_player, store, number + 1, partial(stream, number))
                for number in range(len(writers))
            ]
            yield
        finally:
            stopping.set()
    for finished in streams:
        finished.result()
