"""Runs clients in threads. Every concurrent request of a replication check goes through this module."""

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from itertools import count
from typing import Self

from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.rules.keys import Change

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

THREADS_MAX = 64
"""No round comes near this number, so no task ever waits for a thread."""

END_POLL_REAL_S = 0.005

BACKOFF = 1 / 100
"""A client waits this fraction of `for_s` after an error, or it would use up its changes."""


class ClientThreads:
    """The threads that one `with` block starts, each with its own connections to the nodes.

    The end of the block sets `stopping`, waits for all tasks, and raises the error of the first that has
    failed. Only the test's thread may call the methods.
    """

    def __init__(self, client: StoreClient) -> None:
        self._client = client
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

    def start(self, task: Callable[[StoreClient], object]) -> Future[None]:
        """Call a function in a thread, with a new client that is closed when it returns."""
        # A process of a history has one operation at a time, so running tasks must not share a number.
        latest = self._client.latest_tasks
        number = next(number for number in count(1) if number not in latest or latest[number].done())

        def run() -> None:
            with outside_hosts(), closing(self._client.replicas.for_thread(number)) as replicas:
                task(replace(self._client, replicas=replicas))

        latest[number] = self._pool.submit(run)
        self._tasks.append(latest[number])
        return latest[number]

    def send(self, changes: Iterable[Change], *, pause_real_s: float = 0.0) -> None:
        """Start a client that waits for no other, and goes on after errors, so that its node stays busy.

        It sends at least its first change. Once the threads are stopping, it drops the others.
        """
        backoff_real_s = max(pause_real_s, BACKOFF * self._client.timing.for_real_s)

        def send_all(client: StoreClient) -> None:
            for change in changes:
                kind, _ = client.replicas.change(*change)
                if self.stopping.wait(pause_real_s if kind is Kind.OK else backoff_real_s):
                    return

        self.start(send_all)

    def await_end(self, within_real_s: float, *, is_long_as_a_rule: bool = False) -> bool:
        """Wait until all tasks so far have returned, and return whether they have in time."""
        return self._client.timing.poll(
            "the clients to finish",
            lambda: all(task.done() for task in self._tasks),
            within_real_s,
            every_real_s=END_POLL_REAL_S,
            is_long_as_a_rule=is_long_as_a_rule,
        )
