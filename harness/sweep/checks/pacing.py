"""Checks how soon a client tries again: during an outage, and after a server has told it to wait."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks.retries import find_resend
from cutheal.harness.sweep.checks.suspects import Suspect, catching_frame, place_of, shared_frame
from cutheal.harness.sweep.interception.error_responses import RETRY_AFTER_S
from cutheal.harness.sweep.recording.call_sites import Location, project_callers
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import Circumstance

STORM_ATTEMPTS_MIN = 20
"""A few immediate retries do no harm."""

STORM_FACTOR = 10
"""A loop over many items makes an attempt or several for each of them, and is no loop of retries."""

PAUSE_MIN_NS = 2_000_000
"""A thread that sleeps for less between two attempts has only been waiting for other threads."""


class _Loop(NamedTuple):
    """The refused attempts of one place. The frame is None if each comes from a new task or thread."""

    attempts: list[SentRequest]
    frame: Location | None


def retry_storms(run: Run, control: Run) -> list[Suspect]:
    """Some code kept connecting without a pause."""
    if run.fault is not SweepFault.REFUSE or Circumstance.MOCKED_SLEEP in run.circumstances:
        return []
    by_place = defaultdict(list)
    for attempt in run.connects:
        if not attempt.record.is_delivered:
            by_place[attempt.place_key, attempt.record.connection.server].append(attempt)
    loops = (
        _Loop(attempts, shared_frame(attempts[len(attempts) // 2], attempts[-1]))
        for attempts in by_place.values()
        if len(attempts) >= STORM_ATTEMPTS_MIN
    )
    return list(filter(None, (_storm(run, control, loop) for loop in loops)))


def has_pauses(attempts: Sequence[SentRequest]) -> bool:
    """Return whether a thread has slept between its attempts. Waiting for a CPU or the proxy is no pause."""
    first, last = attempts[0].record, attempts[-1].record
    idle_ns = last.time_ns - first.time_ns - max(last.busy_ns - first.busy_ns, 0)
    return idle_ns >= PAUSE_MIN_NS * len(attempts)


def _storm(run: Run, control: Run, loop: _Loop) -> Suspect | None:
    count, first, last = len(loop.attempts), loop.attempts[0].record, loop.attempts[-1].record
    span_ns = last.time_ns - first.time_ns
    if count < STORM_FACTOR * _usual_requests(loop, control) or has_pauses(loop.attempts):
        return None
    cause = loop.frame or catching_frame(loop.attempts[-1])
    rate_per_s = float(f"{count / span_ns * 1e9:.2g}")
    who = place_of(cause) if cause else "the client"
    explanation = (
        f"the server was down, and {who} kept connecting without a pause",
        f"it made {count:,} attempts, about {rate_per_s:,.0f} per second",
    )
    return Suspect(FindingKind.RETRY_STORM, run, explanation, cause=cause)


def _usual_requests(loop: _Loop, control: Run) -> int:
    """Return how many requests the same code sends without the fault, in one invocation if it has one."""
    if loop.frame is None:
        return _requests_from_line(loop.attempts[-1], control)
    function = loop.frame.filename, loop.frame.frame.function
    invocations: Counter[int] = Counter()
    for request in control.requests:
        call_ids = request.record.call_ids
        for position, location in enumerate(request.stack):
            if (location.filename, location.frame.function) == function:
                invocations[call_ids[position] if position < len(call_ids) else 0] += 1
                break
    return max(invocations.values(), default=0)


def _requests_from_line(attempt: SentRequest, control: Run) -> int:
    """Count the requests from the innermost line that sends any. A line further in may only connect."""
    counts = (
        sum(line in request.stack for request in control.requests) for line in project_callers(attempt.stack)
    )
    return next(filter(None, counts), len(control.requests))


def early_retry(run: Run, control: Run) -> Suspect | None:
    """The client repeated a request while the time in `Retry-After` had not passed."""
    faulted = run.faulted
    if (
        faulted is None
        or run.fault is not SweepFault.RESPOND_429
        or Circumstance.MOCKED_SLEEP in run.circumstances
    ):
        return None
    repeat = find_resend(run, control)
    if repeat is None or repeat.record.is_delivered:  # It gets through only if it has waited.
        return None
    retrier = shared_frame(faulted, repeat)
    waited_ms = (repeat.record.time_ns - faulted.record.time_ns) / 1e6
    explanation = (
        f"the request {faulted.record.label} got status 429 with Retry-After: {RETRY_AFTER_S}",
        f"{place_of(retrier) if retrier else 'the client'} sent it again after {waited_ms:,.0f} ms",
    )
    return Suspect(FindingKind.EARLY_RETRY, run, explanation, repeat, retrier)
