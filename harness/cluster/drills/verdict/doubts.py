"""What a drill notices beside its verdict. Each is an observation, whose case decides what follows."""

from collections.abc import Iterator

from cutheal.harness.cluster.drills.verdict import evidence
from cutheal.harness.cluster.drills.verdict.observations import Period, Snapshot, Staged, Surroundings
from cutheal.harness.cluster.drills.verdict.recovery import STEADY_CALLS, successes_while_away
from cutheal.outcomes.verdicts import Case, Observation
from cutheal.output.excerpt import pluralize

SLOW_READING_REAL_S = 5.0

NO_WRITE_HELD = (
    "cutheal could not make sure that the server died in the middle of a write. "
    "The drill can therefore miss a client that hangs or writes twice after a lost response. "
    "Make every call write at once, and wait for the response."
)

RESULT_TURNED_EMPTY = (
    "The operation returned a value before the event, and now returns None, 0 or something empty. "
    "If such a result is a failure, raise an exception for it. Otherwise return nothing, or pass done=."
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


def doubts_of(seen: Snapshot, staged: Staged, around: Surroundings) -> Iterator[Observation]:
    """Yield each doubt about a recovery."""
    yield from staged.doubts
    if has_missed_write(seen, staged):
        yield Observation(Case.MISSED_ROUND if _could_hold(seen, staged) else Case.DETAIL, NO_WRITE_HELD)
    yield from _stale_connections(staged, around)
    for thread in around.dead_threads:
        text = f"{evidence.THREAD_DIED.format(thread.text)}. Make it handle that error and reconnect."
        yield Observation(Case.DEAD_THREAD if thread.was_running else Case.DETAIL, text)
    for restarts in around.restarts:
        yield Observation(Case.DETAIL, evidence.describe_restarts(restarts))
    if staged.node and _has_worked_without_node(seen, staged):
        yield Observation(
            Case.DETAIL if staged.has_twin else Case.IDLE_FAULT,
            f"The application kept working while {staged.node} was down, so the drill cannot show that "
            f"{staged.node} works again. Make the operation or done= depend on {staged.node}, or run the "
            "drill without the nodes that can take over its work.",
        )
    if staged.data_loss:
        yield Observation(Case.DETAIL, evidence.CAME_BACK_EMPTY.format(staged.data_loss))
    if seen.work is None:
        yield from (Observation(Case.UNCHECKED_DATA, text) for text in _signs_of_hidden_errors(seen, staged))
    elif (real_s := seen.work.longest_reading_real_s) > SLOW_READING_REAL_S:
        yield Observation(
            Case.DETAIL,
            f"One call of done() took {real_s:.0f} s, so the reported downtime may be too long. "
            "Set a timeout on the client that done() uses.",
        )


def _could_hold(seen: Snapshot, staged: Staged) -> bool:
    """Return whether the system and the operation would have allowed for the moment that was missed."""
    hold = staged.hold
    if hold is None:
        return False
    during = [call for call in seen.calls if Period(hold.since, hold.removed_at).includes(call.ended)]
    if any(call.failure for call in during):  # The client has a timeout, and does not wait for any hold.
        return False
    # A whole call that succeeds has only read, or has written in a way that the server does not hold.
    return hold.waiting_since is not None or not any(call.began > hold.since for call in during)


def _stale_connections(staged: Staged, around: Surroundings) -> Iterator[Observation]:
    """An idle one is harmless to a careful pool, and may be that of a client that has set the test up."""
    held = " ".join(evidence.describe_connections(around.hanging or around.stale, staged, around))
    if around.hanging:  # The client may have abandoned the request without closing its connection.
        text = (
            f"{held} A request there has had no response within the time limit, so a thread or task seems "
            "to hang for good. Give its client a read timeout or TCP keepalives."
        )
        yield Observation(Case.DEAD_THREAD, text, is_doubtful=True)
    elif around.stale:
        yield Observation(Case.DETAIL, f"{held} A later request on such a connection may fail or hang.")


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
