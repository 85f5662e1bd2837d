"""The result of a replication check, which is also its row in the summary of a run."""

from dataclasses import dataclass, field


@dataclass(slots=True)
class ReplicationResult:
    """What one call of `cluster.check_replication` has staged.

    Example:
        assert cluster.check_replication("partition", STORE).notes == []

    Args:
        scenario: The name of the scenario.
        verdict: "passed", "failed", or "not finished" after any other error.
        keys: The number of keys that were checked.
        sent: The number of writes and deletes during the faults.
        acknowledged: How many of those were acknowledged.
        notes: What could not be staged or compared.
    """

    scenario: str
    verdict: str = "not finished"
    keys: int = 0
    sent: int = 0
    acknowledged: int = 0
    notes: list[str] = field(default_factory=list)
