"""Compares a run that had a fault with a fault-free control run, and says what is wrong in any program.

An error that is passed on to the caller is correct behavior, so a failed test alone is never a finding.
"""

import re
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from itertools import takewhile

from cutheal.harness.sweep.call_sites import Location, Owner
from cutheal.harness.sweep.interception.records import ClientReaction
from cutheal.harness.sweep.protocols.commands import CommandEffect
from cutheal.harness.sweep.results import FaultKind, FindingKind
from cutheal.harness.sweep.runs import Commit, Run, SentRequest
from cutheal.harness.sweep.transactions import AppliedWrite, applied_writes

RETRYABLE_CLIENT_ERRORS = (408, 424, 429)
"""These 4xx statuses do not blame the request: Request Timeout, Failed Dependency and Too Many Requests."""

DUPLICATE_WINDOW = 200
"""How many writes before a fault are checked for a repeat. The limit keeps the check from being quadratic."""

RESTART_WINDOW = 50
"""How many requests of other threads may come between a fault and the first step of its retry."""

_SESSION_TABLE = re.compile(r"[ .](web_|user_|django_|flask_)?sessions?$")

_FAULT_PHRASES = {
    FaultKind.LOSE_REQUEST: "was lost",
    FaultKind.LOSE_REPLY: "lost its reply",
    FaultKind.HALF_OPEN: "got no reply",
    FaultKind.LATE_REPLY: "got a late reply",
    FaultKind.DEAD_CONNECTION: "was sent on a dead connection",
}


@dataclass(frozen=True)
class Suspect:
    """A finding that has not been confirmed.

    Attributes:
        run: The run with the fault.
        repeat: The request that repeats an earlier one, if there was a retry.
        cause: The frame that retried, or that made both commits of a partial write, if it is known.
        ignored_writes: The housekeeping writes that the check did not count.
        needs_second_run: Whether the bug shows only when the test runs again after the fault.

    """

    kind: FindingKind
    run: Run
    explanation: tuple[str, ...]
    repeat: SentRequest | None = None
    cause: Location | None = None
    ignored_writes: tuple[str, ...] = ()
    needs_second_run: bool = False


def unsafe_retry(lost_request: Run, lost_reply: Run) -> Suspect | None:
    """The client sees the same reset in both runs, so only the execution of the request can fail the test."""
    faulted = lost_reply.faulted
    if faulted is None or not lost_request.has_passed or not lost_reply.has_failed:
        return None
    verb = "hangs" if lost_reply.outcome == "hung" else "fails"
    repeat = _find_repeat(faulted, lost_reply.after_fault)
    retrier = shared_frame(faulted, repeat) if repeat else None
    if repeat:
        reaction = _sent_again(retrier)
    elif retrier := _restarting_frame(lost_reply, faulted):
        reaction = f"{retrier.frame.path}:{retrier.frame.line} started over"
    else:
        reaction = "the code went on as if it had not been executed"
    explanation = (
        f"the request was executed, its reply was lost, and {reaction}",
        f"{lost_reply.test} passes when the request is lost, and {verb} when the reply is lost",
    )
    return Suspect(FindingKind.UNSAFE_RETRY, lost_reply, explanation, repeat, retrier)


def _find_repeat(original: SentRequest, later: Sequence[SentRequest]) -> SentRequest | None:
    """Other threads may send the same request, so one from the same invocation is preferred."""
    assert original.site is not None
    equal = [
        request
        for request in later
        if request.site
        and (request.record.digest == original.record.digest or request.is_from(original.site.key))
    ]
    retries = (request for request in equal if shared_frame(original, request))
    return next(retries, None) or (equal[0] if equal and not any(original.record.call_ids) else None)


def _restarting_frame(run: Run, faulted: SentRequest) -> Location | None:
    """Return the frame that went back to an earlier step after the fault, such as WATCH or BEGIN."""
    for later in run.after_fault[:RESTART_WINDOW]:
        frame = shared_frame(faulted, later) if later.site else None
        if frame is None or later.site is None:
            continue
        earlier = run.requests[: run.requests.index(faulted)]
        steps = [request for request in earlier if request.is_from(later.site.key)]
        return frame if steps and shared_frame(later, steps[-1]) == shared_frame(later, faulted) else None
    return None


