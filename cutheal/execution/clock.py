"""The kernel's clocks, which keep running when a test freezes Python's.

freezegun and similar libraries replace the usual functions of the `time` module, so a deadline that is based
on those would never pass. Code that runs in the test process therefore reads the time from this module. The
values are those of an unpatched `time.monotonic`, so they can be compared with the times in the nodes' logs.
"""

import time
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

_MONOTONIC_CLOCK = getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC)
"""The clock behind `time.monotonic`, which is CLOCK_UPTIME_RAW on macOS."""

monotonic = partial(time.clock_gettime, _MONOTONIC_CLOCK)
"""Return the monotonic time in seconds."""

monotonic_ns = partial(time.clock_gettime_ns, _MONOTONIC_CLOCK)
"""Return the monotonic time in nanoseconds."""

wall_ns = partial(time.clock_gettime_ns, time.CLOCK_REALTIME)
"""Return the time in nanoseconds since the Unix epoch, for comparison with timestamps in logs."""

SPEED_MAX = 20
"""Above this speed, ordinary scheduling delays look like a stalled clock to Redis Sentinel."""


@cache
def is_virtual() -> bool:
    """Return whether this is a deterministic run, in which idle time is skipped and computing takes none."""
    try:
        return b" time-travel=" in Path("/proc/cmdline").read_bytes()
    except OSError:  # This is not Linux.
        return False


class Pace(NamedTuple):
    """Converts between this machine's monotonic clock and that of nodes whose time is accelerated.

    Example:
        node_time_ns = Pace(speed=10, since_ns=start_ns).on_nodes(monotonic_ns())
    """

    speed: float = 1.0
    """The number of seconds that pass on the nodes in one wall-clock second."""
    since_ns: int = 0
    """The time at which the acceleration began. Both clocks agreed at that moment."""

    def on_nodes(self, real_ns: int) -> int:
        """Convert a time of this machine to the nodes' clock."""
        if self.speed == 1:
            return real_ns
        return self.since_ns + round((real_ns - self.since_ns) * self.speed)

    def real(self, ns: int) -> int:
        """Convert a time of the nodes to this machine's clock. This is the exact inverse of `on_nodes`."""
        if self.speed == 1:
            return ns
        return self.since_ns + round((ns - self.since_ns) / self.speed)


REAL_PACE = Pace()
