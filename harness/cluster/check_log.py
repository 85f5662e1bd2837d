"""What a cluster remembers about its checks, and about the histories that they and the test record."""

from pathlib import Path
from typing import TYPE_CHECKING

from cutheal.harness.cluster.features import Feature

if TYPE_CHECKING:
    from cutheal.harness.workload.workload import Workload


class Checks(Feature):
    """The uses of `check` and `check_replication`."""

    def __init__(self) -> None:
        self.workloads: list[Workload] = []
        """The clients of the checks that are in progress."""
        self.latest_began = 0.0
        """The CLOCK_MONOTONIC time at which the latest check that was applicable began."""

    def has_checked_since(self, since: float) -> bool:
        """Return whether a check that applies has begun since a time."""
        return self.latest_began >= since


class Histories(Feature):
    """The history files that have been written, or are being written."""

    def __init__(self) -> None:
        self.paths: list[Path] = []
        self.periods: dict[Path, tuple[float, float]] = {}
        """The CLOCK_MONOTONIC times between which each was written. The second is infinite until it ends."""

    def was_recording(self, at: float) -> bool:
        """Return whether a history was being written at a CLOCK_MONOTONIC time."""
        return any(since <= at <= until for since, until in self.periods.values())

    def since(self, since: float) -> list[Path]:
        """Return the histories without those that had ended by a time, such as those of earlier tests."""
        ended = [path for path, (_, until) in self.periods.items() if until < since]
        return [path for path in self.paths if path not in ended]
