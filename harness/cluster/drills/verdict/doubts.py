"""The reasons to doubt a recovery. Each is a warning beside the verdict, and never fails a drill."""

from collections.abc import Iterator

from cutheal.excerpt import pluralize
from cutheal.harness.cluster.drills.verdict.account import Account
from cutheal.harness.cluster.drills.verdict.evidence import (
    CAME_BACK_EMPTY,
    THREAD_DIED,
    describe_connections,
    describe_restarts,
)
from cutheal.harness.cluster.drills.verdict.observations import Snapshot, Staged, Surroundings
from cutheal.harness.cluster.drills.verdict.recovery import STEADY_CALLS, successes_while_away

SLOW_READING_REAL_S = 5.0

NO_WRITE_HELD = (
    "cutheal could not make sure that the server died in the middle of a write. "
    "The drill can therefore miss a client that hangs or writes twice after a lost response."
)

RESULT_TURNED_EMPTY = (
    "The operation returned a value before the event, and now returns None, 0 or something empty. "
    "If such a result is a failure, raise an exception for it."
)


def has_missed_write(seen: Snapshot, staged: Staged) -> bool:
    """Return whether the leader should have died in the middle of a write, and may not have."""
    hold = staged.hold
    if hold is None:
        return staged.event == "silence"
    if hold.waiting_since is None:
        return not hold.has_held_work
    # A server may end its hold in the last moment, and that caller then meets the event by chance.
    return any(not call.failure and hold.waiting_since < call.ended < hold.removed_at for call in seen.calls)


def doubts_of(seen: Snapshot, staged: Staged, around: Surroundings, account: Account | None) -> Iterator[str]:
    """Yield each doubt as one or two sentences."""
    yield from staged.warnings
    if has_missed_write(seen, staged):
        yield NO_WRITE_HELD
    if around.stale:
        held = " ".join(describe_connections(around.stale, staged, around))
        yield f"{held} A later request on such a connection may fail or hang."
    yield from map(THREAD_DIED.format, around.dead_threads)
    yield from map(describe_restarts, around.restarts)
    if staged.node and _has_worked_without_node(seen, staged):
        yield (
            f"The application kept working while {staged.node} was down, so the drill cannot show that "
            f"{staged.node} works again. Also run the drill without the nodes that can take over its work."
        )
    if staged.data_loss:
        yield CAME_BACK_EMPTY.format(staged.data_loss)
    if account and account.lost_by_server:
        calls = pluralize(len(account.lost_by_server), "accepted call")
        yield f"The server itself lost the writes of {calls}. Such a loss does not fail the drill."
    if seen.work is None:
        yield from _signs_of_hidden_errors(seen, staged)
    elif seen.work.longest_reading_real_s > SLOW_READING_REAL_S:
        real_s = seen.work.longest_reading_real_s
        yield (
            f"One call of done() took {real_s:.0f} s, so the reported downtime may be too long. "
            "Set a timeout on the client that done() uses."
        )


def _signs_of_hidden_errors(seen: Snapshot, staged: Staged) -> Iterator[str]:
    if not staged.node and (successes := successes_while_away(seen, staged)):
        yield (
            f"{pluralize(len(successes), 'call')} succeeded while no server could be reached, so the "
            "operation hides errors or buffers its work. Pass done= to check that the work is done."
        )
    before = [call for call in seen.calls if call.ended < staged.began]
    latest = [call for caller in seen.callers for call in caller.calls[-STEADY_CALLS:]]
    if not any(call.is_empty for call in before) and all(call.is_empty for call in latest):
        yield RESULT_TURNED_EMPTY


def _has_worked_without_node(seen: Snapshot, staged: Staged) -> bool:
    if staged.away is None or any(call.failure for call in seen.calls):
        return False
    has_done_work = seen.work is None or any(map(staged.away.includes, seen.work.done_at.values()))
    return has_done_work and bool(successes_while_away(seen, staged))
