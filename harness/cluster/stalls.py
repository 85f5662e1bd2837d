"""Decides whether a stall of the machine was long enough to explain a failure."""

from cutheal.harness.cluster.roster import Roster

ORDINARY_REAL_S = 0.5
"""A machine that is merely busy delays a thread by less. Without `speed=`, such a delay excuses no failure,
or real bugs would count as inconclusive in most parallel runs."""

NOTICEABLE_REAL_S = 0.15
"""A timeout may come from a stall of this length. It is half of nodecore's shortest wall-clock timeout."""


def stall_warning(roster: Roster, since: float, at_least_real_s: float = ORDINARY_REAL_S) -> str:
    """Describe the longest stall since a CLOCK_MONOTONIC time if it was harmful, and return "" otherwise."""
    timeouts, timeout_s = roster.timeouts, roster.plan.timeout_s
    is_accelerated = roster.speed > 1
    if is_accelerated:
        stall_real_s, rate = timeouts.worst_since(since), roster.speed
    else:
        stall_real_s = timeouts.worst_freeze_since(since)
        rate = 1 / timeouts.time_scale if roster.plan.follows_time_scale else 1
    if stall_real_s * rate < timeout_s / 2 or (not is_accelerated and stall_real_s < at_least_real_s):
        return ""
    if is_accelerated:
        remedy = f"use speed={max(1, int(timeout_s / 2 / stall_real_s))}"
    else:
        remedy = "run fewer workers" + (", or raise the time scale" if rate > 1 else "")
    effect = "and nodes" if rate == 1 else f"which is {stall_real_s * rate:.1f} s to nodes that"
    return (
        f"this machine stalled for {stall_real_s * 1000:.0f} ms, "
        f"{effect} time out after {timeout_s:g} s; {remedy}"
    )


def short_stall_hint(roster: Roster, since: float, at_least_real_s: float) -> str | None:
    """Describe a stall that nodes may have noticed, but that is too short to make a failure inconclusive."""
    if stall_warning(roster, since):
        return None
    return stall_warning(roster, since, at_least_real_s) or None