def shared_frame(original: SentRequest, other: SentRequest) -> Location | None:
    """Return the innermost invocation that sent both requests. For a retry, it has caught the error."""
    shared = set(other.record.call_ids) - {0}
    for location, call_id in zip(original.stack, original.record.call_ids, strict=False):
        if call_id in shared and location.owner is not Owner.STANDARD_LIBRARY:
            return None if location.owner is Owner.TESTS else location
    return None


def _sent_again(retrier: Location | None) -> str:
    return f"{retrier.frame.path}:{retrier.frame.line} sent it again" if retrier else "it was sent again"


def duplicate_write(run: Run, control: Run) -> Suspect | None:
    """A non-idempotent write took effect before the fault and again after it, more often than usual."""
    if (faulted := run.faulted) is None:
        return None
    position = run.requests.index(faulted)
    writes, usual = applied_writes(run.requests), applied_writes(control.requests)
    earlier = [write for write in writes if write.committed_at <= position]
    after_fault = _until_compensation(writes[len(earlier) :], usual)
    counts, usual_counts = _count(writes), _count(usual)
    for write in reversed(earlier[-DUPLICATE_WINDOW:]):
        if write.command.effect is not CommandEffect.NON_IDEMPOTENT_WRITE or write.sender.site is None:
            continue
        later = list(takewhile(lambda other: not other.overwrites(write), after_fault))  # noqa: B023
        peers = [peer for peer in usual if _is_same_statement(peer, write)]
        repeats = [other for other in later if other.command.digest == write.command.digest]
        count = counts[write.command.digest]
        usual_count = max((usual_counts[peer.command.digest] for peer in peers), default=count)
        if not repeats and write.committed_at == position:  # A retry may have a new ID or timestamp.
            repeats = [other for other in later if _is_same_statement(other, write)]
            count = sum(_is_same_statement(other, write) for other in writes)
            usual_count = len(peers) or count
        if repeats and count > usual_count:
            repeat = next((other for other in repeats if shared_frame(faulted, other.sender)), repeats[0])
            return _duplicate(run, write, repeat, f"{count} times instead of {usual_count}")
    return None


def _count(writes: Sequence[AppliedWrite]) -> Counter[bytes]:
    return Counter(write.command.digest for write in writes)


def _is_same_statement(write: AppliedWrite, other: AppliedWrite) -> bool:
    site = other.sender.site
    return site is not None and write.sender.is_from(site.key) and write.statement == other.statement


def _until_compensation(writes: list[AppliedWrite], usual: Sequence[AppliedWrite]) -> list[AppliedWrite]:
    """Cut the list at a write that only error handling sends, because it may undo the first attempt."""
    usual_statements = {write.statement for write in usual}
    return list(takewhile(lambda write: write.statement in usual_statements, writes))


def _duplicate(run: Run, write: AppliedWrite, repeat: AppliedWrite, how_often: str) -> Suspect:
    assert run.faulted is not None
    assert run.fault is not None
    retrier = shared_frame(run.faulted, repeat.sender)
    if write.sender is run.faulted:
        problem = "its reply was lost" if run.fault is FaultKind.LOSE_REPLY else "its reply timed out"
        cause = f"the request was executed, {problem}, and {_sent_again(retrier)}"
    else:
        who = f"{retrier.frame.path}:{retrier.frame.line}" if retrier else "the code"
        cause = f"the request {_FAULT_PHRASES[run.fault]}, and {who} repeated a write that had taken effect"
    effect = f"{write.command.label} took effect {how_often} in {run.test}"
    return Suspect(FindingKind.DUPLICATE_WRITE, run, (cause, effect), repeat.sender, retrier)


def own_commits(commits: Sequence[Commit], housekeeping: Collection[str]) -> list[Commit]:
    """Return the commits that do more than housekeeping, such as saving a session."""
    return [
        commit for commit in commits if not all(_is_housekeeping(write, housekeeping) for write in commit)
    ]


def _is_housekeeping(write: str, housekeeping: Collection[str]) -> bool:
    return write in housekeeping or _SESSION_TABLE.search(write) is not None


