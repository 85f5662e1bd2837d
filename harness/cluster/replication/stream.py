"""Keeps writes and deletes under way on every node, while the test's thread injects and heals faults."""

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import chain, cycle

from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.checkers.operation import SCRIPTED_PREFIX
from cutheal.harness.cluster.checks.replicas import Replicas
from cutheal.harness.cluster.replication.player import change_of
from cutheal.harness.cluster.replication.setting import Setting
from cutheal.harness.cluster.replication.stories import STREAM_STORIES, Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

STORIES_PER_FAULT = 150
"""How many stories all nodes together play in the time that a fault usually lasts."""


@contextmanager
def streaming(setting: Setting, prepared: Sequence[Case]) -> Iterator[None]:
    """Play the prepared stories and new ones during a block, with one thread for each node."""
    stopping = threading.Event()
    writers = setting.writers
    pause_real_s = setting.for_real_s / STORIES_PER_FAULT * len(writers)

    def stream(number: int) -> None:
        here, there = writers[number], writers[(number + 1) % len(writers)]
        fresh = map(setting.cases.new, cycle(STREAM_STORIES))
        alternating = chain.from_iterable(zip(prepared[number :: len(writers)], fresh, strict=False))
        with closing(Replicas(setting.nodes, setting.client_for, setting.recording.writer)) as replicas:
            for case in chain(alternating, fresh):
                _play(setting, replicas, case, here, there)
                if stopping.wait(pause_real_s):
                    return

    with ThreadPoolExecutor(len(writers), thread_name_prefix="cutheal-stream") as pool:
        try:
            streams = [pool.submit(stream, number) for number in range(len(writers))]
            yield
        finally:
            stopping.set()
    for finished in streams:
        finished.result()


def _play(setting: Setting, replicas: Replicas, case: Case, here: str, there: str) -> None:
    process = f"{SCRIPTED_PREFIX}{here}-stream"

    def send(node: str, values: Sequence[str | None]) -> bool:
        return all(
            replicas.perform(node, change_of(case.key, value), process)[0] is Kind.OK for value in values
        )

    values = setting.cases.values(case, case.story.here)
    if not send(here, values) or not case.story.there:
        return
    read = Call(f="read", key=case.key)
    if not case.story.waits or replicas.perform(there, read, process) == (Kind.OK, values[-1]):
        send(there, setting.cases.values(case, case.story.there))
