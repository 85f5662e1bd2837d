"""The time limits of the suites, and settings that switch off or stretch one of nodecore's mechanisms.

All durations are scaled seconds.
"""

HEAL_WITHIN_S = 60
"""How soon the nodes must converge after the last fault and the last write (R24)."""

EXPIRE_WITHIN_S = 35 + HEAL_WITHIN_S
"""The same, if an instance has to expire first (R18)."""

SETTLE_S = 12
"""More than two verifications, after which connected nodes have discarded their tombstones."""

NEVER_S = 36_000

STEADY_RING = {"timings.report_timeout_s": 15}
"""A report that a busy machine has delayed takes no member out of the ring, and so changes no owner."""

CHECKSUMS = STEADY_RING | {"verify_by": "checksums"}
"""The nodes exchange whole lists and checksums, as Nacos does, instead of versions."""

STEADY_LEADER = {"timings.raft_election_min_s": 6, "timings.raft_election_max_s": 10}
"""A heartbeat that a busy machine has delayed starts no election."""

FAULTS_GO_UNNOTICED = {"timings.report_timeout_s": NEVER_S, "timings.raft_fallback_s": NEVER_S}
"""Holds open the moment after a silent cut, in which the old ring and the old leader are still in place."""

STEADY_FORWARDS = {"timings.forward_timeout_s": 30}
"""A forwarded write that a busy machine has delayed still gets its response."""

FORWARDS_TIME_OUT = {"timings.forward_timeout_s": 2}
"""nodecore's default, for a test of the oracle that forwards writes into a cut."""

NO_EXPIRY = {"timings.unhealthy_after_s": NEVER_S, "timings.remove_after_s": NEVER_S}
NO_HEALTH_CHECKS = {"timings.probe_first_s": NEVER_S}
NO_SENDING = {"timings.sync_delay_s": NEVER_S}
NO_VERIFICATION = {"timings.verify_s": NEVER_S}
NO_REPORTS = {"timings.report_s": NEVER_S}
"""A member that comes back is at once sent its changes and verified. Without reports, it is never away."""

FREQUENT_SNAPSHOTS = {"limits.raft_compact_entries": 10}
"""A member that has missed a few writes gets a snapshot instead of log entries."""
