"""Interrupts a computation that never looks at the clock."""

import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager

_SOONEST_REAL_S = 1e-6
"""A delay of 0 would cancel the timer."""
_LATEST_REAL_S = 1e8
"""A longer delay overflows the timer on some systems."""


@contextmanager
def time_limit(real_s: float, error: Exception) -> Iterator[None]:
    """Raise an error in the main thread when the time is up. The block must have nothing to clean up."""
    if real_s <= 0:
        raise error

    def interrupt(*_: object) -> None:
        raise error

    started = time.monotonic()
    other_delay_s, other_interval_s = signal.setitimer(signal.ITIMER_REAL, 0)
    other_handler = signal.signal(signal.SIGALRM, interrupt)
    try:
        signal.setitimer(signal.ITIMER_REAL, min(max(real_s, _SOONEST_REAL_S), _LATEST_REAL_S))
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, other_handler)
        if other_delay_s:  # A program that calls `main` may have a timer of its own.
            left_s = other_delay_s - (time.monotonic() - started)
            signal.setitimer(signal.ITIMER_REAL, max(left_s, _SOONEST_REAL_S), other_interval_s)
