"""Watches the callers of a drill before and after its event, and reaches the verdict."""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from math import inf

from cutheal.clock import monotonic, monotonic_ns
from cutheal.harness.checkers.verdict import Inconclusive
from cutheal.harness.cluster.drills import recovery
from cutheal.harness.cluster.drills.caller import Caller
from cutheal.harness.cluster.drills.events import Hold, Stage, Staged, Usage
from cutheal.harness.cluster.drills.evidence import explain
from cutheal.harness.cluster.drills.results import DrillRecord, DrillResult, NotRecovered
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.client_traffic import ClientTraffic
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.programs.part import Part
from cutheal.stacks import describe_blocked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SAMPLE_CALLS = 3
"""The calls of each caller that show which nodes the operation uses."""

FIRST_CALLS_WITHIN_REAL_S = 10.0
"""A call before the event gets at least this long, because it may have to import and to connect."""

WAITING_REAL_S = 0.3
"""While writes are held, a call that has taken this long is past connecting, and waits for its write."""

SILENCE_IN_MID_CALL = (
    "a machine that dies while a call waits for its reply, because the server could not hold the calls; "
    "only a read timeout or TCP keepalives notice that"
)


class Examiner:
    """The course of one drill, whose callers run in other threads."""

    def __init__(
        self, cluster: ClusterParts, part: Part, callers: Sequence[Caller], event: str, within_real_s: float
    ) -> None:
        self._cluster, self._part, self._callers = cluster, part, callers
        self._event, self._within_real_s = event, within_real_s
        self._traffic = ClientTraffic(cluster.deployment, part)
        self._stalled_s_since = cluster.deployment.timeouts.stalled_s_since
        self.has_begun_event = False

    def run(self, key: str | None) -> DrillResult:
        """Return the result, and record the drill. Raises NotRecovered or Inconclusive."""
        since_ns = monotonic_ns()
        try:
            return self._await_recovery(*self._stage(key))
        except Inconclusive:
            record = DrillRecord(
                event=self._event, verdict="inconclusive", since_ns=since_ns, until_ns=monotonic_ns()
            )
            self._cluster.drills.append(record)
            raise

    def _stage(self, key: str | None) -> tuple[Stage, Staged]:
        usage = self._sample_usage(self._require_working)
        if not usage.nodes:
            address = "primary_url" if self._part.key in self._cluster.deployment.primaries else "url"
            raise Inconclusive(
                f"the operation does not talk to {self._part}; point the application at cluster.{address}"
            )
        stage = Stage(self._cluster, self._part, key, usage, self._are_all_waiting)
        target = stage.target()
        if target.name not in usage.nodes:
            used = ", ".join(sorted(usage.nodes))
            raise Inconclusive(
                f"the operation talks to {used}, but not to the leader {target.name}; "
                "make it write, or pass its key="
            )
        self._require_working()
        self.has_begun_event = True
        return stage, stage.run(self._event, target)

    def _are_all_waiting(self) -> bool:
        return all(self._is_past(caller.busy_since, WAITING_REAL_S) for caller in self._callers)

    def _require_working(self) -> None:
        remedy = "make it work without a fault first"
        if any(drill.verdict == "not recovered" for drill in self._cluster.drills):
            remedy = "if an earlier drill has left the application broken, restart it"
        for caller in self._callers:
            if failure := next((call.failure for call in caller.calls if call.failure), None):
                raise Inconclusive(
                    f"before the event, the operation {failure.text}; {remedy}"
                ) from caller.first_error
            if self._is_past(caller.busy_since, max(self._within_real_s, FIRST_CALLS_WITHIN_REAL_S)):
                where = describe_blocked(caller.stack()).partition("\n")[0]
                raise Inconclusive(f"before the event, the operation is {where}; {remedy}")

    def _await_recovery(self, stage: Stage, staged: Staged) -> DrillResult:
        over_at = monotonic()
        # The return of the last replica may disturb a caller that had recovered. Its limit then begins anew.
        limit_since = {
            caller: over_at if self._has_recovered_once(caller, staged.ended) else staged.ended
            for caller in self._callers
        }

        def require_in_time() -> None:
            for caller in self._callers:
                if self._is_late(caller, limit_since[caller]):
                    message = explain(caller, staged, self._within_real_s, self._traffic.open_connections())
                    self._record("not recovered", staged)
                    raise NotRecovered(message)

        def are_steady() -> bool:
            return all(recovery.is_steady(recovery.streak(caller.calls, over_at)) for caller in self._callers)

        usage = None
        while usage is None or not are_steady():
            self._wait("the operation to succeed steadily", are_steady, require_in_time)
            usage = self._sample_usage(require_in_time)
        writers = set(self._part.programs) if self._part.any_node_takes_writes else {staged.new.name}
        # The system may have elected yet another leader since the event.
        if usage.nodes.isdisjoint(writers) and stage.target().name not in usage.nodes:
            raise Inconclusive(
                f"after {staged.description}, the operation succeeds without reaching {staged.new.name}; "
                "make it write, and fail if the write does"
            )
        return self._record("recovered", staged)

    def _has_recovered_once(self, caller: Caller, since: float) -> bool:
        steady_at = recovery.first_steady_at(caller.calls, since)
        return steady_at is not None and steady_at <= self._deadline(since, self._within_real_s)

    def _deadline(self, since: float, real_s: float) -> float:
        return since + real_s + self._stalled_s_since(since)

    def _is_late(self, caller: Caller, since: float) -> bool:
        """A streak of successes that has begun within the limit may take longer to prove steady."""
        successes = recovery.streak(caller.calls, since)
        if not successes:
            return self._is_past(since, self._within_real_s)
        has_begun_late = successes[0].ended > self._deadline(since, self._within_real_s)
        return has_begun_late or self._is_past(caller.busy_since, self._within_real_s)

    def _is_past(self, since: float | None, real_s: float) -> bool:
        return since is not None and monotonic() > self._deadline(since, real_s)

    def _sample_usage(self, check: Callable[[], None]) -> Usage:
        """Return the nodes that get traffic during the next few calls, for which checks pause."""
        with ExitStack() as pauses:
            for workload in self._cluster.workloads:
                pauses.enter_context(workload._paused())  # noqa: SLF001 - it is not meant for tests
            since, packets_before = monotonic(), self._traffic.packets()
            goals = {caller: len(caller.calls) + SAMPLE_CALLS for caller in self._callers}
            self._wait(
                "a few calls", lambda: all(len(caller.calls) >= goals[caller] for caller in goals), check
            )
            served = [seen for seen in self._traffic.connections() if seen.last_served > since]
            from_hosts = self._traffic.packets() - packets_before
        nodes = {*from_hosts, *(seen.target for seen in served)}
        running = {node.name for node in self._cluster.nodes if node.is_running}
        # The packets of a host do not show by which name it has found a node.
        is_by_primary_address = bool(from_hosts) or any(seen.is_by_primary_address for seen in served)
        return Usage(nodes & running, is_by_primary_address, is_from_host=bool(from_hosts))

    def _wait(self, name: str, condition: Callable[[], bool], check: Callable[[], None]) -> None:
        """Wait for the callers. `check` has the deadline, and raises when that has passed."""

        def holds() -> bool:
            self._cluster.waits.check_alive()
            is_met = condition()
            check()
            return is_met

        wait_for(name, holds, bool, inf)

    def _has_caught_all(self, hold: Hold | None) -> bool:
        """A server may end its hold in the last moment, and that caller then meets the silence by chance."""
        return hold is not None and not any(
            not call.failure and hold.all_waiting_at - WAITING_REAL_S < call.ended < hold.silent_at
            for caller in self._callers
            for call in caller.calls
        )

    def _record(self, verdict: str, staged: Staged) -> DrillResult:
        now = monotonic()
        streaks = [recovery.streak(caller.calls, staged.ended) for caller in self._callers]
        result = DrillResult(
            downtime_real_s=max(
                recovery.downtime_real_s(caller.calls, staged.began, now) for caller in self._callers
            ),
            system_downtime_real_s=staged.system_downtime_real_s,
            recovery_real_s=max(successes[0].ended if successes else now for successes in streaks)
            - staged.ended,
            errors=dict(
                Counter(
                    call.failure.kind for caller in self._callers for call in caller.calls if call.failure
                )
            ),
        )
        has_survived_silence = (self._event, verdict) == ("silence", "recovered")
        may_be_luck = has_survived_silence and not self._has_caught_all(staged.hold)
        self._cluster.drills.append(
            DrillRecord(
                event=self._event,
                verdict=verdict,
                since_ns=round(staged.began * 1e9),
                until_ns=round(now * 1e9),
                downtime_real_s=result.downtime_real_s,
                system_downtime_real_s=result.system_downtime_real_s,
                errors=sum(result.errors.values()),
                unchecked=SILENCE_IN_MID_CALL if may_be_luck else None,
            )
        )
        return result
