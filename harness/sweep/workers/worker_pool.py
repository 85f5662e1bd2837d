"""Shares tasks among workers, as pytest-xdist shares tests."""

import threading
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import AbstractContextManager

from cutheal.harness.sweep.errors import SweepInterrupted
from cutheal.harness.sweep.workers.messages import CollectedTest
from cutheal.harness.sweep.workers.progress import Activity
from cutheal.harness.sweep.workers.worker_process import Worker


class WorkerPool:
    """Drives each worker from a thread of its own. `distribution` is the value of xdist's `--dist`."""

    def __init__(self, workers: Sequence[Worker], stopping: threading.Event, distribution: str) -> None:
        self.workers = workers
        self._stopping = stopping
        self._distribution = distribution
        self._locks: dict[str, threading.Lock] = {}

    def group_of(self, test: CollectedTest) -> str:
        """Return a name that is shared by the tests that must not run at the same time."""
        if self._distribution == "loadfile":
            return test.path
        if self._distribution == "loadscope":
            return test.node_id.partition("[")[0].rpartition("::")[0]
        if self._distribution == "loadgroup" and test.xdist_group:
            return f"@{test.xdist_group}"
        return test.node_id

    def exclusively(self, test: CollectedTest) -> AbstractContextManager[object]:
        """Return the lock of a test's group."""
        return self._locks.setdefault(self.group_of(test), threading.Lock())

    def activities(self) -> list[Activity]:
        """Return what the workers are busy with."""
        return list(filter(None, (worker.activity for worker in self.workers)))

    def on_each(self, action: Callable[[Worker], object]) -> None:
        """Call a function for all workers in parallel. An exception or Ctrl-C stops them all."""
        with ThreadPoolExecutor(len(self.workers), "cutheal-sweep") as threads:
            try:
                futures = [threads.submit(action, worker) for worker in self.workers]
                finished, _ = wait(futures, return_when=FIRST_EXCEPTION)
                for future in finished:
                    future.result()
            except BaseException:
                self._stopping.set()
                raise

    def share[Task](self, tasks: Iterable[Task], perform: Callable[[Worker, Task], object]) -> None:
        """Perform each task on the next worker that is free."""
        waiting = deque(tasks)

        def work(worker: Worker) -> None:
            while True:
                if self._stopping.is_set():
                    raise SweepInterrupted
                try:
                    task = waiting.popleft()
                except IndexError:
                    return
                perform(worker, task)

        self.on_each(work)
