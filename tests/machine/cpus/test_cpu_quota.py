"""A container's CPU quota limits the usable cores, however many its machine has."""

import os
from pathlib import Path

import pytest

from cutheal.harness.machine.cpus.cpu_quota import usable_cores


def test_a_cgroup_quota_limits_the_usable_cores(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The quota, as set by `docker run --cpus`, is rounded down to whole cores. The machine here has 64.

    cgroup v1 keeps it in two files, and most machines have no quota.
    """
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(64)), raising=False)
    assert usable_cores(tmp_path) == 64
    (tmp_path / "cpu").mkdir()
    (tmp_path / "cpu" / "cpu.cfs_period_us").write_text("100000\n")
    for quota, usable in (("-1", 64), ("400000", 4)):
        (tmp_path / "cpu" / "cpu.cfs_quota_us").write_text(f"{quota}\n")
        assert usable_cores(tmp_path) == usable
    for limit, usable in (("max", 64), ("250000", 2), ("50000", 1), ("9900000", 64)):
        (tmp_path / "cpu.max").write_text(f"{limit} 100000\n")
        assert usable_cores(tmp_path) == usable
