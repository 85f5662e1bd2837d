"""A latency histogram in HdrHistogram's format: microseconds with three significant digits, up to an hour."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import accumulate

from cutheal.harness.load.histogram_format import (
    HIGHEST_VALUE,
    LOWEST_VALUE,
    bucket_of,
    decode,
    encode,
    values_of,
)

LOWEST_US = LOWEST_VALUE
HIGHEST_US = HIGHEST_VALUE

PERCENTILES = (50.0, 90.0, 99.0, 99.9)
"""The percentiles that tables and result files show."""


class Latencies:
    """A histogram that can be serialized and merged. Values out of range are clamped, not dropped.

    Example:
        assert load.result.latency.max_ms < 500
    """

    def __init__(self, latencies_us: Iterable[int] = ()) -> None:
        self._counts = Counter[int]()
        for latency_us in latencies_us:
            self.record(latency_us)

    @classmethod
    def merged(cls, encoded: Iterable[str]) -> Latencies:
        """Return the sum of histograms that were serialized with `encoded`."""
        total = cls()
        for text in encoded:
            if text:
                total._counts.update(decode(text))
        return total

    @property
    def count(self) -> int:
        """The number of recorded latencies."""
        return self._counts.total()

    def record(self, latency_us: int) -> None:
        """Add a latency."""
        self._counts[bucket_of(int(min(max(latency_us, LOWEST_US), HIGHEST_US)))] += 1

    def encoded(self) -> str:
        """Return HdrHistogram's compressed V2 encoding in base64, or "" for an empty histogram."""
        return encode(self._counts) if self._counts else ""

    def ms(self, percentile: float) -> float:
        """Return a percentile in milliseconds, or 0 for an empty histogram."""
        return self.all_ms([percentile])[percentile]

    def all_ms(self, percentiles: Sequence[float]) -> dict[float, float]:
        """Return several percentiles in milliseconds, in one pass over the histogram."""
        if not self._counts:
            return dict.fromkeys(percentiles, 0.0)
        buckets = sorted(self._counts)
        running_counts = list(accumulate(self._counts[bucket] for bucket in buckets))

        def ms_at(percentile: float) -> float:
            if percentile > 100:
                raise ValueError(f"expected a percentile of at most 100, got {percentile}")
            rank = int(percentile * running_counts[-1] / 100 + 0.5)
            values_us = values_of(buckets[bisect_left(running_counts, rank)])
            return (values_us[-1] if percentile else values_us[0]) / 1000

        return {percentile: ms_at(percentile) for percentile in percentiles}

    @property
    def mean_ms(self) -> float:
        """The mean latency, in milliseconds."""
        total_us = 0
        for bucket, count in self._counts.items():
            values_us = values_of(bucket)
            total_us += count * values_us[len(values_us) // 2]
        return total_us / self.count / 1000 if self._counts else 0.0

    @property
    def max_ms(self) -> float:
        """The highest latency, in milliseconds."""
        return self.ms(100)

    def as_json(self) -> dict[str, float]:
        """Return the usual percentiles, the maximum and the mean, in milliseconds."""
        summary = {f"p{percentile:g}": ms for percentile, ms in self.all_ms(PERCENTILES).items()}
        summary |= {"max": self.max_ms, "mean": self.mean_ms}
        return {name: round(ms, 3) for name, ms in summary.items()}
