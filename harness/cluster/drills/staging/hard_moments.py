"""Waits for the two moments of a failover that an application would otherwise meet only by chance.

In the middle of a write: a client that gets no response may wait forever, or repeat the write. For a
"silence", and for a "kill" with `done=`, the leader applies and replicates writes without responding, and
dies once every caller is waiting. Only `Postgres`, `Redis` and `MySQL` can do that. The timing is also left
to chance for an operation that only reads, for PostgreSQL with `synchronous_commit` set to `off` or `local`,
and for MySQL without its semisynchronous plugin.

While the primary address still leads to the old leader: a pool may reconnect to that replica, and stay there.
This applies to every switchover, including that of a rolling restart.

With `done=` or `node=`, every event also waits until a job or a call is running. An event that misses its
moment is staged once more, and the counts of calls then cover both events.
"""

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.drills.application import SAMPLE_CALLS, Application
from cutheal.harness.cluster.drills.staging.usage import BATCH_REAL_S, Usage
from cutheal.harness.cluster.drills.verdict.observations import TEST_PROCESS, OpenConnection, Period
from cutheal.harness.cluster.systems.client_traffic import ClientTraffic

HOLD_REAL_S = 2.0
"""The callers get this long, and the time of three calls, to reach a write. A reader never does."""

WAITING_REAL_S = 0.3
"""A request that has had no reply for this long is held, and not merely on its way."""

TICK_REAL_S = 0.02
"""The kernel knows the time of a request only this exactly."""

REPLICA_WITHIN_REAL_S = 20.0
"""After a switchover, the primary address waits this long for a client that is backing off."""


def wait_for_held_calls(
    application: Application, traffic: ClientTraffic, leader: str, usage: Usage
) -> float | None:
    """Return since when every caller has been waiting for a write that the leader holds, or None.

    A request that the kernel has acknowledged is never sent again, so neither a connect timeout nor
    TCP_USER_TIMEOUT ends that wait. Left to chance, a client that has only those would often pass.
    """
    began = monotonic()

    def are_all_held() -> bool:
        seen = application.snapshot()
        patient = [log for log in seen.callers if not any(call.failure for call in log.calls[-1:])]
        if not patient:  # Their timeouts are shorter than the waits below.
            return bool(_requests(traffic, leader, began, 0))
        # A call may work before its write, and a worker's blocking read has no reply either.
        overdue_real_s = application.call_real_s + WAITING_REAL_S
        if not all(seen.is_past(log.busy_since, overdue_real_s) for log in patient):
            return False
        requests = _requests(traffic, leader, min(log.busy_since or began for log in patient), WAITING_REAL_S)
        # A pipeline gets replies up to its write, so only a much longer wait shows that the write is held.
        are_long_overdue = all(seen.is_past(log.busy_since, 2 * overdue_real_s) for log in patient)
        return any(request.is_unanswered or are_long_overdue for request in requests)

    application.request_calls(SAMPLE_CALLS)
    within_real_s = HOLD_REAL_S + 3 * application.call_real_s + (BATCH_REAL_S if usage.is_occasional else 0)
    are_held = application.happens("the callers to wait for a write", are_all_held, within_real_s)
    return monotonic() if are_held else None


def has_held_work(application: Application, traffic: ClientTraffic, leader: str, since: float) -> bool:
    """Return whether calls are still accepted during a hold, while a write in the background waits."""
    seen = application.snapshot()
    is_accepting = all(
        any(call.began > since and not call.failure for call in log.calls) for log in seen.callers
    )
    if seen.work is None or not is_accepting:
        return False
    return any(request.is_unanswered for request in _requests(traffic, leader, since, WAITING_REAL_S))


def _requests(traffic: ClientTraffic, server: str, since: float, age_real_s: float) -> list[OpenConnection]:
    """Return the connections whose last request was sent since a time, and is at least so old."""
    sent = Period(since - TICK_REAL_S, monotonic() - age_real_s)
    return [
        each for each in traffic.open_connections() if each.target == server and sent.includes(each.last_sent)
    ]


def wait_for_visits(application: Application, traffic: ClientTraffic, replica: str, usage: Usage) -> set[str]:
    """Wait until each client of the primary address has met the old leader as a replica.

    Return the clients that have not. Such a client may stay on a replica for good, and would still pass.
    """
    since, packets_before = monotonic(), traffic.packets_by_route()
    missing = set(usage.followers)

    def have_all_come() -> bool:
        sent = (
            seen for seen in traffic.connections() if seen.is_by_primary_address and seen.last_sent > since
        )
        missing.difference_update(
            (seen.source or TEST_PROCESS for seen in sent),
            (source for source, _ in traffic.packets_by_route() - packets_before),
            # An open connection stays with the replica, wherever the address leads.
            (
                held.holder
                for held in traffic.open_connections()
                if held.target == replica and held.holder != TEST_PROCESS
            ),
            (node.name for node in application.nodes if not node.is_running),
        )
        return not missing

    application.request_calls(1)
    within_real_s = REPLICA_WITHIN_REAL_S + application.call_real_s
    application.happens(f"the clients to reach {replica}", have_all_come, within_real_s)
    return missing
