"""Adapts the number of parallel runs to the machine, using scheduling latency as the signal.

A run mostly waits, so a machine can carry more runs than it has cores. CPU utilization is a poor signal,
because other programs may keep it high all day. What matters is whether a thread that wakes up gets a CPU at
once, because only then do the timers of the system under test fire on time.
"""

from collections.abc import Callable

import psutil

from cutheal.clock import monotonic
from cutheal.harness.machine.processes.cpu_quota import usable_cores

MAX_WORKERS_PER_CORE = 8
"""More workers than this did not increase throughput for any system that we tried."""

MIN_WORKERS_PER_CORE = 2
"""If other programs keep the machine busy, even fewer workers would not make it idle."""

ADJUST_EVERY_REAL_S = 3.0

SLOW_DOWN_ABOVE = 0.2
SPEED_UP_BELOW = 0.1
"""These thresholds are fractions of the time during which the machine was stalled."""

RESERVED_MEMORY = 0.25
"""The fraction of memory that is left to other programs."""


class RunThrottle:
    """A callable that returns how many runs may be in progress now.

    Args:
        max_runs: The upper limit.
        stalled_since: Returns for how many seconds the machine has stalled since a `monotonic()` time.

    """

    def __init__(self, max_runs: int, stalled_since: Callable[[float], float]) -> None:
        self._max_runs = max_runs
        self._min_runs = min(max_runs, MIN_WORKERS_PER_CORE * usable_cores())
        self._limit = self._min_runs
        self._stalled_since = stalled_since
        self._any_run_finished = False
        """The limit does not grow before a run has finished, which shows that the machine can carry it."""
        self._last_adjusted = monotonic()

    def __call__(self, newly_finished: int) -> int:
        """Return the current limit, given the number of runs that have finished since the last call."""
        self._any_run_finished |= newly_finished > 0
        elapsed_real_s = monotonic() - self._last_adjusted
        if elapsed_real_s < ADJUST_EVERY_REAL_S:
            return self._limit
        stalled_fraction = self._stalled_since(self._last_adjusted) / elapsed_real_s
        memory = psutil.virtual_memory()
        is_low_on_memory = memory.available < RESERVED_MEMORY * memory.total
        self._last_adjusted = monotonic()
        if stalled_fraction > SLOW_DOWN_ABOVE or is_low_on_memory:
            self._limit = max(self._min_runs, self._limit - 1)
        elif self._any_run_finished and stalled_fraction < SPEED_UP_BELOW:
            self._limit = min(self._max_runs, self._limit + usable_cores())
        return self._limit
