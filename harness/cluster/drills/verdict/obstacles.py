"""The reasons why a drill cannot reach a verdict. Each is one line with a remedy."""

from cutheal.harness.checkers.verdict import Inconclusive
from cutheal.harness.cluster.drills.verdict.observations import Snapshot, Staged
from cutheal.harness.cluster.drills.verdict.recovery import successes_while_away
from cutheal.outcomes.verdicts import INCONCLUSIVE
from cutheal.output.excerpt import pluralize

FIRST_CALLS_WITHIN_REAL_S = 10.0
"""A call before the event gets at least this long, because it may have to import and to connect."""

UNREADABLE_REAL_S = 15.0
"""`done()` may fail for this much longer than the limit. That covers one call that has to be interrupted."""


def inconclusive(reason: str) -> Inconclusive:
    """Return the error that ends a drill for a reason."""
    return Inconclusive(INCONCLUSIVE + reason)


def work_before_event(seen: Snapshot, within_real_s: float) -> str | None:
    """Find a `done()` that does not show the work of a healthy application."""
    work, calls = seen.work, seen.calls
    if work is None or not calls:
        return None
    if vanished := work.done_at.keys() - work.counts.keys():
        return (
            f"done() returned the number {min(vanished)} earlier, but no longer does; "
            "make done() return the numbers of all finished work every time"
        )
    real_s = max(within_real_s, FIRST_CALLS_WITHIN_REAL_S)
    if not seen.is_past(max([calls[0].ended, *work.done_at.values()]), real_s):
        return None
    if work.problem:
        return f"before the event, done() {work.problem}; make done() work without a fault first"
    shown = f"{len(work.done_at) or 'none'} of {pluralize(len(calls), 'successful call')}"
    return (
        f"before the event, done() has returned the numbers of {shown} within {real_s:g} s; "
        "make done() return the numbers that were passed to the operation, and check that the worker runs"
    )


def unreadable_work(seen: Snapshot, since: float, within_real_s: float) -> str | None:
    """Find a `done()` that keeps failing although the system is back."""
    work = seen.work
    if work and work.problem and seen.is_past(max(since, work.read_at), within_real_s + UNREADABLE_REAL_S):
        return f"after the event, done() {work.problem}; make done() open a new connection every time"
    return None


def unused_node(seen: Snapshot, staged: Staged) -> str | None:
    """Find an operation that does not need the application's only node."""
    successes = successes_while_away(seen, staged)
    if not successes or staged.away is None or any(call.failure for call in seen.calls):
        return None
    if seen.work is None:
        return f"the operation succeeds while {staged.node} is down; pass done= to check the node's work"
    if any(staged.away.includes(seen.work.done_at.get(call.number, 0)) for call in successes):
        return (
            f"done() returns new numbers while {staged.node} is down; "
            f"make done() return only the numbers whose work {staged.node} has finished"
        )
    return None