def partial_write(run: Run, control: Run, housekeeping: Collection[str]) -> Suspect | None:
    """An endpoint failed after some of its commits, and did nothing to undo them."""
    call = run.faulted and run.faulted.endpoint
    usual = call and control.counterpart(run, call)
    if not (call and usual and call.status and usual.status) or not usual.status < 400 <= call.status:
        return None
    done, due = own_commits(call.commits, housekeeping), own_commits(usual.commits, housekeeping)
    if not 0 < len(done) < len(due) or done != due[: len(done)]:
        return None
    explanation = (
        f"{call.name} failed with {call.status} between two commits",
        f"committed: {_list_writes(done)}; missing: {_list_writes(due[len(done) :])}",
    )
    writes = {write for commit in usual.commits if commit not in due for write in commit}
    ignored = tuple(sorted(write for write in writes if not _is_housekeeping(write, ())))
    cause = _committing_frame(run, done[-1])
    return Suspect(FindingKind.PARTIAL_WRITE, run, explanation, cause=cause, ignored_writes=ignored)


def _committing_frame(run: Run, last_commit: Commit) -> Location | None:
    """Return the project's function that made both the committed write and the faulted one."""
    assert run.faulted is not None
    for request in reversed(run.requests[: run.requests.index(run.faulted)]):
        if any(command.label in last_commit for command in request.record.commands):
            shared = set(request.record.call_ids) - {0}
            frames = zip(run.faulted.stack, run.faulted.record.call_ids, strict=False)
            own = (frame for frame, call_id in frames if call_id in shared and frame.owner is Owner.PROJECT)
            return next(own, None)
    return None


def _list_writes(commits: Sequence[Commit]) -> str:
    return ", ".join(dict.fromkeys(write for commit in commits for write in commit))


def wrong_status(run: Run, control: Run) -> Suspect | None:
    """An endpoint blamed its caller for the failure of a server, so nothing will retry or raise an alert."""
    faulted = run.faulted
    if faulted is None or faulted.endpoint is None or faulted.site is None or run.fault is None:
        return None
    call, usual = faulted.endpoint, control.counterpart(run, faulted.endpoint)
    if call.status is None or usual is None or usual.status in (None, call.status):
        return None
    if not 400 <= call.status < 500 or call.status in RETRYABLE_CLIENT_ERRORS:
        return None
    explanation = (
        f"a request to {faulted.site.server} {_FAULT_PHRASES[run.fault]}, and {call.name} responded with "
        f"{call.status} instead of {usual.status}",
        "a 4xx status tells the caller that its request was wrong; a server's failure calls for a 5xx status",
    )
    return Suspect(FindingKind.WRONG_STATUS, run, explanation)


def misdelivered_reply(late: Run, second_run: Run | None, other_faults: Sequence[Run]) -> Suspect | None:
    """The client reused a connection that owed a reply, and then failed in a way that no other fault causes.

    A client that pipelines also reuses the connection, but it fails as it does when the reply is lost.
    """
    if late.faulted is None or late.faulted.record.reaction is not ClientReaction.SENT_AGAIN:
        return None
    is_new_failure = late.outcome == "failed" and all(
        late.failures[:1] != run.failures[:1] for run in other_faults
    )
    if not is_new_failure and not (second_run and second_run.outcome == "failed"):
        return None
    failed_run = late.test if is_new_failure else f"the next run of {late.test}"
    explanation = (
        "the client stopped waiting for the reply, and sent another request on the same connection",
        f"that request got the late reply, and {failed_run} failed",
    )
    return Suspect(FindingKind.MISDELIVERED_REPLY, late, explanation, needs_second_run=not is_new_failure)


def no_recovery(run: Run) -> Suspect:
    """Describe a test that keeps failing after a fault, but passes in a new process."""
    assert run.fault is not None
    explanation = (
        f"one request {_FAULT_PHRASES[run.fault]}, and the client did not recover",
        f"{run.test} then keeps failing in the same process, and passes in a new one",
    )
    return Suspect(FindingKind.NO_RECOVERY, run, explanation, needs_second_run=True)
