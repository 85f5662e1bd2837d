"""Converts timeouts from scaled seconds to wall-clock seconds."""

import math
from numbers import Real

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.cpus.stall_canary import (
    Canary,
)

__tracebackhide__ = True  # An invalid timeout is shown at the test's own line, unless --full-trace is given.

GRACE_REAL_S = 1.0
"""Added to every timeout, because scheduling delays do not shrink with the time scale."""


class TimeoutPolicy:
    """The time scale of a cluster, and the extra time that a wait gets on a machine that stalled.

    Example:
        wait_for(name, observe, accept, timeouts.real_s(20), stalled_s_since=timeouts.stalled_s_since)
    """

    def __init__(self, time_scale: float, canary: Canary) -> None:
        self.time_scale = time_scale
        self.canary = canary
        self.stalled_s_since = canary.stalled_s_since
        """Returns the seconds lost to stalls since a CLOCK_MONOTONIC time."""
        self.worst_since = canary.worst_since
        """Returns the longest single stall since a CLOCK_MONOTONIC time."""
        self.worst_freeze_since = canary.worst_freeze_since
        """Returns the longest one that the test's own process did not cause."""

    def now_s(self) -> float:
        """Return the monotonic time in scaled seconds."""
        return monotonic() / self.time_scale

    def real_s(self, within_s: float, name: str = "within_s") -> float:
        """Convert a timeout from scaled to wall-clock seconds. `name` is the argument's name in errors."""
        given: object = within_s  # The value comes from a user's test, which may not be type-checked.
        if not isinstance(given, Real):
            raise TypeError(f"{name}: expected a number of seconds, got {within_s!r}")
        if not 0 <= within_s < math.inf:
            raise ValueError(f"{name}: expected a finite number of seconds, at least 0, got {within_s}")
        return within_s * self.time_scale + GRACE_REAL_S
