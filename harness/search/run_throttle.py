"""Adapts the number of parallel runs to the machine, by its idle CPU time and its scheduling latency.

A run mostly waits, so a machine can carry more runs than it has cores. Once the CPUs are busy, further runs
take their time from the others. Each then gets fewer operations done under the same faults, and races that
need a busy client disappear, although the number of schedules still grows a little.

Latency alone does not show that, because Linux prefers a thread that has just woken up. It is needed for
limits that leave CPUs idle, such as the quota of a container.

Runs that wait for slots leave the CPUs idle too, so the limit never grows beyond the clusters that fit.
"""

import os
from collections.abc import Callable, Sequence

import psutil

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.search.run_protocol import RunReport

MAX_WORKERS_PER_CORE = 8
"""More workers than this did not increase throughput for any system that we tried."""

MIN_WORKERS_PER_CORE = 2
"""If other programs keep the machine busy, even fewer workers would not make it idle."""

ADJUST_EVERY_REAL_S = 3.0

SLOW_DOWN_ABOVE = 0.2
SPEED_UP_BELOW = 0.1
"""These thresholds are fractions of the time during which the machine was stalled."""

BUSY_ABOVE = 0.9
IDLE_BELOW = 0.7
"""These thresholds are fractions of the available CPU time."""

RESERVED_MEMORY = 0.25
"""The fraction of memory that is left to other programs."""


class CpuMeter:
    """A callable that returns how busy this process's CPUs have been since its last call, from 0 to 1."""

    def __init__(self) -> None:
        self._last = self._read()

    def __call__(self) -> float:
        """Return the fraction of the time in which they were not idle."""
        (last_total_s, last_idle_s), (total_s, idle_s) = self._last, self._read()
        self._last = total_s, idle_s
        return 1 - (idle_s - last_idle_s) / (total_s - last_total_s) if total_s > last_total_s else 0.0

    @staticmethod
    def _read() -> tuple[float, float]:
        cpus = psutil.cpu_times(percpu=True)
        if hasattr(os, "sched_getaffinity"):
            allowed = os.sched_getaffinity(0)
            cpus = [cpu for number, cpu in enumerate(cpus) if number in allowed] or cpus
        return sum(map(sum, cpus)), sum(cpu.idle + getattr(cpu, "iowait", 0.0) for cpu in cpus)


class RunThrottle:
    """A callable that returns how many runs may be in progress now.

    Args:
        max_runs: The upper limit.
        stalled_since: Returns for how many seconds the machine has stalled since a `monotonic()` time.
        busy_fraction: Returns how busy the CPUs have been since its last call. The default is a `CpuMeter`.

    """

    def __init__(
        self,
        max_runs: int,
        stalled_since: Callable[[float], float],
        busy_fraction: Callable[[], float] | None = None,
    ) -> None:
        self._busy_fraction = busy_fraction or CpuMeter()
        self._max_runs = max_runs
        self._min_runs = min(max_runs, MIN_WORKERS_PER_CORE * usable_cores())
        self._limit = self._min_runs
        self._ceiling = max_runs
        self._stalled_since = stalled_since
        self._any_run_finished = False
        """The limit does not grow before a run has finished, which shows that the machine can carry it."""
        self._last_adjusted = monotonic()

    def __call__(self, newly_finished: Sequence[RunReport]) -> int:
        """Return the current limit, given the runs that have finished since the last call."""
        for run in newly_finished:
            self._any_run_finished = True
            if run.clusters_that_fit:
                self._ceiling = max(self._min_runs, min(self._max_runs, run.clusters_that_fit))
                self._limit = min(self._limit, self._ceiling)
        elapsed_real_s = monotonic() - self._last_adjusted
        if elapsed_real_s < ADJUST_EVERY_REAL_S:
            return self._limit
        stalled_fraction = self._stalled_since(self._last_adjusted) / elapsed_real_s
        busy_fraction = self._busy_fraction()
        memory = psutil.virtual_memory()
        is_low_on_memory = memory.available < RESERVED_MEMORY * memory.total
        self._last_adjusted = monotonic()
        if stalled_fraction > SLOW_DOWN_ABOVE or busy_fraction > BUSY_ABOVE or is_low_on_memory:
            self._limit = max(self._min_runs, self._limit - 1)
        elif self._any_run_finished and stalled_fraction < SPEED_UP_BELOW and busy_fraction < IDLE_BELOW:
            self._limit = min(self._ceiling, self._limit + usable_cores())
        return self._limit
