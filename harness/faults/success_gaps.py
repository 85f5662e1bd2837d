"""Measures how long clients went without a success after a fault.

A share of successful operations hides an outage, because a client that hangs sends little.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from itertools import pairwise
from math import inf
from typing import NamedTuple


class Gap(NamedTuple):
    """A time without a success. It `is_open` if the clients stopped before any had another."""

    length_s: float
    is_open: bool

    def describe(self, success: str = "success") -> str:
        """Return a clause for the line of a fault."""
        if self.is_open:
            return f"{self.length_s:.2f} s without a {success}, and none followed"
        return f"at most {self.length_s:.2f} s without a {success}"


class Successes(NamedTuple):
    """The period in which some clients ran, and the sorted times of their successes, all in seconds."""

    since_s: float
    until_s: float
    times_s: Sequence[float]

    def longest_gap(
        self, fault_since_s: float, fault_until_s: float, starts_s: Iterable[float]
    ) -> Gap | None:
        """Return the longest gap that begins in a fault, or before the next of the faults at `starts_s`.

        The result is None if the clients did not run during the fault.
        """
        if fault_since_s >= self.until_s or fault_until_s < self.since_s:
            return None
        since_s = max(fault_since_s, self.since_s)
        next_s = min((start_s for start_s in starts_s if start_s > fault_until_s), default=inf)
        first, last = bisect_right(self.times_s, since_s), bisect_left(self.times_s, next_s)
        times_s = [since_s, *self.times_s[first : last + 1]]
        gaps = [Gap(later - earlier, is_open=False) for earlier, later in pairwise(times_s)]
        if last == len(self.times_s):
            gaps.append(Gap(self.until_s - times_s[-1], is_open=True))
        return max(gaps)
