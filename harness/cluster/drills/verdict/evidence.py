"""Explains a failed drill: how the calls end, which work is wrong, and where the connections lead."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import takewhile

from cutheal.harness.cluster.drills.verdict.observations import (
    SUBPROCESS,
    TEST_PROCESS,
    EndedCall,
    OpenConnection,
    Restarts,
    Snapshot,
    Staged,
    Surroundings,
    WorkLog,
)
from cutheal.harness.cluster.drills.verdict.recovery import Attempt
from cutheal.output.excerpt import pluralize

HANGS_AFTER_REAL_S = 1.0
CALLS_SHOWN_MAX = 3

IN_MID_WRITE = (
    "The server went silent before responding to this call's write. "
    "The client needs a read timeout or TCP keepalives to stop waiting."
)
MAY_BE_REPLICATION = (
    "The server may be the cause: with asynchronous replication, a failover can lose the latest writes."
)
NOT_REPLICATED = (
    "The leader acknowledged writes that no replica had yet, although it was told to hold them. "
    "PostgreSQL does so with synchronous_commit set to off or local."
)
CAME_BACK_EMPTY = "The servers restarted without their data, because {}."
THREAD_DIED = "A thread or task of the test's process has died: {}"
SEE_CLIENTS = "The manual lists fixes for the usual clients in docs/guides/failover.md."
SEE_QUEUES = "The manual lists fixes in docs/guides/workers.md (job queues) and failover.md (clients)."


def explain_late_caller(
    seen: Snapshot, index: int, staged: Staged, attempt: Attempt, around: Surroundings
) -> Iterator[str]:
    """Yield the first lines of the message for a caller that has missed the limit."""
    caller, within_real_s = seen.callers[index], attempt.within_real_s
    calls = [call for call in caller.calls if call.ended > staged.began]
    busy_since = caller.busy_since or seen.at
    busy_real_s = seen.at - busy_since
    # A call that is on its way to the same timeout as the earlier ones does not hang.
    timeout_real_s = max((call.ended - call.began for call in calls if call.failure), default=0)
    hangs = busy_real_s > max(min(HANGS_AFTER_REAL_S, within_real_s), timeout_real_s)
    verb = "hangs" if hangs else "fails"
    yield f"{within_real_s:g} s after {attempt.description}, the operation still {verb}"
    if failures := _describe_failures(calls):
        yield failures
    if hangs:
        yield f"For {busy_real_s:.1f} s, a call has been {around.blocked_at.get(index, 'blocked')}"
        if staged.event == "silence" and staged.hold and busy_since <= (staged.hold.waiting_since or 0):
            yield IN_MID_WRITE
    elif not failures and calls:
        yield f"No call failed, but one call took {max(call.ended - call.began for call in calls):.1f} s."


def explain_late_work(seen: Snapshot, work: WorkLog, attempt: Attempt) -> Iterator[str]:
    """Yield the first lines of the message for an application that accepts calls, and does not work."""
    accepted = [call for call in seen.calls if not call.failure and call.ended >= attempt.since]
    done = sum(call.number in work.done_at for call in accepted)
    yield f"{attempt.within_real_s:g} s after {attempt.description}, calls succeed, but the work is not done"
    calls = pluralize(len(accepted), "call")
    yield f"{calls} succeeded since then, and done() returns the numbers of {done or 'none'} of those calls."


def describe_calls(calls: Sequence[EndedCall], work: WorkLog, staged: Staged) -> Iterator[str]:
    """Yield a line for each of the first calls whose work is missing or repeated."""
    for call in calls[:CALLS_SHOWN_MAX]:
        offset_real_s = call.ended - staged.began
        when = (
            f"{abs(offset_real_s):.1f} s {'before' if offset_real_s < 0 else 'after'} the {start_of(staged)}"
        )
        line = f"Call {call.number} {'failed' if call.failure else 'was accepted'} {when}"
        if call.ended - call.began > HANGS_AFTER_REAL_S:
            line += f", having taken {call.ended - call.began:.1f} s"
        if count := work.counts.get(call.number):
            line += f". done() returns its number {count} times"
        elif call.number in work.done_at:
            line += ". done() returned its number earlier, but no longer does"
        yield f"{line}."
    if len(calls) > CALLS_SHOWN_MAX:
        yield f"The same happened to {pluralize(len(calls) - CALLS_SHOWN_MAX, 'more call')}."


def start_of(staged: Staged) -> str:
    """Return the start of an event, worded to follow "after the"."""
    return "kill" if staged.event == "kill" else f"{staged.event.replace('_', ' ')} began"


def describe_errors(around: Surroundings) -> Iterator[str]:
    """Yield the errors that the application has shown apart from its calls."""
    quoted = {(restarts.node, restarts.last_error) for restarts in around.restarts}
    for node, error in around.logged_errors.items():
        if (node, error) not in quoted:
            yield f"{node} has logged: {error}"
    yield from dict.fromkeys(THREAD_DIED.format(thread.text) for thread in around.dead_threads)
    yield from map(describe_restarts, around.restarts)


def describe_restarts(restarts: Restarts) -> str:
    """Return the sentences for a node whose crashes only its restart policy has made up for."""
    error = f"Its last error: {restarts.last_error}" if restarts.last_error else "It has logged no error."
    return f"{restarts.node} exited by itself {pluralize(restarts.times, 'time')}, and was restarted. {error}"


def describe_connections(
    connections: Sequence[OpenConnection], staged: Staged, around: Surroundings
) -> Iterator[str]:
    """Yield a sentence for each process or node that holds some of these connections."""
    old, new = staged.old, staged.new
    if new and not connections:
        yield f"No client is connected to any server, although {new} accepts writes."
    for holder in sorted({connection.holder for connection in connections}):
        held = Counter(each.target for each in around.connections if each.holder == holder)
        subject = holder.capitalize() if holder in (TEST_PROCESS, SUBPROCESS) else holder
        if old == new or not held[old]:
            listed = ", ".join(f"{pluralize(count, 'connection')} to {name}" for name, count in held.items())
            yield f"{subject} has {listed}. The server {new} accepts writes."
        else:
            state = "now a replica" if around.is_old_running else "down"
            yield (
                f"{subject} still has {pluralize(held[old], 'connection')} to {old}, "
                f"which is {state}, and {held[new] or 'none'} to {new}."
            )


def _describe_failures(calls: Sequence[EndedCall]) -> str | None:
    failures = [call.failure for call in calls if call.failure]
    if not failures:
        return None
    last = failures[-1]
    alike = len(
        list(takewhile(lambda call: call.failure and call.failure.kind == last.kind, reversed(calls)))
    )
    if alike > 1:
        return f"{alike} calls in a row {last.text}"
    return f"{len(failures)} of {pluralize(len(calls), 'call')} failed, and the last of those {last.text}"
