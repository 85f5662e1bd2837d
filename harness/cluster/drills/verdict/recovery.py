"""Decides whether the operation has recovered, and how long it was down.

With `done=`, a success counts only when its work is done. The time limit can start later than the system's
return if the application talks to several servers, or runs in a network namespace. If the machine stalls, the
limit is extended by the length of the stalls, up to 30 s.
"""

from collections.abc import Sequence
from itertools import groupby, pairwise, takewhile
from typing import NamedTuple

from cutheal.harness.cluster.drills.verdict.observations import CallerLog, EndedCall, Snapshot, Staged

STEADY_CALLS = 10
STEADY_REAL_S = 1.0
"""It has recovered after both so many successes in a row and so long. One may be a pool's good connection."""


class Attempt(NamedTuple):
    """One chance to recover. The application gets one after the event, and one after a server's return."""

    description: str
    """This follows "after"."""
    since: float
    """The limit counts from then."""
    steady_since: float
    """Only the calls that end from then on prove a recovery. A replica may have been starting until then."""
    within_real_s: float


def streak(calls: Sequence[EndedCall], since: float) -> list[EndedCall]:
    """Return the successes after the last failure that have ended since a time, the oldest first."""
    return list(takewhile(lambda call: not call.failure and call.ended >= since, reversed(calls)))[::-1]


def is_steady(successes: Sequence[EndedCall]) -> bool:
    """Return whether a streak is long enough."""
    return len(successes) >= STEADY_CALLS and successes[-1].ended - successes[0].ended >= STEADY_REAL_S


def are_all_steady(seen: Snapshot, attempt: Attempt) -> bool:
    """Return whether every caller succeeds steadily. With `done=`, only calls whose work is done count."""

    def is_done(call: EndedCall) -> bool:
        return seen.work is None or call.number in seen.work.done_at

    def has_steady_run(caller: CallerLog) -> bool:
        runs = groupby(streak(caller.calls, attempt.steady_since), key=is_done)
        return any(are_done and is_steady(list(run)) for are_done, run in runs)

    return all(map(has_steady_run, seen.callers))


def is_late(seen: Snapshot, caller: CallerLog, attempt: Attempt) -> bool:
    """Return whether a caller has missed the limit. A streak only has to begin within it."""
    # The return of the last replica may disturb a caller that had recovered. Its limit then begins anew.
    since = attempt.steady_since if _has_recovered_early(seen, caller, attempt) else attempt.since
    first_began = next((call.began for call in caller.calls if call.ended >= since), caller.busy_since)
    if first_began is None:  # The time in which cutheal makes no call is not the application's.
        return False
    deadline = seen.deadline(max(since, first_began), attempt.within_real_s)
    successes = streak(caller.calls, since)
    if not successes:
        return seen.at > deadline
    return successes[0].ended > deadline or seen.is_past(caller.busy_since, attempt.within_real_s)


def _has_recovered_early(seen: Snapshot, caller: CallerLog, attempt: Attempt) -> bool:
    early = (call for call in caller.calls if attempt.since <= call.ended <= attempt.steady_since)
    runs = groupby(early, key=lambda call: bool(call.failure))
    streaks = (list(run) for has_failed, run in runs if not has_failed)
    deadline = seen.deadline(attempt.since, attempt.within_real_s)
    return any(is_steady(successes) and successes[0].ended <= deadline for successes in streaks)


def is_work_late(seen: Snapshot, attempt: Attempt) -> bool:
    """Return whether calls are accepted, but their work has stopped or is still being dropped.

    This goes by the time of the last reading, so that a slow `done()` is not blamed on the application.
    """
    work = seen.work
    if work is None:
        return False

    def deadline(since: float) -> float:
        return seen.deadline(since, attempt.within_real_s)

    accepted = [call for call in seen.calls if not call.failure and call.ended >= attempt.steady_since]
    waiting = [call for call in accepted if call.number not in work.done_at]
    if not waiting:
        return False
    if work.read_at > deadline(max([attempt.steady_since, *work.done_at.values()])):
        return True
    newest_done, limit_ended = max(work.done_at, default=0), deadline(attempt.steady_since)
    skipped = [call for call in waiting if call.number < newest_done and call.began > limit_ended]
    return any(work.read_at > deadline(call.ended) for call in skipped)


def recovered_at(seen: Snapshot, since: float) -> float:
    """Return when the last caller's streak had begun, and work was being done again."""
    streaks = (streak(caller.calls, since) for caller in seen.callers)
    moments = [successes[0].ended if successes else seen.at for successes in streaks]
    if seen.work:
        moments.append(min((at for at in seen.work.done_at.values() if at >= since), default=seen.at))
    return max(moments)


def downtime_real_s(seen: Snapshot, since: float) -> float:
    """Return the downtime of the caller that fared worst, or the longest wait for work if that is longer."""
    durations = [_downtime_of_caller(caller.calls, since, seen.at) for caller in seen.callers]
    if seen.work:
        moments = sorted([since, seen.at, *(at for at in seen.work.done_at.values() if at > since)])
        durations += [later - earlier for earlier, later in pairwise(moments)]
    return max(durations)


def _downtime_of_caller(calls: Sequence[EndedCall], since: float, until: float) -> float:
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


def successes_while_away(seen: Snapshot, staged: Staged) -> list[EndedCall]:
    """Return the calls that succeeded although they cannot have reached what the event has hit."""
    away = staged.away
    return [
        call for call in seen.calls if away and not call.failure and away.includes(call.began, call.ended)
    ]


def system_downtime_real_s(seen: Snapshot, staged: Staged) -> float:
    """Return how long the system was down. The application often sees its return before a probe does."""
    down = staged.down
    are_successes_evidence = staged.away or any(call.failure for call in seen.calls)
    if staged.node or successes_while_away(seen, staged) or not are_successes_evidence:
        return down.until - down.since
    successes = (call.ended for call in seen.calls if not call.failure and down.includes(call.ended))
    return max(later - earlier for earlier, later in pairwise(sorted([*down, *successes])))
