"""The kinds of faults that the scenarios try, so that the summary of a run can name those that it lacks."""

from collections.abc import Collection

from cutheal.output.excerpt import join_words

SCENARIOS_BY_KIND = {
    "partitions": ("partition", "crash_in_partition", "long_partition"),
    "a node that is down": ("node_down", "far_behind"),
    "a node that returns empty": ("empty_node", "empty_node_in_partition", "empty_node_meets_stale_node"),
    "failovers": ("failover",),
    "concurrent clients": ("concurrent_clients",),
    "changes of membership": ("replace_node", "grow_and_shrink", "removed_node_returns"),
    "wrong clocks": ("clock_skew",),
    "long faults": ("long_partition",),
    "large backlogs and values": ("far_behind",),
    "crashes between two writes to disk": ("crash_points", "power_loss"),
    "power losses": ("power_loss", "brief_faults"),
    "errors of a disk": ("brief_faults",),
}
"""The scenarios that try each kind. The first is the one to recommend."""


def describe_untried(scenarios: Collection[str]) -> str | None:
    """Name the kinds of faults that none of some scenarios tries, each with a scenario that does."""
    untried = [
        f"{kind} ({names[0]})"
        for kind, names in SCENARIOS_BY_KIND.items()
        if set(names).isdisjoint(scenarios)
    ]
    return join_words(untried) if untried else None
