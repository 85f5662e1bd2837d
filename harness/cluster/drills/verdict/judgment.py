"""Turns what a drill has recorded into its verdict, its result and the message of a failure."""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from cutheal.harness.cluster.drills.results import DrillResult, DrillVerdict
from cutheal.harness.cluster.drills.verdict import evidence, recovery
from cutheal.harness.cluster.drills.verdict.account import Account, account_of
from cutheal.harness.cluster.drills.verdict.doubts import doubts_of, has_missed_write
from cutheal.harness.cluster.drills.verdict.observations import Snapshot, Staged, Surroundings, WorkLog
from cutheal.harness.cluster.drills.verdict.recovery import Attempt
from cutheal.outcomes.verdicts import Case, Observation, decide
from cutheal.output.excerpt import pluralize


class Transcript(NamedTuple):
    """All that a verdict rests on."""

    staged: Staged
    attempt: Attempt
    """The last chance to recover that the application has had."""
    decided: Snapshot
    """The moment at which it had used or missed that chance."""
    final: Snapshot
    """The moment at which the account of work was closed."""
    around: Surroundings


class Judgment(NamedTuple):
    """The end of a drill. Only a recovery has `doubts`, and only a failure has a `message`."""

    verdict: DrillVerdict
    result: DrillResult
    message: str
    doubts: Sequence[Observation] = ()

    @property
    def has_only_missed_its_moment(self) -> bool:
        """Whether staging the event again could turn a gap into a pass."""
        cases = {problem.case for problem in decide(self.doubts).problems}
        return self.verdict is DrillVerdict.RECOVERED and cases == {Case.MISSED_ROUND}


def has_recovered(seen: Snapshot, attempt: Attempt) -> bool | None:
    """Return whether the application has recovered in time, or None if that is still open."""
    if any(recovery.is_late(seen, caller, attempt) for caller in seen.callers):
        return False
    if recovery.is_work_late(seen, attempt):
        return False
    return recovery.are_all_steady(seen, attempt) or None


def judge(transcript: Transcript, allowed: Collection[str]) -> Judgment:
    """Return the verdict. `allowed` has the kinds of wrong work that do not fail the drill."""
    staged, attempt, decided, final, around = transcript
    account = account_of(final.calls, final.work, staged) if final.work else None
    if not has_recovered(decided, attempt):
        message = "\n  ".join(_explain_lateness(transcript))
        return Judgment(DrillVerdict.NOT_RECOVERED, _result(transcript, account, ()), message)
    doubts = tuple(doubts_of(final, staged, around))
    result = _result(transcript, account, tuple(doubt.text for doubt in doubts))
    if account and final.work:
        wrong = account._replace(lost=(), lost_by_server=()) if "lost" in allowed else account
        wrong = wrong._replace(duplicated=()) if "duplicate" in allowed else wrong
        is_work_missing = wrong.lost or wrong.lost_by_server
        if is_work_missing or wrong.duplicated:
            verdict = DrillVerdict.WORK_NOT_DONE if is_work_missing else DrillVerdict.WORK_DONE_TWICE
            return Judgment(verdict, result, "\n  ".join(_explain_account(transcript, final.work, wrong)))
    return Judgment(DrillVerdict.RECOVERED, result, "", doubts)


def _result(transcript: Transcript, account: Account | None, warnings: tuple[str, ...]) -> DrillResult:
    staged, _, decided, final, _ = transcript
    shows_duplicates = final.work and final.work.shows_duplicates
    return DrillResult(
        downtime_real_s=recovery.downtime_real_s(decided, staged.began),
        system_downtime_real_s=recovery.system_downtime_real_s(decided, staged),
        recovery_real_s=recovery.recovered_at(decided, staged.ended) - staged.ended,
        errors=dict(Counter(call.failure.kind for call in final.calls if call.failure)),
        accepted=account.accepted if account else None,
        lost=len(account.lost) + len(account.lost_by_server) if account else None,
        duplicated=len(account.duplicated) if account and shows_duplicates else None,
        warnings=warnings,
    )


def _explain_lateness(transcript: Transcript) -> Iterator[str]:
    staged, attempt, seen, _, around = transcript
    late = [index for index, caller in enumerate(seen.callers) if recovery.is_late(seen, caller, attempt)]
    if late:
        yield from evidence.explain_late_caller(seen, late[0], staged, attempt, around)
    elif seen.work:
        yield from evidence.explain_late_work(seen, seen.work, attempt)
    yield from evidence.describe_connections(around.connections, staged, around)
    yield from evidence.describe_errors(around)
    if staged.data_loss:
        yield evidence.CAME_BACK_EMPTY.format(staged.data_loss)
    yield evidence.SEE_CLIENTS if late else evidence.SEE_QUEUES


def _explain_account(transcript: Transcript, work: WorkLog, wrong: Account) -> Iterator[str]:
    staged, attempt, decided, final, around = transcript
    problems = []
    if lost := len(wrong.lost):
        calls = f"{lost} of {pluralize(wrong.accepted, 'accepted call')}"
        problems.append(f"the work of {calls} was not done {attempt.within_real_s:g} s later")
    if wrong.lost_by_server:
        calls = f"{len(wrong.lost_by_server)} of {pluralize(wrong.accepted, 'accepted call')}"
        problems.append(f"the server itself has lost the writes of {calls}")
    if wrong.duplicated:
        problems.append(f"the work of {pluralize(len(wrong.duplicated), 'call')} was done more than once")
    subject, article = (staged.node, "its") if staged.node else ("the application", "the")
    after_real_s = recovery.recovered_at(decided, staged.ended) - staged.began
    recovered = f"{subject} recovered {after_real_s:.1f} s after {article} {evidence.start_of(staged)}"
    yield f"{recovered}, but {', and '.join(problems)}"
    if wrong.lost_by_server:
        cause = staged.data_loss
        yield evidence.CAME_BACK_EMPTY.format(cause) if cause else evidence.NOT_REPLICATED
        yield 'That is no bug of the application. Change the setting, or pass allow="lost".'
    yield from evidence.describe_calls(wrong.lost, work, staged)
    yield from evidence.describe_calls(wrong.duplicated, work, staged)
    yield from evidence.describe_errors(around)
    has_leader_died = not staged.node and staged.event in ("kill", "silence")
    if lost and has_leader_died and (staged.hold is None or has_missed_write(final, staged)):
        yield evidence.MAY_BE_REPLICATION
    if wrong.duplicated:
        yield "The usual cause is a retry or a redelivery of work whose confirmation was lost."
        yield 'If the work is safe to repeat, pass allow="duplicate".'
    if lost or wrong.duplicated:
        yield evidence.SEE_QUEUES
