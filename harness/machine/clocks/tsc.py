"""Hides the CPU's time stamp counter (TSC) from programs that run in accelerated time.

A program reads the TSC with an instruction, so the shim cannot scale it. But a careful program, such as
Redis, uses it as a clock only if /proc/cpuinfo says that it runs at a constant rate.
"""

import re
from pathlib import Path

CPUINFO = "/proc/cpuinfo"

_INVARIANT_TSC_FLAGS = re.compile(r" (constant_tsc|nonstop_tsc|tsc_reliable)\b")


def cpuinfo_without_invariant_tsc() -> str:
    """Return the content of this machine's /proc/cpuinfo, without the flags that vouch for the TSC."""
    return _INVARIANT_TSC_FLAGS.sub("", Path(CPUINFO).read_text())
