"""The conditions under which a load or benchmark was measured, which must be equal for a comparison.

Results from another machine, proxy backend, time scale or cluster say nothing about a change in the program.
"""

import os
import platform
from collections.abc import Mapping
from pathlib import Path

from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.outcomes.errors import CuthealError

Conditions = Mapping[str, str | int | float | None]
"""For example, `{"cores": 2, "links": "toxiproxy 2.12.0"}`."""

_BYTES_PER_GB = 2**30
_CPU_INFO = Path("/proc/cpuinfo")
_NOT_RECORDED = "not recorded"


class ConditionsDiffer(CuthealError):
    """Two measurements cannot be compared. The message names the conditions that differ."""


def machine_conditions() -> dict[str, str | int | float | None]:
    """Return this machine's name, CPU model, usable cores, memory, operating system and Python version."""
    return {
        "machine": platform.node(),
        "processor": _cpu_model(),
        "cores": usable_cores(),
        "memory_gb": round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / _BYTES_PER_GB),
        "system": platform.system(),
        "python": f"{platform.python_implementation()} {platform.python_version()}",
    }


def require_same_conditions(before: Conditions, now: Conditions, subject: str) -> None:
    """Raise ConditionsDiffer unless both sides have the same conditions with equal values."""
    differences = []
    for name in dict.fromkeys([*before, *now]):
        old, new = before.get(name, _NOT_RECORDED), now.get(name, _NOT_RECORDED)
        if old != new:
            differences.append(f"{name}: {old}, then {new}")
    if differences:
        raise ConditionsDiffer(f"{subject} cannot be compared: {'; '.join(differences)}")


def _cpu_model() -> str:
    if _CPU_INFO.exists():
        for line in _CPU_INFO.read_text(encoding="utf-8").splitlines():
            name, _, value = line.partition(":")
            if name.strip() == "model name":
                return value.strip()
    return platform.processor() or platform.machine()
