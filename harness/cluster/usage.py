"""How tests use a cluster, as opposed to what the cluster consists of."""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class RunMode:
    """The conditions under which one test gets a cluster. The session decides them.

    Args:
        speedup: The factor by which a search accelerates time, although the test did not ask for it.
        speed_reason: Why its time is accelerated as much as it is, or not at all.
        reused: Whether a search has already run other schedules on this cluster.
    """

    speedup: float = 1.0
    speed_reason: str = ""
    reused: bool = False

    @property
    def takes_shortcuts(self) -> bool:
        """Whether a search has reused the cluster, or accelerates its time."""
        return self.reused or self.speedup > 1


@dataclass(slots=True)
class CheckedKeys:
    """The keys that `Cluster.check` has used. Like the data, this record outlives a reuse of the cluster.

    Args:
        used: The keys that have been used since the nodes last had their initial data.
        fixed_by_test: Whether the test chooses or prepares its keys. The next run then cannot switch to
            unused keys, and needs the initial data instead.
        replication_checks: How many of those have run. Each has its number in its keys.
    """

    used: set[str] = field(default_factory=set)
    fixed_by_test: bool = False
    replication_checks: int = 0
