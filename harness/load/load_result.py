"""`LoadResult`: the latencies, throughput and errors of a load, merged over all its processes."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from cutheal.harness.faults.success_gaps import Successes
from cutheal.harness.load.latencies import Latencies
from cutheal.harness.load.samples import BUCKET_REAL_S


class TimeBucket(NamedTuple):
    """The calls that ended within one tenth of a second."""

    at_real_s: float
    done: int
    failed: int
    p50_ms: float
    p99_ms: float
    max_ms: float


class FaultBand(NamedTuple):
    """The period in which a fault was active, in wall-clock seconds since the start of the load."""

    fault: str
    from_real_s: float
    to_real_s: float


class StallSample(NamedTuple):
    """The longest stall and the total stall time of one load process during one sample."""

    worker: str
    from_real_s: float
    to_real_s: float
    worst_ms: float
    all_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadResult:
    """The measurements of a load. With `speed=`, milliseconds are in the nodes' accelerated time.

    Example:
        assert load.result.errors == {}
        assert load.result.latency_ms(99) < 50

    Attributes:
        test: The ID of the test, followed by a number if the test ran several loads.
        conditions: What must be equal for two results to be comparable, such as the nodes and the rate.
        lasted_real_s: The wall-clock time from the start until sending stopped.
        latency: The latencies of successful calls, measured from their scheduled times.
        service: The same calls, measured from when they were sent, as a closed loop would report them.
        failed_latency: The latencies of failed calls, measured from their scheduled times.
        errors: The number of failed calls of each kind, such as "refused", "timed out" or "503".
        examples: The first error message of each kind.
        unsent: The number of scheduled calls that were never sent, because their client was still waiting.
        over_time: The calls in each tenth of a second.
        bands: The faults that were active during the load.
        stalls: How long each process was stalled during each sample.
        workers: The processes that sent the load.
        problems: Reasons why the measurements are incomplete, one sentence each.
    """

    test: str
    conditions: Mapping[str, Any]
    lasted_real_s: float
    latency: Latencies
    service: Latencies
    failed_latency: Latencies
    errors: Mapping[str, int]
    examples: Mapping[str, str]
    unsent: int
    over_time: tuple[TimeBucket, ...]
    bands: tuple[FaultBand, ...]
    stalls: tuple[StallSample, ...]
    workers: tuple[str, ...]
    problems: tuple[str, ...]

    @property
    def done(self) -> int:
        """The number of successful calls."""
        return self.latency.count

    @property
    def failed(self) -> int:
        """The number of failed calls."""
        return self.failed_latency.count

    @property
    def speed(self) -> float:
        """The cluster's time dilation factor."""
        return speed_of(self.conditions)

    @property
    def throughput_per_real_s(self) -> float:
        """The number of successful calls per wall-clock second."""
        return self.done / self.lasted_real_s if self.lasted_real_s else 0.0

    @property
    def stall_worst_ms(self) -> float:
        """The longest single stall of any load process."""
        return max((stall.worst_ms for stall in self.stalls), default=0.0)

    @property
    def stall_ms(self) -> float:
        """The total stall time of the process that was stalled most."""
        stalled_us = Counter[str]()
        for stall in self.stalls:
            stalled_us[stall.worker] += round(stall.all_ms * 1000)
        return max(stalled_us.values(), default=0) / 1000

    def latency_ms(self, percentile: float) -> float:
        """Return a percentile of the latencies of successful calls, such as `latency_ms(99)`."""
        return self.latency.ms(percentile)

    def as_json(self) -> dict[str, Any]:
        """Return the result as `--cutheal-load-json` stores it."""
        return {
            "test": self.test,
            "conditions": dict(self.conditions),
            "lasted_real_s": round(self.lasted_real_s, 3),
            "done": self.done,
            "failed": self.failed,
            "unsent": self.unsent,
            "throughput_per_real_s": round(self.throughput_per_real_s, 3),
            "latency_ms": self.latency.as_json(),
            "service_ms": self.service.as_json(),
            "failed_ms": self.failed_latency.as_json(),
            "errors": dict(self.errors),
            "examples": dict(self.examples),
            "stall_worst_ms": self.stall_worst_ms,
            "stall_ms": self.stall_ms,
            "stalls": self.stalls,
            "workers": list(self.workers),
            "problems": list(self.problems),
            "faults": [list(band) for band in self.bands],
            "over_time": self.over_time,
            "histograms_us": {
                "latency": self.latency.encoded(),
                "service": self.service.encoded(),
                "failed": self.failed_latency.encoded(),
            },
        }


def speed_of(conditions: Mapping[str, Any]) -> float:
    """Return the time dilation factor in a result's conditions, which omit it when it is 1."""
    return float(conditions.get("speed", 1.0))


def successes_of(
    over_time: Sequence[Sequence[float]], lasted_real_s: float, speed: float, began_s: float = 0.0
) -> Successes:
    """Return when a load's calls succeeded, on the nodes' clock. Each counts at the middle of its bucket."""
    middles_real_s = [at_real_s + BUCKET_REAL_S / 2 for at_real_s, done, *_ in over_time if done]
    end_real_s = max([lasted_real_s, *middles_real_s[-1:]])
    return Successes(began_s, began_s + end_real_s * speed, [began_s + at * speed for at in middles_real_s])
