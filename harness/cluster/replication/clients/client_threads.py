"""Runs clients in threads. Every concurrent request of a replication check goes through this module."""

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from itertools import count
from typing import Self

from cutheal.harness.cluster.checks.replicas import Replicas
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

THREADS_MAX = 64
"""No round comes near this number, so no task ever waits for a thread."""

POLL_REAL_S = 0.005


class ClientThreads:
    """The threads that one `with` block starts, each with its own connections to the nodes.

    The end of the block sets `stopping`, waits for all tasks, and raises the error of the first that has
    failed. Only the test's thread may call the methods.
    """

    def __init__(self, store: CheckedStore) -> None:
        self.store = store
        self.stopping = threading.Event()
        """A task that sends many requests has to return soon after this is set."""
        self._pool = ThreadPoolExecutor(THREADS_MAX, thread_name_prefix="cutheal-client")
        self._tasks: list[Future[None]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.stopping.set()
        self._pool.shutdown()
        for task in self._tasks if kind is None else ():
            task.result()

    def start(self, task: Callable[[Replicas], object]) -> Future[None]:
        """Call a function in a thread, with new clients that are closed when it returns."""
        # A process of a history has one operation at a time, so running tasks must not share a number.
        latest = self.store.latest_tasks
        number = next(number for number in count(1) if number not in latest or latest[number].done())

        def run() -> None:
            with outside_hosts(), closing(self.store.replicas.for_thread(number)) as replicas:
                task(replicas)

        latest[number] = self._pool.submit(run)
        self._tasks.append(latest[number])
        return latest[number]

    def await_end(self, within_real_s: float, *, is_long_as_a_rule: bool = False) -> bool:
        """Wait until all tasks so far have returned, and return whether they have in time."""

        def have_returned() -> bool:
            return all(task.done() for task in self._tasks)

        return self.store.poll(
            "the clients to finish",
            have_returned,
            within_real_s,
            every_real_s=POLL_REAL_S,
            is_long_as_a_rule=is_long_as_a_rule,
        )
