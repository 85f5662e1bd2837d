"""The account of work: compares the calls that were accepted with the numbers that `done()` shows.

With their defaults, `Postgres`, `Redis` and `MySQL` lose no write themselves, because their replicas catch up
before the leader dies. A loss through a setting such as `synchronous_commit=off` or `save ""` is attributed
to the server.
"""

from collections import Counter
from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

from cutheal.harness.checkers.elements import check_set
from cutheal.harness.checkers.operation import Operation, Outcome
from cutheal.harness.checkers.verdict import Anomaly
from cutheal.harness.cluster.drills.verdict.observations import EndedCall, Snapshot, Staged, WorkLog


class Account(NamedTuple):
    """The calls of a drill by what has become of their work."""

    accepted: int
    lost: Sequence[EndedCall]
    duplicated: Sequence[EndedCall]
    lost_by_server: Sequence[EndedCall]
    """These are not done either, but the server has acknowledged writes that it did not keep."""


def account_of(calls: Sequence[EndedCall], work: WorkLog, staged: Staged) -> Account:
    """Return the account. A call that has failed may be done once, or not at all."""
    by_number = sorted(calls, key=attrgetter("number"))
    findings = check_set(operation for call in calls for operation in _history_of(call, work)).findings
    anomalies = {finding.key: finding.kind for finding in findings}
    missing = [call for call in by_number if anomalies.get(call.number) is Anomaly.LOST]
    return Account(
        accepted=sum(not call.failure for call in calls),
        lost=[call for call in missing if not _was_lost_by_server(call, staged)],
        duplicated=[call for call in by_number if anomalies.get(call.number) is Anomaly.DUPLICATE],
        lost_by_server=[call for call in missing if _was_lost_by_server(call, staged)],
    )


def _history_of(call: EndedCall, work: WorkLog) -> tuple[Operation, Operation]:
    """Each number is a set of its own, so that a finding names exactly one call.

    In a drill that has not recovered, the last reading can be older than some calls, and cannot judge those.
    """
    number = call.number
    outcome, returned = (Outcome.INFO, None) if call.failure or call.ended > work.read_at else (Outcome.OK, 1)
    elements = (number,) * work.counts.get(number, 0)
    return (
        Operation(
            process="0", f="add", key=number, value=number, outcome=outcome, invoked=0, returned=returned
        ),
        Operation(process="1", f="read", key=number, result=elements, invoked=2, returned=3),
    )


def _was_lost_by_server(call: EndedCall, staged: Staged) -> bool:
    if staged.data_loss and staged.away:
        return call.began < staged.away.since
    hold = staged.hold
    # Work that the application buffers is accepted during a hold too, but no server has acknowledged it.
    return bool(hold and not hold.has_held_work and hold.replicated_at < call.ended < hold.removed_at)


def is_settled(seen: Snapshot, since: float, within_real_s: float, quiet_real_s: float) -> bool:
    """Return whether the account can be closed, now that no call has begun since a time.

    The limit begins anew whenever work is done, so a slow worker can finish its backlog. Once all is done,
    a second copy of the last job gets `quiet_real_s` to show up.
    """
    calls, work = seen.calls, seen.work
    assert work is not None, "only a drill with done= has an account"
    last_news = max([since, *work.done_at.values(), *(call.ended for call in calls)])
    is_all_done = all(call.failure or call.number in work.counts for call in calls)
    if is_all_done and all(caller.busy_since is None for caller in seen.callers):
        return work.read_at > last_news + quiet_real_s
    return work.read_at > seen.deadline(last_news, within_real_s)


def final_read(work: WorkLog) -> list[int]:
    """Return the last reading, as the history of a set has it."""
    return sorted(Counter(work.counts).elements())
