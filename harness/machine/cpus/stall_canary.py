"""Measures scheduling stalls with a thread that sleeps briefly and records how late it wakes, as jHiccup
does.

Whatever delays this thread (a loaded machine, a stopped process, a long hold of the GIL) also delays the
tests and the nodes, so waits extend their deadlines by the time lost. Every stall is counted exactly once,
including one that is still in progress.
"""

import threading
import time
from collections import deque
from typing import NamedTuple, Self

from cutheal.execution.clock import is_virtual, monotonic

THREAD_NAME = "cutheal-stall-canary"
"""The name of the threads that watch the machine for as long as any cluster is open."""

PERIOD_REAL_S = 0.020
"""A wake-up costs about 0.1 ms, or 0.5% of a core. A stall is underestimated by at most one period."""

NOISE_REAL_S = 0.005
"""Lateness below this is normal scheduler jitter (idle: p99 0.8 ms, max 4 ms) and is not recorded."""

STRETCH_MAX_REAL_S = 30.0
"""The longest extension of a deadline, so that a wait ends even on a hopelessly overloaded machine."""

_BUSY_SHARE = 0.05
"""A process that has used this share of a CPU during a stall was running, and probably held the GIL."""

_STALLS_MAX = 10_000
"""Enough for 250 s on a machine that is late at every wake-up."""


class Stall(NamedTuple):
    """One late wake-up: it happened at `ended` (CLOCK_MONOTONIC), `late_real_s` after it was due."""

    ended: float
    late_real_s: float
    cpu_s: float = 0.0
    """The CPU time that this process has used since the previous wake-up."""


class Canary:
    """A thread that wakes every 20 ms and records how late it was.

    Example:
        with Canary() as canary:
            started_at = monotonic()
            run_workload()
            print(canary.worst_since(started_at))
    """

    def __init__(self) -> None:
        self._stalls: deque[Stall] = deque(maxlen=_STALLS_MAX)
        self._due_at = 0.0
        self._cpu_s = 0.0
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        """Start or restart the thread. Under virtual time nothing is ever late, so no thread is needed."""
        if is_virtual():
            self._stopping.set()
        elif self._thread is None:
            self._due_at = monotonic() + PERIOD_REAL_S
            self._cpu_s = time.process_time()
            self._stopping.clear()
            self._thread = threading.Thread(target=self._run, name=THREAD_NAME, daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Stop the thread. The recorded stalls remain available."""
        thread, self._thread = self._thread, None
        if thread is not None:
            self._record_wakeup()  # A stall may have ended just now.
            self._stopping.set()
            if thread.is_alive():  # Ctrl-C may have interrupted start().
                thread.join()

    def worst_since(self, monotonic: float) -> float:
        """Return the longest stall after this CLOCK_MONOTONIC time, in wall-clock seconds."""
        return max((_part_after(stall, monotonic) for stall in self._stalls_so_far()), default=0.0)

    def worst_freeze_since(self, since: float) -> float:
        """Like `worst_since`, without the stalls in which this process computed. Nodes do not share those."""
        freezes = (
            stall
            for stall in self._stalls_so_far()
            if stall.cpu_s <= PERIOD_REAL_S + _BUSY_SHARE * stall.late_real_s
        )
        return max((_part_after(stall, since) for stall in freezes), default=0.0)

    def stalled_s_since(self, since: float) -> float:
        """Return the wall-clock seconds lost since this time, by which a deadline should be extended."""
        return min(sum(_part_after(stall, since) for stall in self._stalls_so_far()), STRETCH_MAX_REAL_S)

    def stalls_since(self, since: float) -> list[Stall]:
        """Return the stalls that have ended since this time, and the current one."""
        return [stall for stall in self._stalls_so_far() if stall.ended > since]

    def _run(self) -> None:
        while not self._stopping.wait(max(0.0, self._due_at - monotonic())):
            self._record_wakeup()

    def _record_wakeup(self) -> None:
        with self._lock:
            now = monotonic()
            late_real_s = now - self._due_at
            self._due_at = now + PERIOD_REAL_S
            cpu_before_s, self._cpu_s = self._cpu_s, time.process_time()
            if late_real_s > NOISE_REAL_S:
                self._stalls.append(Stall(now, late_real_s, self._cpu_s - cpu_before_s))

    def _stalls_so_far(self) -> list[Stall]:
        """Return the recorded stalls plus the current one, because the caller may wake before the canary."""
        with self._lock:
            now = monotonic()
            late_real_s = now - self._due_at
            if late_real_s <= NOISE_REAL_S or self._stopping.is_set():
                return list(self._stalls)
            return [*self._stalls, Stall(now, late_real_s, time.process_time() - self._cpu_s)]


def _part_after(stall: Stall, monotonic: float) -> float:
    """Return how many seconds of a stall lie after a CLOCK_MONOTONIC time."""
    return max(0.0, min(stall.late_real_s, stall.ended - monotonic))
