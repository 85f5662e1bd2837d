"""Keeps a wait from extending its deadline by the time that its own polls have computed.

Parsing a large response holds the GIL, which looks like a stall of the machine. The nodes have run meanwhile.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import thread_time

LONG_POLL_CPU_S = 0.05
"""A shorter poll causes no stall worth mentioning."""


class OwnStalls:
    """Corrects the stalls that a function reports for one wait."""

    def __init__(self, stalled_s_since: Callable[[float], float]) -> None:
        self._stalled_s_since = stalled_s_since
        self._earlier_s = 0.0
        self._latest_s = 0.0
        """The latest poll still extends the deadline, so a wait fails only for what it has read late."""

    @contextmanager
    def polling(self) -> Iterator[None]:
        """Measure one poll."""
        self._earlier_s, self._latest_s = self._earlier_s + self._latest_s, 0.0
        began_s = thread_time()
        yield
        cpu_s = thread_time() - began_s
        self._latest_s = cpu_s if cpu_s > LONG_POLL_CPU_S else 0.0

    def other_stalls_s_since(self, since: float) -> float:
        """Return the seconds by which to extend the deadline."""
        return max(0.0, self._stalled_s_since(since) - self._earlier_s)
