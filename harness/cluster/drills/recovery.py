"""Decides from the calls of one caller whether it has recovered, and how long it was down."""

from collections.abc import Sequence
from itertools import groupby, takewhile

from cutheal.harness.cluster.drills.caller import EndedCall

STEADY_CALLS = 10
STEADY_REAL_S = 1.0
"""It has recovered after both so many successes in a row and so long. One may be a pool's good connection."""


def streak(calls: Sequence[EndedCall], since: float) -> list[EndedCall]:
    """Return the successes after the last failure that have ended since a time, the oldest first."""
    return list(takewhile(lambda call: not call.failure and call.ended >= since, reversed(calls)))[::-1]


def is_steady(successes: Sequence[EndedCall]) -> bool:
    """Return whether a streak is long enough."""
    return len(successes) >= STEADY_CALLS and successes[-1].ended - successes[0].ended >= STEADY_REAL_S


def first_steady_at(calls: Sequence[EndedCall], since: float) -> float | None:
    """Return when the first steady streak after a time began, even if calls have failed again later."""
    runs = groupby((call for call in calls if call.ended >= since), key=lambda call: bool(call.failure))
    streaks = (list(run) for has_failed, run in runs if not has_failed)
    return next((successes[0].ended for successes in streaks if is_steady(successes)), None)


def downtime_real_s(calls: Sequence[EndedCall], since: float, until: float) -> float:
    """Return the time between successes in which calls failed, or else the longest wait for a success."""
    failing_real_s = longest_real_s = 0.0
    last_success, has_failed = since, False
    for call in (*(call for call in calls if since < call.ended < until), EndedCall(until, until, None)):
        if call.failure:
            has_failed = True
            continue
        longest_real_s = max(longest_real_s, call.ended - last_success)
        failing_real_s += call.ended - last_success if has_failed else 0.0
        last_success, has_failed = call.ended, False
    return max(failing_real_s, longest_real_s)
