"""What a cluster remembers about its drills."""

from cutheal.harness.cluster.drills.results import DrillRecord
from cutheal.harness.cluster.features import Feature


class Drills(Feature):
    """The drills that have ended."""

    def __init__(self) -> None:
        self.records: list[DrillRecord] = []

    def since(self, since: float) -> list[DrillRecord]:
        """Return the drills that have begun since a CLOCK_MONOTONIC time."""
        return [drill for drill in self.records if drill.since_ns >= since * 1e9]

    def has_checked_since(self, since: float) -> bool:
        """Return whether a drill has begun since a time."""
        return bool(self.since(since))
