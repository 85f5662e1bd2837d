"""Measures how long nodes wait for a CPU that other processes hold.

The stall canary cannot show that. Its thread hardly computes, so the scheduler prefers it to a node that has
work to do. Linux counts the time that each thread has spent in a run queue, and elsewhere nothing is found.
Nodes in containers are not measured, and nodes that only compete with each other are not reported.
"""

import os
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from cutheal.execution.clock import is_virtual, monotonic
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.cpus.stall_canary import THREAD_NAME
from cutheal.harness.machine.kernel import linux

PERIOD_REAL_S = 1.0
"""A reading opens two files for each thread of each node."""

STARVED_REAL_S = 0.15
"""A thread that has lost this much of one period is starved. It is half of nodecore's shortest timeout."""

_STARVATIONS_MAX = 3600


class ThreadTimes(NamedTuple):
    """The seconds for which a thread has run, and has waited to run."""

    ran_s: float = 0.0
    waited_s: float = 0.0


class Reading(NamedTuple):
    """The counters at one CLOCK_MONOTONIC time. `threads` has them by the node's name and the thread's ID."""

    at: float
    test_cpu_s: float
    threads: Mapping[tuple[str, str], ThreadTimes]


class Starvation(NamedTuple):
    """How long one thread of a node has waited for a CPU between two readings."""

    waited_real_s: float
    node: str
    since: float
    until: float

    def __str__(self) -> str:
        return (
            f"{self.node} waited {self.waited_real_s * 1000:.0f} ms for a CPU within "
            f"{self.until - self.since:.1f} s, because other processes were using the machine; "
            "if such a delay can explain the failure, run the test again on an idle machine"
        )


class StarvationMonitor:
    """A thread that reads the nodes' counters. `find_nodes` returns the name of each node by its pid."""

    def __init__(self, find_nodes: Callable[[], Mapping[int, str]]) -> None:
        self._find_nodes = find_nodes
        self._cores = usable_cores()
        self._starvations: deque[Starvation] = deque(maxlen=_STARVATIONS_MAX)
        self._last = take_reading({})
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Start or restart the thread. Under virtual time, no process is ever late."""
        if self._thread is None and linux.LINUX and not is_virtual():
            self._last = take_reading({})
            self._stopping.clear()
            self._thread = threading.Thread(target=self._run, name=THREAD_NAME, daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Stop the thread. What it has found remains available."""
        thread, self._thread = self._thread, None
        self._stopping.set()
        if thread is not None and thread.is_alive():
            thread.join()

    def worst_since(self, since: float) -> Starvation | None:
        """Return the worst starvation in the periods that have ended after a CLOCK_MONOTONIC time."""
        if self._thread is not None:
            self._end_period()
        with self._lock:
            return max((found for found in self._starvations if found.until > since), default=None)

    def _run(self) -> None:
        while not self._stopping.wait(PERIOD_REAL_S):
            self._end_period()

    def _end_period(self) -> None:
        with self._lock, suppress(OSError):  # The test may have used up all file descriptors.
            before, self._last = self._last, take_reading(self._find_nodes())
            if starvation := starvation_between(before, self._last, self._cores):
                self._starvations.append(starvation)


def take_reading(nodes: Mapping[int, str]) -> Reading:
    """Read the counters of these nodes and of their child processes."""
    threads = {
        (name, thread): times
        for root, name in nodes.items()
        for pid in linux.with_descendants([root])
        for thread, times in _thread_times(pid).items()
    }
    return Reading(monotonic(), time.process_time(), threads)


def starvation_between(before: Reading, after: Reading, cores: int) -> Starvation | None:
    """Return the longest wait of a thread, unless it is short, or the test and its nodes have caused it.

    Nodes that spin also wait for each other on an idle machine, and that is no excuse for their failure.
    """
    own_cpu_s = after.test_cpu_s - before.test_cpu_s
    longest_s, node = 0.0, ""
    for (name, thread), times in after.threads.items():
        earlier = before.threads.get((name, thread), ThreadTimes())
        own_cpu_s += times.ran_s - earlier.ran_s
        longest_s, node = max((longest_s, node), (times.waited_s - earlier.waited_s, name))
    if longest_s - own_cpu_s / cores < STARVED_REAL_S:
        return None
    # The kernel counts a wait when it ends, so the wait may have begun before the period.
    return Starvation(longest_s, node, min(before.at, after.at - longest_s), after.at)


def _thread_times(pid: int) -> dict[str, ThreadTimes]:
    times = {}
    gone_or_hidden = suppress(FileNotFoundError, ProcessLookupError, PermissionError)
    with gone_or_hidden:
        for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208 - pathlib is five times slower
            with gone_or_hidden, open(f"/proc/{pid}/task/{thread}/schedstat", "rb", buffering=0) as file:  # noqa: PTH123
                ran_ns, waited_ns, _timeslices = file.read().split()
                times[thread] = ThreadTimes(int(ran_ns) / 1e9, int(waited_ns) / 1e9)
    return times
