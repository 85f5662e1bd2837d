"""The sample file to which one process of a load appends its measurements, one JSON line per second.

A sample groups calls into buckets of 0.1 s by the time at which they ended, and records how long the process
was stalled. Each line is written with one call, so a crash loses at most the last second. With `speed=`,
latencies are in the nodes' accelerated time, and only fields that end in `_real_s` are wall-clock times.
"""

import json
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.load.latencies import Latencies
from cutheal.harness.machine.cpus.stall_canary import Canary

SAMPLE_REAL_S = 1.0
BUCKET_REAL_S = 0.1

SampleLine = dict[str, Any]
"""A sample, or the closing line of a file, which is the one that has the key "unsent"."""


class CompletedCall(NamedTuple):
    """One call of the operation."""

    ended_at: float
    """The CLOCK_MONOTONIC time at which it ended."""
    latency_real_s: float
    """The time since it was scheduled."""
    service_real_s: float
    """The time since it was actually sent."""
    error_kind: str | None = None
    error_message: str | None = None


@dataclass
class _Bucket:
    successes: Latencies = field(default_factory=Latencies)
    errors: Counter[str] = field(default_factory=Counter)


class SampleWriter:
    """Collects calls from the clients' threads, and writes a sample every second from a thread of its own.

    Args:
        path: The sample file.
        begin: The CLOCK_MONOTONIC time at which the load starts.
        speed: The cluster's time dilation factor.
    """

    def __init__(self, path: Path, begin: float, speed: float = 1.0) -> None:
        self._path = path
        self.begin = begin
        self._speed = speed
        self._written_until = begin
        self._pending: deque[CompletedCall] = deque()
        self._canary = Canary()
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="cutheal-load-samples", daemon=True)
        self._counter_lock = threading.Lock()
        self.done = 0
        self.failed = 0

    def start(self) -> None:
        """Create the file, which tells other processes that this one has started, and begin sampling."""
        self._path.touch()
        self._canary.start()
        self._thread.start()

    def add(self, call: CompletedCall) -> None:
        """Record a call, from any thread. This is cheap, because histograms are built only when writing."""
        self._pending.append(call)
        with self._counter_lock:
            if call.error_kind is None:
                self.done += 1
            else:
                self.failed += 1

    def close(self, *, unsent: int, test_error: str | None = None) -> None:
        """Write the last sample and the closing line."""
        self._stopping.set()
        self._thread.join()
        self._canary.stop()
        self._write_sample()
        self._append({"unsent": unsent, "test_error": test_error})

    def _run(self) -> None:
        with suppress(FileNotFoundError):  # the run was interrupted, and its directory has been removed
            while not self._stopping.wait(SAMPLE_REAL_S):
                self._write_sample()

    def _write_sample(self) -> None:
        now = monotonic()
        since, self._written_until = self._written_until, now
        calls = [self._pending.popleft() for _ in range(len(self._pending))]
        interval = {
            "from_real_s": round(since - self.begin, 6),
            "to_real_s": round(now - self.begin, 6),
            "stall_worst_ms": round(self._canary.worst_since(since) * self._speed * 1000, 3),
            "stall_ms": round(self._canary.stalled_s_since(since) * self._speed * 1000, 3),
        }
        self._append(interval | self._summarize(calls))

    def _summarize(self, calls: Iterable[CompletedCall]) -> SampleLine:
        service_times, failures = Latencies(), Latencies()
        examples: dict[str, str | None] = {}
        buckets: defaultdict[int, _Bucket] = defaultdict(_Bucket)
        for call in calls:
            latency_us = round(call.latency_real_s * self._speed * 1e6)
            bucket = buckets[int((call.ended_at - self.begin) / BUCKET_REAL_S)]
            if call.error_kind is None:
                service_times.record(round(call.service_real_s * self._speed * 1e6))
                bucket.successes.record(latency_us)
            else:
                failures.record(latency_us)
                examples.setdefault(call.error_kind, call.error_message)
                bucket.errors[call.error_kind] += 1
        return {
            "service": service_times.encoded(),
            "failed": failures.encoded(),
            "examples": examples,
            "buckets": {
                index: {"ok": bucket.successes.encoded(), "errors": bucket.errors}
                for index, bucket in sorted(buckets.items())
            },
        }

    def _append(self, line: SampleLine) -> None:
        with self._path.open("a", encoding="utf-8") as file:
            file.write(json.dumps(line) + "\n")


def read_samples(path: Path) -> list[SampleLine]:
    """Return the complete lines of a sample file. A process that died may have left a partial one."""
    if not path.exists():
        return []
    complete, _, _partial = path.read_text(encoding="utf-8").rpartition("\n")
    return [json.loads(line) for line in complete.splitlines()]


def is_closing_line(line: SampleLine) -> bool:
    """Return whether a line is the last one of a process that ended normally."""
    return "unsent" in line
