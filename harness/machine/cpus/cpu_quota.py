"""Counts the cores that this process may use, which CPU affinity or a cgroup quota can limit."""

import os
from pathlib import Path

_QUOTA_AND_PERIOD = (("cpu.max",), ("cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"))
"""The files that hold the CPU quota and its period, in cgroup v2 and in cgroup v1."""


def usable_cores(cgroups: Path = Path("/sys/fs/cgroup")) -> int:
    """Return how many whole cores this process may use, but at least 1."""
    return max(1, int(min(_affinity_cores(), _quota_cores(cgroups))))


def _affinity_cores() -> int:
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def _quota_cores(cgroups: Path) -> float:
    """Return the cgroup's CPU quota in cores, or infinity if it has none."""
    for names in _QUOTA_AND_PERIOD:
        files = [cgroups / name for name in names]
        if all(file.is_file() for file in files):
            quota, period = " ".join(file.read_text() for file in files).split()
            return int(quota) / int(period) if quota.isdecimal() else float("inf")
    return float("inf")
