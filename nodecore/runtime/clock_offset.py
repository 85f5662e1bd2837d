"""Measures the distance between the monotonic clock and the wall clock, from which writes get versions."""

import time
from collections.abc import Callable

_SAMPLES = 5


def clock_offset_s(
    wall_s: Callable[[], float] = time.time,  # noqa: TID251 - versions have to survive a restart
    monotonic_s: Callable[[], float] = time.monotonic,
) -> float:
    """Return the seconds to add to a monotonic time to get the wall-clock time.

    An error here skews the node's versions for life, so that its writes lose against earlier writes on the
    other side of a partition. A process that is preempted between the two readings gets too small a sample,
    so the largest sample is the best.
    """
    return max(wall_s() - monotonic_s() for _ in range(_SAMPLES))
